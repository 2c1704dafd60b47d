"""Options and traits of FedBuff."""

from collections.abc import Iterator
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import Workflow
from fedjob.api.v1alpha1.workflows.shared import BufferOptions


class FedBuffOptions(BufferOptions):
    """Options of buffered asynchronous aggregation."""

    learning_rate: float = Field(default=1.0, gt=0, description="Learning rate of the server.")
    max_staleness: int = Field(
        default=16,
        ge=0,
        le=128,
        description="Most rounds between a site's task and the round that takes its update. After that, the site "
        "gets the newest model. The server keeps at most this many older models.",
    )
    staleness_exponent: float = Field(
        default=0.5, ge=0, le=8, description="An update is divided by (1 + staleness) to this power."
    )


class FedBuff(Workflow):
    """Asynchronous rounds, each of the first `quorum` updates: Nguyen et al., 2022."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.ASYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.MEAN,
        step=Step.REBUILT,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,
        encrypted_variant=None,
    )

    type: Literal["FedBuff"] = Field(default="FedBuff", description="Algorithm of the workflow.")
    options: FedBuffOptions = Field(default_factory=FedBuffOptions, description="Options of the workflow.")

    def _broken_rules(self) -> Iterator[Broken]:
        if self.close == "Quorum":
            yield Broken(("close",), self.close, "no value: FedBuff keeps late updates for the next rounds")
