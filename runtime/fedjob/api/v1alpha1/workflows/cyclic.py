"""Options and traits of Cyclic and PeerCyclic."""

from collections.abc import Iterator
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken
from fedjob.api.v1alpha1.traits import HANDS_ON_RESULTS, Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Options, Workflow

from .peer import PeerOptions, PeerWorkflow


class CyclicOptions(Options):
    """Options of cyclic weight transfer."""

    order: Literal["Fixed", "Random"] = Field(
        default="Fixed", description="Order in which the sites train. Fixed: by name. Random: another in each round."
    )


class PeerCyclicOptions(PeerOptions, CyclicOptions):
    """Options of cyclic weight transfer from site to site."""


class InTurn(Workflow):
    """A workflow whose sites train one after the other."""

    def _broken_rules(self) -> Iterator[Broken]:
        if self.close != "Deadline":
            yield Broken(("close",), self.close, f"Deadline; in {self.type}, sites train one after the other")


class Cyclic(InTurn):
    """Cyclic weight transfer: Chang et al., 2018."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.IN_TURN,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=HANDS_ON_RESULTS,
        encrypted_variant="PeerCyclic",
    )

    type: Literal["Cyclic"] = Field(
        default="Cyclic", description="Algorithm of the workflow. Cyclic: sites train in turn."
    )
    options: CyclicOptions = Field(default_factory=CyclicOptions, description="Options of the workflow.")


class PeerCyclic(InTurn, PeerWorkflow):
    """Cyclic weight transfer from site to site: Chang et al., 2018."""

    traits = Traits(
        model=Model.AT_SITES,
        schedule=Schedule.IN_TURN,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=HANDS_ON_RESULTS,
        encrypted_variant=None,
    )

    type: Literal["PeerCyclic"] = Field(
        default="PeerCyclic", description="Algorithm of the workflow. PeerCyclic: sites pass the model on themselves."
    )
    options: PeerCyclicOptions = Field(default_factory=PeerCyclicOptions, description="Options of the workflow.")
