"""What a process does at a site, depending on its rank. `first_rank` has the one that talks to the server."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Protocol, override

from ...model import FLModel
from ...model.receipt import Receipt

if TYPE_CHECKING:
    from ...transport.wire import wire_pb2 as wire
    from ...workflows.peers import Handler
    from ..messages import Memory, Result
    from ..peers.keyring import Keyring
    from ..weights.memory import Snapshot


class Rank(Protocol):
    """The part of a session that differs between rank 0 and the other ranks of a site."""

    keyring: Keyring | None
    has_further_tasks: bool = True  # False in a process that is started for one task

    def next_task(self, current: wire.Task | None, timeout: float | None) -> wire.Task | None:
        """Return the script's current task, or wait for the next one; None once the job is complete."""

    def download(self, task: wire.Task, memory: Memory) -> dict[str, Any] | None:
        """Return the parts of a task that this rank gets from the server; None if its round has closed."""

    def begin_task(self, task: wire.Task, model: FLModel) -> None:
        """Take note that the script is about to get the model of a task for the first time."""

    def take_snapshot(self, model: FLModel) -> Snapshot | None:
        """Return what can spare this rank a second download of a model."""

    def is_over(self, task: wire.Task) -> bool:
        """Return whether the server is known to have closed a task."""

    def send(self, result: Result) -> tuple[Receipt, Result | None]:
        """Upload a result. Return the server's decision, and the result as it was sent, if it was."""

    def skip(self, task: wire.Task, reason: str, *, is_chosen: bool) -> Receipt:
        """Decline a task."""

    def finish_task(self, task: wire.Task) -> None:
        """Stop getting a task that the script has answered."""

    def stay_if_needed(self, result: Result) -> None:
        """Wait while other parties need this site for the round of a result."""

    def log(self, name: str, value: float, step: int | None) -> None:
        """Record a value on the server."""

    def send_event(self, event: wire.Upward) -> None:
        """Send an event to the server."""

    def serve(self, kind: str, handler: Handler, if_gone: Mapping[str, str]) -> None:
        """See `SitePeers.serve`."""

    def leave(self, farewell: wire.Farewell) -> None:
        """Tell the server why this process leaves the job, and close the connection."""


class OtherRank(Rank):
    """A rank without a connection: rank 0 shares tasks, models and receipts with it through the `RankGroup`.

    In a script that does without that group, it gets no task.
    """

    keyring = None

    @override
    def next_task(self, current: wire.Task | None, timeout: float | None) -> None:
        """Return no task."""

    @override
    def download(self, task: wire.Task, memory: Memory) -> dict[str, Any]:
        """Return no parts."""
        return {}

    @override
    def begin_task(self, task: wire.Task, model: FLModel) -> None:
        """Do nothing."""

    @override
    def take_snapshot(self, model: FLModel) -> None:
        """Return none, as this rank downloads nothing."""

    @override
    def is_over(self, task: wire.Task) -> bool:
        """Return False; only rank 0 knows."""
        return False

    @override
    def send(self, result: Result) -> tuple[Receipt, None]:
        """Send nothing: the result of a site is that of rank 0."""
        return Receipt(True), None

    @override
    def skip(self, task: wire.Task, reason: str, *, is_chosen: bool) -> Receipt:
        """Send nothing."""
        return Receipt(True)

    @override
    def finish_task(self, task: wire.Task) -> None:
        """Do nothing."""

    @override
    def stay_if_needed(self, result: Result) -> None:
        """Return at once."""

    @override
    def log(self, name: str, value: float, step: int | None) -> None:
        """Drop the value."""

    @override
    def send_event(self, event: wire.Upward) -> None:
        """Drop the event."""

    @override
    def serve(self, kind: str, handler: Handler, if_gone: Mapping[str, str]) -> None:
        """Serve nothing."""

    @override
    def leave(self, farewell: wire.Farewell) -> None:
        """Do nothing."""
