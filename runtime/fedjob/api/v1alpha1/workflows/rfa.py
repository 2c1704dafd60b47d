"""Options and traits of RFA."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Options, Workflow


class RFAOptions(Options):
    """Options of RFA."""

    iterations: int = Field(
        default=1000, ge=1, le=10_000, description="Number of iterations in a round. They read no update."
    )
    # The bound needs its decimal point: Helm would write 1e-12, which YAML 1.1 reads as text.
    smoothing: float = Field(
        default=1e-6, ge=2.2e-16, description="Distance below which an update gains no more weight."
    )


class RFA(Workflow):
    """The geometric median of the updates: Pillutla et al., 2022."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.COMPUTED,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site="can return one site's update",
        encrypted_variant=None,
    )

    type: Literal["RFA"] = Field(default="RFA", description="Algorithm of the workflow.")
    options: RFAOptions = Field(default_factory=RFAOptions, description="Options of the workflow.")
