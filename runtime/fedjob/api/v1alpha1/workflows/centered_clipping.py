"""Options and traits of CenteredClipping."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import BufferOptions


class CenteredClippingOptions(BufferOptions):
    """Options of CenteredClipping."""

    radius: float = Field(default=1.0, gt=0, description="Euclidean distance to which an update is clipped.")
    iterations: int = Field(
        default=1, ge=1, le=10_000, description="Number of iterations in a round. They read no update."
    )


class CenteredClipping(Workflow):
    """Updates clipped around the previous step: Karimireddy et al., 2021."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.MOMENTUM,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site="takes the median of buffers, which can be one site's values",
        encrypted_variant=None,
    )

    type: Literal["CenteredClipping"] = Field(default="CenteredClipping", description="Algorithm of the workflow.")
    options: CenteredClippingOptions = Field(
        default_factory=CenteredClippingOptions, description="Options of the workflow."
    )
