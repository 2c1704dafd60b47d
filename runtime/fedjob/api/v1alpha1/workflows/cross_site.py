"""Options and traits of cross-site evaluation."""

from collections.abc import Iterator, Sequence
from typing import Literal

from pydantic import Field

from fedjob.api.limits import MATRIX_SITES
from fedjob.api.v1alpha1.fields import Broken
from fedjob.api.v1alpha1.traits import HANDS_ON_RESULTS, Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.fedavg import MeanOptions
from fedjob.api.v1alpha1.workflows.peer import PeerWorkflow
from fedjob.api.v1alpha1.workflows.swarm import SwarmOptions


class CrossSiteOptions(MeanOptions):
    """Options of the rounds before a cross-site evaluation."""

    evaluate: bool = Field(default=True, description="Always true: the final model is a row of the matrix.")

    def _broken_rules(self) -> Iterator[Broken]:
        if not self.evaluate:
            yield Broken(("evaluate",), False, "true; to train without an evaluation, use the type FedAvg")


class CrossSiteEvaluation(Workflow):
    """Rounds of FedAvg, if any; then every site scores the model of every site."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.OWN_MODELS,
        aggregation=Aggregation.MEAN,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=HANDS_ON_RESULTS,
        encrypted_variant="PeerCrossSiteEvaluation",
    )

    type: Literal["CrossSiteEvaluation"] = Field(
        default="CrossSiteEvaluation", description="Algorithm of the workflow."
    )
    rounds: int = Field(ge=0, le=100_000, description="Number of rounds of FedAvg before the evaluation.")
    options: CrossSiteOptions = Field(default_factory=CrossSiteOptions, description="Options of the workflow.")

    def _broken_rules(self) -> Iterator[Broken]:
        return _broken_rounds(self)

    def broken_site_rules(self, sites: Sequence[str]) -> Iterator[Broken]:
        """See `Workflow.broken_site_rules`."""
        return _broken_sites(self, sites)


class PeerCrossSiteOptions(SwarmOptions):
    """Options of the rounds before a cross-site evaluation between sites, and of its transfers."""

    evaluate: bool = Field(default=True, description="Always true: the final model is a row of the matrix.")

    def _broken_rules(self) -> Iterator[Broken]:
        if not self.evaluate:
            yield Broken(("evaluate",), False, "true; to train without an evaluation, use the type Swarm")


class PeerCrossSiteEvaluation(PeerWorkflow):
    """Rounds of Swarm, if any; then every site scores the model of every site. The server gets only the scores."""

    traits = Traits(
        model=Model.AT_SITES,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.OWN_MODELS,
        aggregation=Aggregation.MEAN,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=HANDS_ON_RESULTS,
        encrypted_variant=None,
    )

    type: Literal["PeerCrossSiteEvaluation"] = Field(
        default="PeerCrossSiteEvaluation", description="Algorithm of the workflow."
    )
    rounds: int = Field(ge=0, le=100_000, description="Number of rounds of Swarm before the evaluation.")
    options: PeerCrossSiteOptions = Field(default_factory=PeerCrossSiteOptions, description="Options of the workflow.")

    def _broken_rules(self) -> Iterator[Broken]:
        return _broken_rounds(self)

    def broken_site_rules(self, sites: Sequence[str]) -> Iterator[Broken]:
        """See `Workflow.broken_site_rules`."""
        return _broken_sites(self, sites)


def _broken_rounds(workflow: Workflow) -> Iterator[Broken]:
    if workflow.rounds == 0 and (workflow.stop_when or workflow.clients_per_round or workflow.close == "Quorum"):
        yield Broken(("rounds",), 0, "at least 1, or none of stopWhen, clientsPerRound and close")


def _broken_sites(workflow: Workflow, sites: Sequence[str]) -> Iterator[Broken]:
    if len(sites) > MATRIX_SITES.value:
        yield Broken(("type",), workflow.type, f"another workflow, or at most {MATRIX_SITES.value} sites")
