"""Options and traits of Krum."""

from collections.abc import Iterator, Sequence
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import FewestSites, Options, Workflow
from fedjob.api.v1alpha1.workflows.shared import left_after_trimming, too_few_results


class KrumOptions(Options):
    """Options of Krum."""

    attackers: int = Field(default=1, ge=0, le=510, description="Number of hostile updates to withstand in a round.")
    select: int = Field(
        default=1,
        ge=1,
        le=1024,
        description="Number of updates to average, above 1 for multi-Krum. A round leaves out at least "
        "as many as there may be attackers.",
    )


class Krum(Workflow):
    """The updates that are closest to their neighbours: Blanchard et al., 2017."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.COMPUTED,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,  # see `fewest_sites_in_aggregate`
        encrypted_variant=None,
    )

    type: Literal["Krum"] = Field(default="Krum", description="Algorithm of the workflow.")
    options: KrumOptions = Field(default_factory=KrumOptions, description="Options of the workflow.")

    @property
    def fewest_updates(self) -> int:
        """Number of updates from which the paper's guarantee holds."""
        return 2 * self.options.attackers + 3

    def broken_site_rules(self, sites: Sequence[str]) -> Iterator[Broken]:
        """See `Workflow.broken_site_rules`."""
        yield from too_few_results(self, sites, self.options.attackers, self.fewest_updates)

    def fewest_sites_in_aggregate(self, results: FewestSites, sites: int) -> FewestSites:
        """See `Workflow.fewest_sites_in_aggregate`."""
        updates = max(results.sites, min(self.fewest_updates, sites))
        in_buffers = left_after_trimming(updates, self.options.attackers)  # Krum takes their trimmed mean
        if self.options.select <= in_buffers.sites:
            return FewestSites(self.options.select, f"workflow.options.select: Krum averages {self.options.select}")
        return in_buffers
