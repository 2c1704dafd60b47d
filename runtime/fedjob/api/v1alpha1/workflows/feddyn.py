"""Options and traits of FedDyn."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import BufferOptions, DriftOptions


class FedDynOptions(DriftOptions, BufferOptions):
    """Options of FedDyn."""

    alpha: float = Field(default=0.01, gt=0, description="Strength of the regularizer.")


class FedDyn(Workflow):
    """Dynamic regularization of local training: Acar et al., 2021."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.MEAN,
        step=Step.MOMENTUM,
        correction=Correction.KEPT,
        accepts_new_tensors=False,
        reveals_one_site=None,
        encrypted_variant=None,
    )

    type: Literal["FedDyn"] = Field(default="FedDyn", description="Algorithm of the workflow.")
    options: FedDynOptions = Field(default_factory=FedDynOptions, description="Options of the workflow.")
