"""Options and traits of NormClipping."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Options, Workflow


class NormClippingOptions(Options):
    """Options of NormClipping."""

    radius: float = Field(default=1.0, gt=0, description="Euclidean distance to which an update is clipped.")


class NormClipping(Workflow):
    """The mean of updates of bounded length: Sun et al., 2019."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.COMPUTED,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site="takes the median of buffers, which can be one site's values",
        encrypted_variant=None,
    )

    type: Literal["NormClipping"] = Field(default="NormClipping", description="Algorithm of the workflow.")
    options: NormClippingOptions = Field(default_factory=NormClippingOptions, description="Options of the workflow.")
