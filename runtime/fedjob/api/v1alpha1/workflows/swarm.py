"""Options and traits of Swarm."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits

from .fedavg import MeanOptions
from .peer import PeerOptions, PeerWorkflow


class SwarmOptions(PeerOptions, MeanOptions):
    """Options of swarm learning."""


class Swarm(PeerWorkflow):
    """Swarm learning: Warnat-Herresthal et al., 2021."""

    traits = Traits(
        model=Model.AT_SITES,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.MEAN,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,  # the leader of a round takes the server's place
        encrypted_variant=None,
    )

    type: Literal["Swarm"] = Field(
        default="Swarm", description="Algorithm of the workflow. Swarm: a site aggregates in each round."
    )
    options: SwarmOptions = Field(default_factory=SwarmOptions, description="Options of the workflow.")
