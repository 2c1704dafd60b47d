"""Options and traits of Median."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import DriftOptions


class MedianOptions(DriftOptions):
    """Options of Median."""


class Median(Workflow):
    """The median of each element: Yin et al., 2018."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site="can return one site's values",
        encrypted_variant=None,
    )

    type: Literal["Median"] = Field(default="Median", description="Algorithm of the workflow.")
    options: MedianOptions = Field(default_factory=MedianOptions, description="Options of the workflow.")
