"""The protocol of the client's layers, which stand between a training script and its server.

A layer changes what a site receives or sends. `assembly` creates a job's layers in a fixed order. To watch a script
without changing its exchange, write an `Observer` instead.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pathlib import Path

    from ..model import FLModel
    from ..tensors.safetensors import Encoder
    from ..transport.wire import wire_pb2 as wire
    from ..workflows.algorithm import AnyAlgorithm
    from .connection import Take
    from .link.download_cache import DownloadCache
    from .link.inbox import Inbox
    from .link.line import Connection
    from .messages import Announcement, Result


@dataclass(frozen=True)
class Offer:
    """What a site answers when the server asks for an initial model: the script's `InitialOffer`, as layers leave it.

    model: the script's; None if there is none to offer. refusal: why no model may leave the site; "" if one may.
    may_describe: whether the answer may include digests of the module's frozen tensors.
    """

    model: Any
    refusal: str = ""
    may_describe: bool = True


class Layer:
    """A `Connection` that wraps another one. By default it changes nothing; a subclass overrides what it needs.

    The core calls each layer's hooks itself, so a hook never calls the layer below. It goes from the bottom layer up,
    except in the three hooks for a result, which go down as the result does. The methods of the connection are called on
    the top layer alone, and each layer decides what it passes down.
    """

    def __init__(self, inner: Connection) -> None:
        self._inner = inner
        self.counters = inner.counters

    # ------------------------------------------------------------------ hooks, in the order in which they are called

    def start(self) -> None:
        """Start to serve the server's tasks beside the script. Called when the process has joined the job."""

    def start_workflow(self, algorithm: AnyAlgorithm) -> None:
        """Start the algorithm's part at this site. Called when the script first waits for a task."""

    def restrict_offer(self, offer: Offer) -> Offer:
        """Return what is left of the site's offer of an initial model."""
        return offer

    def prepare_task(self, task: wire.Task) -> wire.Task | None:
        """Return a task as the script is to get it, or answer it and return None.

        Called again whenever the script asks for its current task.
        """
        return task

    def begin_task(self, task: wire.Task, model: FLModel) -> None:
        """Take note that the script is about to get the model of a task for the first time."""

    def prepare_result(self, result: Result) -> Result:
        """Return the script's result as it is to be encoded."""
        return result

    def encode_result(self, result: Result) -> Announcement | None:
        """Return the message for the script's result, or None to leave it to the layers below and then to the core.

        Only the topmost layer that returns a message encodes the result; the layers below see it in `submit`.
        """
        return None

    def protect_scores(self, task: wire.Task, scores: str) -> str:
        """Return what a result's header may contain in place of the sums of a pooled evaluation."""
        return scores

    def end_task(self, task: wire.Task) -> None:
        """Take note that the script has answered its task. In contrast, `done` also follows a failed download."""

    def is_needed_after(self, result: Result) -> bool:
        """Return whether other parties still need this layer after a result, even if the script makes no more calls."""
        return False

    # ------------------------------------------------------------------------------------------------ the connection

    def next_task(self, timeout: float | None = None) -> wire.Task | None:
        """Return the current task, which stays current until it is `done`; see `ServerConnection.next_task`."""
        return self._inner.next_task(timeout)

    def confirm_task(self, task: wire.Task) -> wire.Task | wire.Verdict:
        """Return the server's task that the script is about to answer, or why no answer can count. It may wait."""
        return task

    def find_file(self, part: wire.Part) -> Path | None:
        """Return the file of a part that is on the site's disk, and is not to be fetched."""
        return None

    def fetch(self, part: wire.Part, take: Take, kept: DownloadCache | None = None) -> None:
        """See `ServerConnection.fetch`."""
        self._inner.fetch(part, take, kept)

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `ServerConnection.submit`."""
        return self._inner.submit(announce, parts)

    def done(self, key: wire.Key) -> None:
        """See `ServerConnection.done`."""
        self._inner.done(key)

    def send_event(self, event: wire.Upward) -> None:
        """See `ServerConnection.send_event`."""
        self._inner.send_event(event)

    def close(self, farewell: wire.Farewell | None = None) -> None:
        """See `ServerConnection.close`."""
        self._inner.close(farewell)

    def wait_for[T](self, ready: Callable[[Inbox], T | None], timeout: float | None = None) -> T | None:
        """See `ServerConnection.wait_for`."""
        return self._inner.wait_for(ready, timeout)

    def serve(self, kind: str, work: Callable[[], None]) -> None:
        """See `ServerConnection.serve`."""
        self._inner.serve(kind, work)

    def is_over(self, key: wire.Key) -> bool:
        """See `ServerConnection.is_over`."""
        return self._inner.is_over(key)

    def admits(self, site: str) -> bool:
        """See `ServerConnection.admits`."""
        return self._inner.admits(site)

    def deliver(self, packet: wire.Packet) -> None:
        """See `ServerConnection.deliver`."""
        self._inner.deliver(packet)

    def now(self) -> float:
        """See `ServerConnection.now`."""
        return self._inner.now()
