"""Options and traits of FedAvg."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import MOST_ROUNDS, ROUNDS_DESCRIPTION, Options, Workflow
from fedjob.api.v1alpha1.workflows.overlap import OverlapOptions


class MeanOptions(Options):
    """Options of a workflow that takes the mean of FedAvg."""

    weighting: Literal["Examples", "Uniform"] = Field(
        default="Examples",
        description="Weight of a site's update in the mean. Examples: its number of examples. Uniform: the "
        "same for every site.",
    )


class FedAvgOptions(OverlapOptions, MeanOptions):
    """Options of federated averaging."""


class FedAvg(Workflow):
    """Federated averaging: McMahan et al., 2017."""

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

    type: Literal["FedAvg"] = Field(
        default="FedAvg", description="Algorithm of the workflow. FedAvg: federated averaging."
    )
    rounds: int = Field(ge=0, le=MOST_ROUNDS, description=ROUNDS_DESCRIPTION)
    options: FedAvgOptions = Field(default_factory=FedAvgOptions, description="Options of the workflow.")
