"""Options and traits of Ditto."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import WeightingOptions


class DittoOptions(WeightingOptions):
    """Options of Ditto."""

    mu: float = Field(default=0.1, ge=0, description="Strength of the pull towards the global model in local training.")


class Ditto(Workflow):
    """FedAvg with a personal model at each site: Li et al., 2021."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.MEAN,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,
        encrypted_variant=None,
    )

    type: Literal["Ditto"] = Field(default="Ditto", description="Algorithm of the workflow.")
    options: DittoOptions = Field(default_factory=DittoOptions, description="Options of the workflow.")
