"""What the server has told a client, until the client has used it.  PURE

Of the server's tasks for the training script, only the newest waits. Those of other sites, tasks that the
workflow carries out beside the script, notes, and results of the client's own tasks wait until they are taken.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from ...api.limits import CARD_BYTES, QUEUED_PACKETS
from ...api.v1alpha1.workflows.peer import MAX_PEERS
from ...model.task_kinds import FOR_SCRIPTS
from ...transport.wire import wire_pb2 as wire

_MOST_SITES = 1024  # whose cards are kept
Name = tuple[str, int, int, str, str, int]


def name(key: wire.Key) -> Name:
    """Return a task's key as a value."""
    return key.kind, key.round, key.ask, key.sender.site, key.sender.kind, key.sender.ask


class Inbox:
    """Tasks, notes and results.

    served: kinds of tasks that the workflow carries out beside the script. round: the newest. stream: number of
    the control stream from which the last message came. revoked: sites, by the server's last word.
    """

    def __init__(self) -> None:
        self.served: set[str] = set()
        self.round = self.stream = 0
        self.revoked: frozenset[str] = frozenset()
        self._offer: wire.FinalModel | None = None
        self._introductions: dict[str, bytes] = {}
        self._expected: dict[str, float] = {}
        self._for_script: dict[tuple[str, str, int], wire.Task] = {}  # by sender
        self._waiting: dict[Name, wire.Task] = {}  # other tasks, and notes
        self._taken: dict[Name, tuple[wire.Task, wire.Key]] = {}  # with the task that took it
        self._results: dict[Name, dict[str, wire.Relayed]] = {}
        self._packets: dict[str, deque[tuple[wire.Packet, bool]]] = {}  # by sender
        self._over: set[Name] = set()
        self._answered: dict[Name, int] = {}  # task -> the newest control stream when its receipt came

    def take(self, event: wire.Downward, stream: int) -> None:
        """Add what has come on a control stream."""
        if event.HasField("key_card"):  # it precedes the revoked sites, so it must not open `admits`
            self._introduce(event.key_card)
            return
        self.stream = stream
        if event.HasField("task"):
            self._add(event.task, stream)
        elif event.HasField("relayed"):
            self._results.setdefault(name(event.relayed.key), {})[event.relayed.site] = event.relayed
        elif event.HasField("cancel"):
            self._over.add(name(event.cancel.key))
            self._drop(event.cancel.key)
        elif event.HasField("packet"):
            self.deliver(event.packet, relayed=True)
        elif event.HasField("final_model"):
            self._offer = event.final_model
        elif event.HasField("revoked"):
            self.revoked = frozenset(event.revoked.sites)
            self._packets = {site: waiting for site, waiting in self._packets.items() if site not in self.revoked}

    def _introduce(self, card: wire.KeyCard) -> None:
        if card.site not in self._expected and len(self._expected) >= _MOST_SITES:
            return
        self._expected[card.site] = card.expected_seconds if card.expected_seconds > 0 else 0.0
        if card.HasField("introduction"):
            self._introductions[card.site] = card.introduction[: CARD_BYTES.value]

    def introduction(self, site: str) -> bytes | None:
        """Return a site's introduction, or None if it has not connected."""
        return self._introductions.get(site)

    def expected_seconds(self, site: str) -> float:
        """Return how long the server said that it waits for a site to connect."""
        return self._expected.get(site, 0.0)

    def admits(self, site: str) -> bool:
        """Return whether to exchange data with another site: not before the server has named the revoked ones."""
        return self.stream > 0 and site not in self.revoked

    def deliver(self, packet: wire.Packet, *, relayed: bool) -> None:
        """Add a packet of split learning. Only the newest of each site wait."""
        if packet.site not in self.revoked and (packet.site in self._packets or len(self._packets) < MAX_PEERS):
            self._packets.setdefault(packet.site, deque(maxlen=QUEUED_PACKETS.value)).append((packet, relayed))

    def packets(self) -> list[tuple[wire.Packet, bool]]:
        """Take all packets, each with whether the server has relayed it."""
        found, self._packets = self._packets, {}
        return [each for waiting in found.values() for each in waiting]

    def _add(self, task: wire.Task, stream: int) -> None:
        key = name(task.key)
        # On a stream opened before the receipt, the server may have sent the task before it had the result.
        if self._answered.get(key, 0) >= stream or key in self._taken:
            return
        self._over.discard(key)  # sent again by a restarted server
        if task.key.kind in FOR_SCRIPTS:
            self._for_script[key[3:]] = task
        else:
            self._waiting[key] = task
            self._return_notes(task.key)
        if task.key.round > self.round:
            self._forget(task.key.round)

    def _return_notes(self, key: wire.Key) -> None:
        """Make the notes of a task available again: the server has lost its result, so that it starts again."""
        for note in [note for note, by in self._taken.values() if by == key]:
            self._waiting[name(note.key)] = self._taken.pop(name(note.key))[0]

    def _forget(self, number: int) -> None:
        """Drop what belongs to rounds before this one: the server has dropped it too."""
        self.round = number
        for box in (self._waiting, self._results, self._taken, self._answered):
            for key in [key for key in box if key[1] < number]:
                del box[key]

    def _drop(self, key: wire.Key) -> None:
        self._waiting.pop(name(key), None)
        for sender in [sender for sender, task in self._for_script.items() if task.key == key]:
            del self._for_script[sender]

    def next_for_script(self) -> wire.Task | None:
        """Return the task for the script, or one that nothing here carries out, which the script's client declines."""
        left = (task for task in self._waiting.values() if not (task.note or task.key.kind in self.served))
        return next(iter(self._for_script.values()), None) or next(left, None)

    def served_kind(self, event: wire.Downward, stream: int) -> str:
        """Return the kind of a task that concerns only the thread which serves it, else "". Call this before `take`."""
        key = event.task.key
        is_routine = (key.round, stream) == (self.round, self.stream) and not event.task.note
        returns_notes = any(by == key for _, by in self._taken.values())
        return key.kind if is_routine and key.kind in self.served and not returns_notes else ""

    def inline_bytes(self, key: wire.Key) -> int:
        """Return `Task.inline_bytes` of a task that is being carried out beside the script; else 0."""
        taken = self._taken.get(name(key))
        return taken[0].inline_bytes if taken else 0

    def next_offer(self) -> wire.FinalModel | None:
        """Take the offer of the final model."""
        offer, self._offer = self._offer, None
        return offer

    def next_served(self, kind: str) -> wire.Task | None:
        """Take the next task of a kind that is carried out beside the script."""
        tasks = (task for task in self._waiting.values() if task.key.kind == kind and not task.note)
        return self._first(tasks, wire.Key())

    def next_note(self, kind: str, sender: str | None, by: wire.Key) -> wire.Task | None:
        """Take the next note of a kind. sender: "" for the server, None for anyone. by: the task that takes it."""
        notes = (task for task in self._waiting.values() if task.note and task.key.round == by.round)
        return self._first((n for n in notes if n.key.kind == kind and sender in (None, n.key.sender.site)), by)

    def _first(self, found: Iterator[wire.Task], by: wire.Key) -> wire.Task | None:
        task = next(found, None)
        if task is not None:
            del self._waiting[name(task.key)]
            self._taken[name(task.key)] = task, by
        return task

    def results(self, key: Name) -> dict[str, wire.Relayed]:
        """Return the results of a task that this client has sent, by site. "": the task has closed."""
        return self._results.get(key, {})

    def is_over(self, key: wire.Key) -> bool:
        """Return whether the server has cancelled a task."""
        return name(key) in self._over

    def answered(self, result: wire.Announce, stream: int) -> None:
        """Record that the server has decided on the result of a task. stream: the newest one now."""
        if not result.HasField("rule"):  # else it is a task of this site, which may be among the receivers
            key = name(result.key)
            # After an earlier round, later ones are repeated: the server has gone back to an older state.
            self._answered = {known: at for known, at in self._answered.items() if known[1] <= key[1]}
            self._answered[key] = stream

    def done(self, key: wire.Key) -> None:
        """Remove a task, unless a newer one has replaced it."""
        self._drop(key)
        self._taken.pop(name(key), None)
