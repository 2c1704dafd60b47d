"""Options and traits of Gossip."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import HANDS_ON_RESULTS, Aggregation, Correction, Model, Schedule, Sends, Step, Traits

from .peer import PeerOptions, PeerWorkflow


class GossipOptions(PeerOptions):
    """Options of gossip."""

    neighbors: int = Field(
        default=1, ge=1, le=16, description="Number of other sites to which each site sends its model in a round."
    )


class Gossip(PeerWorkflow):
    """Gossip by push-sum: Kempe et al., 2003; Assran et al., 2019."""

    traits = Traits(
        model=Model.AT_SITES,
        schedule=Schedule.SEPARATE_MODELS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=HANDS_ON_RESULTS,
        encrypted_variant=None,
    )

    type: Literal["Gossip"] = Field(
        default="Gossip", description="Algorithm of the workflow. Gossip: sites average with a few others."
    )
    options: GossipOptions = Field(default_factory=GossipOptions, description="Options of the workflow.")
