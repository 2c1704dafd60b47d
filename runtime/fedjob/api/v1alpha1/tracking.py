"""The experiment trackers of a job: `spec.tracking`."""

from collections.abc import Iterator, Sequence
from typing import Annotated, Final, Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, DnsLabel, Part

TrackerType = Literal["MLflow", "TensorBoard", "WandB", "Plugin"]
# In lower case, so that no plugin has the name of a built-in tracker.
PluginName = Annotated[
    str,
    Field(
        min_length=1,
        max_length=63,
        pattern=r"^[a-z][-a-z0-9_]*$",
        title="lower-case letters, digits, '-' and '_', starting with a letter",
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
MOST_TRACKED: Final = 256  # entries of trackedParameters
ParameterPath = Annotated[
    str, Field(min_length=1, max_length=256, pattern=r"^[^\n]+$", title="the path of a value, or the name of an option")
]


class Tracker(Part):
    """An experiment tracker that receives the job's metrics."""

    type: TrackerType = Field(description="Kind of tracker. WandB is Weights & Biases.")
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
    plugin: PluginName | None = Field(
        default=None, description="With the type Plugin: the name of an entry point in the group fedjob.trackers."
    )

    def _broken_rules(self) -> Iterator[Broken]:
        yield from broken_plugin_rules(self.type, self.plugin)
        if self.project and self.project.startswith("/") and self.type != "MLflow":
            yield Broken(("project",), self.project, "a name without '/', because only MLflow takes a path")


def broken_plugin_rules(kind: str, plugin: str | None) -> Iterator[Broken]:
    """Yield a broken rule unless the type Plugin and a plugin's name come together."""
    if kind == "Plugin" and plugin is None:
        yield Broken(("type",), kind, "the field plugin beside it, with the plugin's name")
    if kind != "Plugin" and plugin is not None:
        yield Broken(("type",), kind, "Plugin, because the field plugin is set")


def broken_tracking_rules(trackers: Sequence[Tracker]) -> Iterator[Broken]:
    """Yield a broken rule for each tracker that repeats the type of an earlier one."""
    types = [each.type for each in trackers]
    for position, kind in enumerate(types):
        if (first := types.index(kind)) != position:
            yield Broken(
                ("tracking", position, "type"), kind, f"each type once; tracking[{first}] already has this one"
            )
