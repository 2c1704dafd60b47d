"""The experiment trackers of a job: `spec.tracking`."""

from collections.abc import Iterator, Sequence
from typing import Annotated

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, DnsLabel, Part

BUILT_IN_TRACKERS = ("MLflow", "TensorBoard", "WandB")
TrackerType = Annotated[
    str,
    Field(
        pattern=r"^[A-Za-z]([-A-Za-z0-9]{0,30}[A-Za-z0-9])?$",
        title="MLflow, TensorBoard, WandB, or a plugin's name of up to 32 letters, digits and '-'",
    ),
]
# What all three take as it is: W&B refuses / \ # ? % and :, and TensorBoard's is a folder.
_NAME = r"[A-Za-z0-9]([-A-Za-z0-9_. ]*[A-Za-z0-9])?"
# In a Databricks workspace, such as /Users/first.last@example.org/digits. No part can be "." or "..".
EXPERIMENT_PATH = r"(/[A-Za-z0-9_][-A-Za-z0-9_.@+' ]*)+"
ProjectName = Annotated[
    str,
    Field(
        min_length=1,
        max_length=128,
        pattern=rf"^({_NAME}|{EXPERIMENT_PATH})$",
        title="letters, digits, '-', '_', '.' and spaces, starting and ending with a letter or digit, "
        "or a path such as /Shared/digits",
    ),
]


class Tracker(Part):
    """An experiment tracker that receives the job's metrics."""

    type: TrackerType = Field(
        description="MLflow, TensorBoard, WandB (Weights & Biases), or the name of an installed plugin."
    )
    project: ProjectName | None = Field(
        default=None,
        description="MLflow experiment or W&B project. TensorBoard has none. Only MLflow takes a path, which "
        "Databricks requires. Default: the job's name.",
    )
    destination: DnsLabel | None = Field(
        default=None,
        description="Name of one of the hub's tracking destinations, never an address. A local run ignores it. "
        "Default: the hub's only destination of this type that the namespace may use.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        yield from broken_type_rules(self.type)
        if self.project and self.project.startswith("/") and self.type != "MLflow":
            yield Broken(("project",), self.project, "a name without '/', because only MLflow takes a path")


def broken_type_rules(kind: str) -> Iterator[Broken]:
    """Yield a broken rule for another spelling of a built-in tracker, which no plugin may take."""
    for built_in in BUILT_IN_TRACKERS:
        if kind != built_in and kind.lower() == built_in.lower():
            yield Broken(("type",), kind, built_in)


def broken_tracking_rules(trackers: Sequence[Tracker]) -> Iterator[Broken]:
    """Yield a broken rule for each tracker that repeats the type of an earlier one."""
    types = [each.type.lower() for each in trackers]
    for position, kind in enumerate(types):
        if (first := types.index(kind)) != position:
            yield Broken(
                ("tracking", position, "type"),
                trackers[position].type,
                f"each type once; tracking[{first}] already has this one",
            )
