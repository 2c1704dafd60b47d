"""Which tracker a run goes to, and its errors in words without credentials."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote

from ...api import FederatedJob
from ...base.text.sanitize import cut, one_line
from ...errors import ConfigError
from .description import Description
from .entry_points import find_plugin, open_plugin
from .plugin import Settings
from .sink import ReportWait, Sink

TENSORBOARD_FOLDER = "tensorboard"  # in a run folder
_PACKAGES = {"MLflow": "mlflow", "TensorBoard": "tensorboard", "WandB": "wandb"}  # also the names of the extras
_SECRETS = (
    "MLFLOW_TRACKING_TOKEN",
    "MLFLOW_TRACKING_PASSWORD",
    "WANDB_API_KEY",
    "DATABRICKS_TOKEN",
    "TRACKER_TOKEN",
    "TRACKER_PASSWORD",
)
_SHOWN_BYTES = 400


@dataclass(frozen=True)
class Target:
    """A tracker. type: MLflow, TensorBoard, WandB, or the name of a plugin.

    address: MLflow's tracking URI, "" for MLFLOW_TRACKING_URI; or TensorBoard's folder. project: MLflow's experiment or
    W&B's project; "" for that of the tracker's own variable, or else the job's name.
    """

    type: str
    address: str = ""
    project: str = ""

    @property
    def title(self) -> str:
        """The tracker's name for people."""
        return "W&B" if self.type == "WandB" else self.type

    @property
    def is_plugin(self) -> bool:
        """Whether another package provides the tracker."""
        return self.type not in _PACKAGES

    @property
    def uri(self) -> str:
        """MLflow's tracking URI, or a plugin's address."""
        return self.address or os.environ.get(
            "MLFLOW_TRACKING_URI" if self.type in _PACKAGES else "TRACKER_ADDRESS", ""
        )

    def check(self) -> None:
        """Raise ConfigError if no attempt to write could succeed. Imports no library."""
        if self.is_plugin:
            find_plugin(self.type)
            return
        package = _PACKAGES[self.type]
        if (found := find_spec(package)) is None or found.origin is None:  # no origin: a folder of that name
            raise ConfigError(f"the package {package} is missing: pip install 'fedjob[{package}]'")
        if self.type == "MLflow" and not self.uri:
            raise ConfigError("MLFLOW_TRACKING_URI is not set; set it to your server, e.g. http://localhost:5000")
        if self.type == "MLflow" and not re.match(r"[\w+-]+://|file:|databricks|arn:|[./~]", self.uri):
            raise ConfigError(f"got {self.shown(self.uri)}, expected a tracking URI such as http://localhost:5000")
        if self.type == "MLflow" and "/#/" in self.uri:
            raise ConfigError(f"got the address of a page, expected {self.shown(self.uri.partition('/#/')[0])}")
        if self.type == "TensorBoard" and (not self.address or "://" in self.address):
            raise ConfigError(f"got '{self.shown(self.address)}', expected a folder on this machine")
        if self.type == "WandB" and not re.fullmatch(r"[^/\\#?%:]{0,128}", self.project):
            raise ConfigError(
                f"got the project {self.shown(self.project)}, expected at most 128 characters without /\\#?%:; "
                "for a team, set WANDB_ENTITY"
            )

    def open(self, description: Description, key: str, report_wait: ReportWait) -> Sink:
        """Return the sink of the runs with the ID `key`. Raises Diverged, and the errors of the tracker's library."""
        if self.is_plugin:
            return open_plugin(self.type, Settings(self.uri, self.project or description.job, key))
        if self.type == "MLflow":
            from .mlflow_sink import MlflowSink

            experiment = self.project or os.environ.get("MLFLOW_EXPERIMENT_NAME") or description.job
            return MlflowSink(self.uri, experiment, description, key, report_wait)
        if self.type == "TensorBoard":
            from .tensorboard_sink import TensorBoardSink

            return TensorBoardSink(Path(self.address).expanduser(), description, key)
        from .wandb_sink import WandbSink

        project = self.project or os.environ.get("WANDB_PROJECT") or description.job
        return WandbSink(project, description, key, report_wait)

    def shown(self, text: str) -> str:
        """Return a text on one line, without credentials."""
        password = re.search(r"^(?:[\w+-]+://)?[^:/]*:(?!//)(.+)@", self.uri)
        secrets = [*(os.environ.get(name, "").strip() for name in _SECRETS), password[1] if password else ""]
        for secret in {*secrets, *map(unquote, secrets)}:
            text = text.replace(secret, "***") if len(secret) > 3 else text
        text = re.sub(r"(?<=://)\S*@|(?<=[\w/])\?\S+=\S*", "", text[: 10 * _SHOWN_BYTES])
        return cut(one_line(text), _SHOWN_BYTES)


def targets_of(job: FederatedJob, run: Path) -> list[Target]:
    """Return the trackers of `spec.tracking` for a run on this machine."""
    folders = {"TensorBoard": str(run / TENSORBOARD_FOLDER)}
    return [
        Target(each.plugin or each.type, folders.get(each.type, ""), each.project or "") for each in job.spec.trackers
    ]
