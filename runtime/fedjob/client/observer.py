"""The protocol of the client's observers, which watch a script's tasks without changing the tensors that it exchanges."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ..api.defects import Defect
    from ..model import FLModel
    from ..model.receipt import Receipt
    from ..tensors.safetensors import Encoder, Layout
    from ..transport.wire import wire_pb2 as wire
    from .messages import Result

Warn = Callable[[str, str], None]
"""Takes a reason and a message; see `Client.warn`."""
ReportDefect = Callable[["Defect"], None]
"""See `Client.report_defect`."""


@dataclass(frozen=True)
class Received:
    """The model of a task, before the script has seen it.

    layout: of the file of its params; None without params. is_in_place: it was written into the script's own tensors.
    """

    task: wire.Task
    model: FLModel
    layout: Layout | None
    is_in_place: bool


class Observer:
    """Gets the events of a script's calls, on the script's thread. A subclass overrides those that it needs."""

    def on_idle(self, wait_for_task: Callable[[], object]) -> None:
        """The script has no task and is about to wait.

        An observer that must act both before and after the wait calls `wait_for_task` in between. That takes no task
        away from the script.
        """

    def on_arrival(self, task: wire.Task) -> None:
        """Rank 0 has a task for the script, perhaps the same as before. No layer has prepared it yet."""

    def on_task(self, task: wire.Task | None) -> None:
        """The script has asked for its task, which may be the same as before. None: the job is complete."""

    def on_poll(self) -> None:
        """`is_running` is about to return True."""

    def abandons_task(self, task: wire.Task) -> bool:  # noqa: ARG002
        """Return whether the script will never answer a task, which then gets a result without metrics."""
        return False

    def on_download(self, task: wire.Task, seconds: float, *, is_complete: bool) -> None:
        """The first download of a task has ended. It is incomplete if the round has closed in the meantime."""

    def on_receive(self, received: Received) -> None:
        """The script is about to get the model of a task for the first time."""

    def on_receive_into(self, task: wire.Task, module: Any, model: FLModel) -> None:
        """`receive(into=…)` has written the model into a module, or into nested dicts and lists."""

    def on_hand_over(self, model: FLModel, *, is_in_place: bool, may_wait: bool) -> None:
        """`receive` is about to return, perhaps not for the first time in a task. may_wait: its timeout is not 0."""

    def on_receive_into_copies(self, names: Sequence[str], model: FLModel) -> None:
        """`receive(into=…)` has written these tensors of the model into copies that the script cannot reach."""

    def on_result(self, model: FLModel) -> None:
        """The script has called `send`. Nothing has read or checked the argument yet."""

    def omits_metrics(self, task: wire.Task) -> bool:  # noqa: ARG002
        """Return whether the result that `on_result` has shown must leave without its metrics and scores."""
        return False

    def scores_update(self) -> bool:
        """Return whether the metrics that `on_result` has shown are of the trained model instead of the received one."""
        return False

    def on_log(self, name: str, value: float) -> None:
        """The script has logged a value, on any thread."""

    def on_encode(self, result: Result) -> None:
        """A result is about to be encoded. This is the last moment to report a defect in it."""

    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """A result is encoded as these parts, and is about to be uploaded."""

    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """A task is finished. result: None if the script has skipped it, or its round had closed before the upload."""

    def on_close(self, *, has_failed: bool) -> None:
        """The process leaves the job. The connection is still open."""
