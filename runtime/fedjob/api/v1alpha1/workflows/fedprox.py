"""Options and traits of FedProx."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import WeightingOptions


class FedProxOptions(WeightingOptions):
    """Options of FedProx."""

    mu: float = Field(
        default=0.01, ge=0, description="Strength of the pull towards the global model in local training."
    )


class FedProx(Workflow):
    """FedAvg with a proximal term in local training: Li et al., 2020."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.SUM,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=True,
        reveals_one_site=None,
        encrypted_variant=None,
    )

    type: Literal["FedProx"] = Field(default="FedProx", description="Algorithm of the workflow.")
    options: FedProxOptions = Field(default_factory=FedProxOptions, description="Options of the workflow.")
