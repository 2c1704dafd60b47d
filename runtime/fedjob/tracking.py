"""Writers with the methods of TensorBoard, MLflow and Weights & Biases, which record scalars by `fedjob.log`.

    writer = fedjob.tracking.SummaryWriter()
    writer.add_scalar("loss", loss, global_step=step)

A writer never contacts a tracker: its values go to the job's server. From there, `spec.tracking` or `fedjob track`
copies them to any of the three trackers, whichever writer has recorded them.

Only scalars are recorded. Anything else is ignored, with a warning for the first of each kind.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from types import TracebackType
from typing import Any, Self

from .client import log

__all__ = ["MLflowWriter", "SummaryWriter", "WandBWriter"]

_log = logging.getLogger("fedjob")
_ignored: set[str] = set()  # kinds of values


class SummaryWriter:
    """Records scalars with the methods of TensorBoard's writer. It writes no file; its arguments have no effect."""

    def __init__(self, *_: Any, **__: Any) -> None: ...

    def add_scalar(self, tag: str, scalar: Any, global_step: int | None = None, **_: Any) -> None:
        """Record a scalar."""
        _record({tag: scalar}, global_step)

    def add_scalars(self, tag: str, scalars: Mapping[str, Any], global_step: int | None = None, **_: Any) -> None:
        """Record several scalars, each as `tag/name`."""
        _record({f"{tag}/{name}": value for name, value in scalars.items()}, global_step)

    def flush(self) -> None:
        """Do nothing: values are sent in the background."""

    def close(self) -> None:
        """Do nothing: the session ends with the script."""

    def __enter__(self) -> Self:
        """Return the writer."""
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self.close()


class MLflowWriter:
    """Records metrics with the methods of the module `mlflow`. Parameters come from the job's spec instead."""

    def log_metric(self, key: str, value: Any, step: int | None = None) -> None:
        """Record a scalar."""
        _record({key: value}, step)

    def log_metrics(self, metrics: Mapping[str, Any], step: int | None = None) -> None:
        """Record several scalars."""
        _record(metrics, step)

    def log_param(self, key: str, value: Any) -> None:
        """Ignore a parameter, with a warning."""
        self.log_params({key: value})

    def log_params(self, values: Mapping[str, Any]) -> None:
        """Ignore parameters, with a warning."""
        _ignore("parameter", f"parameters {', '.join(values)}")

    def log_text(self, text: str, artifact_file_path: str) -> None:  # noqa: ARG002
        """Ignore a text, with a warning."""
        _ignore("text", f"text {artifact_file_path}")

    def set_tag(self, key: str, tag: Any) -> None:
        """Ignore a tag, with a warning."""
        self.set_tags({key: tag})

    def set_tags(self, tags: Mapping[str, Any]) -> None:
        """Ignore tags, with a warning."""
        _ignore("tag", f"tags {', '.join(tags)}")


class WandBWriter:
    """Records metrics as `wandb.log` does."""

    def log(self, metrics: Mapping[str, Any], step: int | None = None) -> None:
        """Record several scalars."""
        _record(metrics, step)


def _record(values: Mapping[str, Any], step: int | None) -> None:
    for name, value in values.items():
        try:
            log(name, value, global_step=step)
        except (TypeError, ValueError) as e:
            _ignore(type(value).__name__, str(e))


def _ignore(kind: str, what: str) -> None:
    """Warn once for each kind of value."""
    if kind not in _ignored:
        _ignored.add(kind)
        _log.warning("%s; ignoring this and the like: fedjob records scalars only", what)
