"""Options and traits of FedAvgM."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.overlap import OverlapOptions
from fedjob.api.v1alpha1.workflows.shared import BufferOptions, WeightingOptions


class FedAvgMOptions(OverlapOptions, WeightingOptions, BufferOptions):
    """Options of FedAvgM."""

    server_learning_rate: float = Field(default=1.0, gt=0, description="Learning rate of the server.")
    momentum: float = Field(default=0.9, ge=0, lt=1, description="Momentum of the server.")
    nesterov: bool = Field(
        default=False,
        exclude_if=lambda value: not value,  # jobs without it keep their digests, and run at older sites
        description="Whether to use Nesterov momentum, as DiLoCo does.",
    )


class FedAvgM(Workflow):
    """FedAvg with momentum at the server: Hsu et al., 2019."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.SUM,
        step=Step.MOMENTUM,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,
        encrypted_variant=None,
    )

    type: Literal["FedAvgM"] = Field(default="FedAvgM", description="Algorithm of the workflow.")
    options: FedAvgMOptions = Field(default_factory=FedAvgMOptions, description="Options of the workflow.")
