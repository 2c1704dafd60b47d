"""Options and traits of Alone, the local-only baseline."""

from collections.abc import Iterator, Sequence
from typing import Literal

from pydantic import Field

from fedjob.api.limits import MATRIX_SITES
from fedjob.api.v1alpha1.disclosure import OWN_MODEL_AT_END, Disclosure
from fedjob.api.v1alpha1.fields import Broken, hide_default
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Options, Workflow


class AloneOptions(Options):
    """Options of local-only training."""

    evaluate: bool = Field(
        default=False,
        json_schema_extra=hide_default,
        description="Whether every site evaluates its model after the last round. Default: true, unless the job "
        "withholds its metrics.",
    )
    cross_site: bool = Field(
        default=False,
        description="Whether every site also evaluates the models of the other sites. A site's policy must then allow "
        "CrossSiteEvaluation too.",
    )

    @property
    def needs_evaluation(self) -> bool:
        """See `Options.needs_evaluation`."""
        return self.cross_site

    def _broken_rules(self) -> Iterator[Broken]:
        if self.omits_needed_evaluation:
            yield Broken(("evaluate",), False, "true with crossSite")


class Alone(Workflow):
    """The local-only baseline: each site trains a model of its own, and nothing is averaged."""

    traits = Traits(
        model=Model.PER_SITE,
        schedule=Schedule.SEPARATE_MODELS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=True,
        reveals_one_site="makes a model from the data of one site",
        encrypted_variant=None,
    )

    type: Literal["Alone"] = Field(
        default="Alone", description="Algorithm of the workflow. Alone: each site trains by itself, as a baseline."
    )
    options: AloneOptions = Field(default_factory=AloneOptions, description="Options of the workflow.")

    def _broken_rules(self) -> Iterator[Broken]:
        why = "in a baseline, every site trains in every round"
        if self.clients_per_round:
            yield Broken(("clientsPerRound",), self.clients_per_round, f"0 for Alone: {why}")
        elif self.close != "Deadline":
            yield Broken(("close",), self.close, f"Deadline for Alone: {why}")

    def broken_site_rules(self, sites: Sequence[str]) -> Iterator[Broken]:
        """See `Workflow.broken_site_rules`."""
        if self.options.cross_site and len(sites) > MATRIX_SITES.value:
            yield Broken(("options", "crossSite"), True, f"false, or at most {MATRIX_SITES.value} sites")

    def discloses_like(self) -> tuple[str, ...]:
        """See `Workflow.discloses_like`."""
        return (self.type, "CrossSiteEvaluation") if self.options.cross_site else (self.type,)

    def describe_disclosure(self) -> Disclosure:
        """See `Workflow.describe_disclosure`."""
        results = super().describe_disclosure().results
        return Disclosure(
            results=f"{results}; {OWN_MODEL_AT_END}" if self.options.cross_site else results,
            product="each site's own model and the job's report",
            reveals="the hub holds this site's own model, trained on its data alone and averaged with no other",
        )
