"""The cut through a network in split learning, as a training script sees it.

A value that crosses it is a tensor or an array, or dicts, lists and tuples of these, of numbers and of None.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Any, Protocol

from ..errors import LocalProtocolError, RoundRestarted


class Others(Protocol):
    """The other side of a cut. sites: the top, or the bottoms in their order. Methods raise RoundRestarted."""

    is_top: bool
    sites: Sequence[str]

    def send(self, site: str, value: Any) -> None:
        """Send a site its next value. Raises CodecError if it cannot be sent."""

    def receive(self, site: str) -> list[Any]:
        """Return a list with a site's next value; an empty one if the site has finished."""


class Batch:
    """A call of a bottom, at the top. site: the bottom. value: what it has sent last."""

    def __init__(self, others: Others, site: str, value: Any) -> None:
        self._others, self.site, self.value, self.open = others, site, value, True

    def reply(self, value: Any) -> None:
        """Give the bottom the result of its call. Raises LocalProtocolError if it has one."""
        if not self.open:
            raise LocalProtocolError(f"{self.site} awaits no reply; call batch.reply() once for each batch")
        self._others.send(self.site, value)
        self.open = False

    def ask(self, value: Any) -> Any:
        """Reply, and return the value of the same bottom's next call, which needs a reply too; None if it has finished."""
        self.reply(value)
        for found in self._others.receive(self.site):
            self.value, self.open = found, True
        return self.value if self.open else None


class Cut:
    """`FLModel.cut`: the way to the other half in split learning. interleaved: whether the bottoms take turns after each batch.

    Its calls raise RoundRestarted once another site has failed. `with cut:` catches that, so that the script goes on
    to its next task.
    """

    def __init__(self, others: Others | None = None, *, interleaved: bool = False) -> None:
        self._found, self._interleaved = others, interleaved

    def __enter__(self) -> Cut:
        """Return the cut itself."""
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        """Catch RoundRestarted."""
        return isinstance(error, RoundRestarted)

    @property
    def is_top(self) -> bool:
        """Whether this site trains the top."""
        return self._others.is_top

    def call(self, value: Any) -> Any:
        """At a bottom: send the top a value, such as activations and labels; return its reply, such as their gradient."""
        if self.is_top:
            raise LocalProtocolError("cut.call() is for a bottom; the top iterates over cut.batches()")
        [top] = self._others.sites
        self._others.send(top, value)
        return self._others.receive(top)[0]

    def batches(self) -> Iterator[Batch]:
        """At the top: yield the calls of the bottoms until all have finished, in an order that no timing changes."""
        if not self.is_top:
            raise LocalProtocolError("cut.batches() is for the top; a bottom uses cut.call()")
        waiting = deque(self._others.sites)
        while waiting:
            site = waiting.popleft()
            for value in self._others.receive(site):
                yield (batch := Batch(self._others, site, value))
                if batch.open:
                    raise LocalProtocolError(f"{site} awaits a reply; call batch.reply() once for each batch")
                waiting.insert(len(waiting) if self._interleaved else 0, site)

    @property
    def _others(self) -> Others:
        if self._found is None:
            raise LocalProtocolError("this model has no cut; it needs spec.workflow.type: Split")
        return self._found
