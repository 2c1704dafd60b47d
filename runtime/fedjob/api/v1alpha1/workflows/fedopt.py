"""Options and traits of FedOpt."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import BufferOptions, WeightingOptions


class FedOptOptions(WeightingOptions, BufferOptions):
    """Options of FedOpt."""

    optimizer: Literal["Adam", "Yogi", "Adagrad"] = Field(default="Adam", description="Optimizer of the server.")
    server_learning_rate: float = Field(default=0.01, gt=0, description="Learning rate of the server.")
    beta1: float = Field(default=0.9, ge=0, lt=1, description="Decay of the first moment.")
    beta2: float = Field(default=0.99, ge=0, lt=1, description="Decay of the second moment; Adagrad has none.")
    tau: float = Field(
        default=0.001, gt=0, description="Added to the root of the second moment: the larger, the less the steps adapt."
    )
    bias_correction: bool = Field(
        default=False,
        description="Whether to correct the moments for their start at zero, as torch's Adam does. The paper does not.",
    )


class FedOpt(Workflow):
    """Adam, Yogi or Adagrad at the server: Reddi et al., 2021."""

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

    type: Literal["FedOpt"] = Field(default="FedOpt", description="Algorithm of the workflow.")
    options: FedOptOptions = Field(default_factory=FedOptOptions, description="Options of the workflow.")

    def note_on_change(self, field: str) -> str:
        """See `Workflow.note_on_change`."""
        return "starting with the moments of the former" if field == "workflow.options.optimizer" else ""
