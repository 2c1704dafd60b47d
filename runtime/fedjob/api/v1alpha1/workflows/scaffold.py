"""Options and traits of SCAFFOLD."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import BufferOptions, DriftOptions


class ScaffoldOptions(DriftOptions, BufferOptions):
    """Options of SCAFFOLD."""

    server_learning_rate: float = Field(default=1.0, gt=0, description="Learning rate of the server.")


class Scaffold(Workflow):
    """Control variates against the drift of sites: Karimireddy et al., 2020."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE_AND_RATES,
        aggregation=Aggregation.MEAN,
        step=Step.COMPUTED,
        correction=Correction.KEPT_AND_SENT,
        accepts_new_tensors=False,
        reveals_one_site=None,
        encrypted_variant=None,
    )

    type: Literal["SCAFFOLD"] = Field(default="SCAFFOLD", description="Algorithm of the workflow.")
    options: ScaffoldOptions = Field(default_factory=ScaffoldOptions, description="Options of the workflow.")
