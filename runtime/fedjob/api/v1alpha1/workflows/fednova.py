"""Options and traits of FedNova."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import BufferOptions, WeightingOptions


class FedNovaOptions(WeightingOptions, BufferOptions):
    """Options of FedNova."""

    mu: float = Field(default=0.0, ge=0, description="Strength of the pull towards the global model in local training.")


class FedNova(Workflow):
    """Averaging normalized by each site's local steps: Wang et al., 2020."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE_AND_RATES,
        aggregation=Aggregation.MEAN,
        step=Step.COMPUTED,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,
        encrypted_variant=None,
    )

    type: Literal["FedNova"] = Field(default="FedNova", description="Algorithm of the workflow.")
    options: FedNovaOptions = Field(default_factory=FedNovaOptions, description="Options of the workflow.")
