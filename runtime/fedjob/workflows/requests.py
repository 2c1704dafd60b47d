"""Requests for sums, of which a round sends many. An answer names its request, so a stale answer is never counted."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from ..api.result import Absence
from ..tensors.tree import Tree
from .encodings import opaque
from .peers import Message, ServerPeers

REQUEST: Final = "request"  # a part of a task
ANSWER: Final = "answer"  # the part of a result
ANSWERED: Final = "request"  # in its meta: the digest of the request, "" if the task has to be sent again, or NEW_KEY
NEW_KEY: Final = "NewKey"
TRIES: Final = 4  # of a request at a site, each of which may meet a new process


class BeginAgain(Exception):  # noqa: N818 - the remedy
    """The sums so far do not fit those to come: a site is lost, or has other rows or another key."""


class Replies(NamedTuple):
    """answers: by site, in name order. evading: the sites that have asked for the task again in every try."""

    answers: dict[str, Message]
    evading: list[str]


def digest_of(request: bytes) -> str:
    """Return the name of a request."""
    return hashlib.sha256(request).hexdigest()


@dataclass(frozen=True)
class Requester:
    """Sends requests. leave_out: is called for each site that sends no result."""

    peers: ServerPeers
    masked: bool
    leave_out: Callable[[str, Absence], None]

    def ask(
        self,
        sites: Sequence[str],
        task: Message,
        request: bytes,
        quorum: int | None,
        parts_of_retry: Callable[[], Mapping[str, Tree]] = dict,
    ) -> Replies:
        """Ask each site until it answers this request. Raises BeginAgain and JobFailed.

        quorum: the fewest answers that count, besides those of required sites; None if the round needs none at all.
        parts_of_retry: returns what a restarted site may lack.
        """
        task = replace(task, parts={**task.parts, REQUEST: opaque(request)})
        digest = digest_of(request)
        answers: dict[str, Message] = {}
        waiting = list(sites)
        for _ in range(TRIES):
            required = len(self.peers.required.intersection(waiting))
            needed = 0 if quorum is None else max(quorum - len(answers), required)
            results = self._collect(waiting, task, needed)
            for result in results:
                if result.meta.get(ANSWERED) == digest and result.parts:
                    answers[result.sender] = result
            waiting = sorted(result.sender for result in results if result.sender not in answers)
            if not waiting:
                break
            task = replace(task, parts={**task.parts, **parts_of_retry()})
        return Replies(dict(sorted(answers.items())), waiting)

    def _collect(self, sites: Sequence[str], task: Message, quorum: int) -> Sequence[Message]:
        results = self.peers.ask_all(sites, task, quorum=quorum).all()
        for missing in self.peers.missing():
            self.leave_out(missing.site, Absence(missing.reason, missing.message, missing.cause))
        if self.masked and any(result.meta.get(ANSWERED) == NEW_KEY for result in results):
            raise BeginAgain
        return results
