"""`SitePeers` for a client: the workflow's part at a site, beside the training script.

All messages pass through the job's server, which has them on disk before it confirms them. So a site needs no
inbound connection, and a message survives a restart of either side.
"""

from __future__ import annotations

import logging
import secrets
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Protocol

from ...api.config import SiteConfig
from ...api.v1alpha1.job import SERVER_NAME
from ...base.files import read_at, write_at
from ...errors import CodecError, FedJobError, PeerFailed, StateError
from ...model import ParamsType, values
from ...model.header import Header, read_header
from ...tensors import precision, scratch
from ...tensors.safetensors import Encoder
from ...tensors.tree import Tree, from_bytes, from_reader, to_encoder
from ...transport.objects.scratch_file import ScratchFile
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.status import Gone
from ...workflows.aggregation import stepped
from ...workflows.decentralized.holding import LOCATE, RELAY
from ...workflows.peers import Close, Handler, Message
from ..connection import Take
from ..link.inbox import Inbox, Name, name
from ..messages import declined, enclosed, why_failed
from ..outbound.purposes import Purpose

log = logging.getLogger("fedjob")


class Messaging(Protocol):
    """The exchange of tasks and results: a `ServerConnection`, a site in memory, or a wrapper of one."""

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `ServerConnection.submit`."""

    def fetch(self, part: wire.Part, take: Take) -> None:
        """See `ServerConnection.fetch`."""

    def wait_for[T](self, ready: Callable[[Inbox], T | None], timeout: float | None = None) -> T | None:
        """See `ServerConnection.wait_for`."""

    def serve(self, kind: str, work: Callable[[], None]) -> None:
        """See `ServerConnection.serve`."""

    def is_over(self, key: wire.Key) -> bool:
        """See `ServerConnection.is_over`."""

    def admits(self, site: str) -> bool:
        """See `ServerConnection.admits`."""

    def done(self, key: wire.Key) -> None:
        """See `ServerConnection.done`."""

    def deliver(self, packet: wire.Packet) -> None:
        """See `ServerConnection.deliver`."""

    def now(self) -> float:
        """See `ServerConnection.now`."""

    def send_event(self, event: wire.Upward) -> None:
        """See `ServerConnection.send_event`."""


class Line(Messaging, Protocol):
    """What a workflow's part at a site needs of a connection: its `Gate`."""

    def release(self, purpose: Purpose, receiver: str, round: int, digest: str, size_bytes: int) -> None:  # noqa: A002
        """See `Gate.release`."""


@dataclass
class Sent:
    """A task that this site has sent. valid, refused: its results so far, the latter with their reasons."""

    announce: wire.Announce
    parts: Sequence[Encoder]
    trees: Mapping[str, Tree]
    valid: int = 0
    refused: list[str] = field(default_factory=list)


class Mail(Protocol):
    """The encryption of a Custom workflow's messages between sites. Methods raise PeerFailed or CodecError."""

    def task(self, task: wire.Task, trees: Mapping[str, Tree]) -> tuple[str, Mapping[str, Tree]]:
        """Return the header and the parts of another site's task or note. trees: its parts as they came."""

    def result(
        self, found: wire.Relayed, trees: Mapping[str, Tree], asked: wire.Announce, parts: Sequence[Encoder]
    ) -> tuple[str, Mapping[str, Tree]]:
        """Return the header and the parts of a valid result. asked, parts: this site's task."""

    def seal(self, tree: Encoder, receivers: Sequence[str], number: int) -> Tree:
        """See `peers.SitePeers.seal`. number: of the round."""

    def open(self, envelope: Tree, sender: str, number: int) -> Tree:
        """See `peers.SitePeers.open`."""


class SitePeers:
    """Implements `peers.SitePeers`.

    task: the one on which this site works; None outside of a task. received: returns `Header.received` for a result.
    mail: None in built-in workflows, which encrypt the files and batches that sites exchange themselves.
    rounds_stochastically: what the server asks for in that task.
    """

    def __init__(
        self,
        line: Line,
        config: SiteConfig,
        task: wire.Key | None = None,
        received: Callable[[], Sequence[tuple[str, int, bool]]] = tuple,
        mail: Mail | None = None,
        *,
        rounds_stochastically: bool = False,
    ) -> None:
        self.rounds_stochastically = rounds_stochastically
        self._mail = mail
        self._line, self._config, self._task, self._received = line, config, task, received
        self._sent = Counter[str]()

    @property
    def me(self) -> str:
        """See `peers.SitePeers.me`."""
        return self._config.site

    @property
    def clients(self) -> tuple[str, ...]:
        """See `Peers.clients`."""
        return tuple(sorted(self._config.training_sites))

    @property
    def round(self) -> int:
        """See `peers.SitePeers.round`."""
        return self._working().round

    def ask(self, to: str, task: Message) -> Message:
        """See `Peers.ask`."""
        try:
            return next(self.ask_all([to], task))
        except PeerFailed as e:
            raise PeerFailed(to, e.reason, e.message) from None

    def ask_all(self, to: Sequence[str], task: Message, *, quorum: int = 1, close: Close = "Deadline") -> SiteAnswers:
        """See `Peers.ask_all`. Raises PeerFailed instead of JobFailed, because the job continues."""
        answers = SiteAnswers(self, self._line)
        answers.send(task, wire.Rule(sites=to, quorum=quorum, close_at_quorum=close == "Quorum"))
        return answers

    def send(self, to: str | Sequence[str], note: Message) -> None:
        """See `Peers.send`."""
        self.submit(*self.announcement(note, wire.Rule(sites=[to] if isinstance(to, str) else to, note=True)))

    def receive(self, kind: str, *, sender: str | None = None, timeout: float | None = None) -> Message:
        """See `peers.SitePeers.receive`."""
        task, site = self._working(), "" if sender == SERVER_NAME else sender

        def ready(inbox: Inbox) -> wire.Task | None:
            self.check_open(inbox)
            return inbox.next_note(kind, site, task)

        note = self._line.wait_for(ready, timeout)
        if note is None:
            raise _over("the job is complete")
        return self._asked(note)

    def seal(self, tree: Tree, to: str | Sequence[str]) -> Tree:
        """See `peers.SitePeers.seal`."""
        assert self._mail is not None
        return self._mail.seal(to_encoder(tree), [to] if isinstance(to, str) else to, self.round)

    def open(self, tree: Tree, sender: str, *, round: int | None = None) -> Tree:  # noqa: A002
        """See `peers.SitePeers.open`."""
        assert self._mail is not None
        return self._mail.open(tree, sender, self.round if round is None else round)

    def serve(self, kind: str, handler: Handler, *, if_gone: Mapping[str, str] | None = None) -> None:
        """See `peers.SitePeers.serve`. if_gone: meta with which to answer a task whose parts the server no longer has."""
        self._line.serve(kind, partial(self._serve, kind, handler, if_gone))

    def _serve(self, kind: str, handler: Handler, if_gone: Mapping[str, str] | None) -> None:
        try:
            while (task := self._line.wait_for(lambda inbox: inbox.next_served(kind))) is not None:
                result = self._carry_out(task, handler, if_gone)
                if not self._line.is_over(task.key):
                    self._answer(task, *result)
                del result  # else its files keep their disk space until the next task
                self._line.done(task.key)
        except FedJobError as e:  # the script's own calls raise it too
            log.debug("%s: %s", kind, e)

    def _answer(self, task: wire.Task, announce: wire.Announce, parts: Sequence[Encoder]) -> None:
        """Submit a result. Its tensors are read, and a Custom workflow's checks run, only now."""
        try:
            self._line.submit(announce, parts)
        except Exception as e:
            if isinstance(e, FedJobError) and not isinstance(e, CodecError | StateError):
                raise
            log.exception("%s failed", task.key.kind)
            self._line.submit(declined(task, f"{type(e).__name__}: {e}"), ())

    def _carry_out(
        self, task: wire.Task, handler: Handler, if_gone: Mapping[str, str] | None
    ) -> tuple[wire.Announce, list[Encoder]]:
        """Return the result of a task, ready to submit; it is declined if the handler fails."""
        peers = SitePeers(
            self._line, self._config, task.key, mail=self._mail, rounds_stochastically=task.rounds_stochastically
        )
        try:
            asked = self._asked(task)
            with scratch.using(partial(ScratchFile, self._config.work)):
                result = handler(asked, peers)
            parts = {part: to_encoder(tree) for part, tree in result.parts.items()}
            header = replace(_header(result), received=self._received())
            announce = wire.Announce(key=task.key, parts=_listed(parts), header=header.to_json())
            return announce, list(parts.values())
        except PeerFailed as e:
            log.warning("%s: %s", task.key.kind, e)
            return declined(task, why_failed(e)), []
        except Exception as e:
            if isinstance(e, Gone) and if_gone is not None:
                return wire.Announce(key=task.key, header=Header(meta=if_gone).to_json()), []
            log.exception("%s failed", task.key.kind)
            return declined(task, f"{type(e).__name__}: {e}"), []

    # ------------------------------------------------------------------------------------------ for `SiteAnswers`

    def announcement(self, message: Message, rule: wire.Rule) -> tuple[wire.Announce, list[Encoder]]:
        """Return a message to other sites, ready to submit. Raises ValueError if it is of another round."""
        task = self._working()
        if task.HasField("sender"):
            raise PeerFailed(
                SERVER_NAME,
                "NotAllowed",
                f"{task.kind} is a task of {task.sender.site}; a site sends only while it works on one of the server's",
            )
        if message.round != task.round:
            raise ValueError(f"{message.kind} is of round {message.round}; this site works on round {task.round}")
        number, self._sent[message.kind] = self._sent[message.kind], self._sent[message.kind] + 1
        if message.kind in (LOCATE.name, RELAY.name):  # a new process must not get the answers to the old one
            number = secrets.randbits(32)
        sender = wire.Sender(site=self.me, kind=task.kind, ask=task.ask)
        key = wire.Key(kind=message.kind, round=message.round, ask=number, sender=sender)
        dtype = self._config.wire_dtype
        parts = {
            part: to_encoder(precision.wire_form(tree, dtype) if part == "params" else tree)
            for part, tree in message.parts.items()
        }
        announce = wire.Announce(key=key, parts=_listed(parts), header=_header(message).to_json(), rule=rule)
        return announce, list(parts.values())

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> None:
        """Send a message to other sites. Raises PeerFailed if the server refuses it."""
        verdict = self._line.submit(announce, parts)
        if not verdict.accepted:
            raise PeerFailed(SERVER_NAME, verdict.reason, verdict.message)

    def check_open(self, inbox: Inbox) -> None:
        """Raise PeerFailed if the task on which this site works is over."""
        if inbox.is_over(self._working()) or inbox.round > self._working().round:
            raise _over(f"{self._working().kind} is over for this site")

    def answered(self, found: wire.Relayed, task: Sent) -> Message:
        """Return a result that has arrived. Raises CodecError if it is damaged, PeerFailed if it is refused."""
        header, trees = found.header, self._trees(found.parts)
        if self._mail:
            header, trees = self._mail.result(found, trees, task.announce, task.parts)
        return _message(found.key, found.site, header, trees, task.trees)

    def _asked(self, task: wire.Task) -> Message:
        header, trees = task.header, self._trees(task.parts)
        if self._mail and task.key.HasField("sender"):
            header, trees = self._mail.task(task, trees)
        return _message(task.key, task.key.sender.site or SERVER_NAME, header, trees, {})

    def _trees(self, parts: Sequence[wire.Part]) -> Mapping[str, Tree]:
        return {part.name: received_tree(self._line, part, self._config.work) for part in parts}

    def _working(self) -> wire.Key:
        if self._task is None:
            raise _over("a site sends and receives only while it works on a task")
        return self._task


class SiteAnswers:
    """Implements `peers.Answers` for a site."""

    def __init__(self, peers: SitePeers, line: Line) -> None:
        self._peers, self._line = peers, line
        self._open: dict[Name, Sent] = {}
        self._given: set[tuple[Name, str]] = set()
        self._stream = 0  # the control stream on which the results come

    def __iter__(self) -> Iterator[Message]:
        """See `peers.Answers`."""
        return self

    def __next__(self) -> Message:
        """See `peers.Answers`. Raises PeerFailed if too few can arrive."""
        while self._open:
            for found in self._wait():
                key = name(found.key)
                self._given.add((key, found.site))
                if not found.site:
                    self._close(self._open.pop(key), found)
                elif result := self._result(self._open[key], found):
                    return result
        raise StopIteration

    def _result(self, task: Sent, found: wire.Relayed) -> Message | None:
        try:
            result = self._peers.answered(found, task)
        except PeerFailed as e:  # an encrypted result, which the server has counted unread
            log.warning("%s: refused %s", found.key.kind, e)
            task.refused.append(str(e))
            return None
        task.valid += 1
        return result

    def _close(self, task: Sent, found: wire.Relayed) -> None:
        who, quorum = f"{found.key.kind} of {self._peers.me}", task.announce.rule.quorum
        if found.reason:
            raise PeerFailed(who, found.reason, found.message)
        if task.refused and task.valid < quorum:
            raise PeerFailed(
                who, "QuorumNotMet", f"{quorum} results needed, got {task.valid} ({'; '.join(task.refused)})"
            )

    def __del__(self) -> None:
        """End what is open."""
        for task in self._open.values():
            self._line.send_event(wire.Upward(done=task.announce.key))

    def all(self) -> list[Message]:
        """See `peers.Answers.all`."""
        return list(self)

    def ask(self, to: str, task: Message) -> None:
        """See `peers.Answers.ask`."""
        self.send(task, wire.Rule(sites=[to]))

    def send(self, task: Message, rule: wire.Rule) -> None:
        """Send a task."""
        self._stream = self._stream or self._line.wait_for(lambda inbox: inbox.stream) or 0
        announce, parts = self._peers.announcement(task, rule)
        self._peers.submit(announce, parts)
        self._open[name(announce.key)] = Sent(announce, parts, task.parts)

    def _wait(self) -> Sequence[wire.Relayed]:
        """Return the next results. Sends the tasks again on a new control stream: the server may have lost them."""

        def ready(inbox: Inbox) -> tuple[int, Sequence[wire.Relayed]] | None:
            self._peers.check_open(inbox)
            news = [r for key in self._open for r in inbox.results(key).values() if (key, r.site) not in self._given]
            return (inbox.stream, news) if news or inbox.stream != self._stream else None

        found = self._line.wait_for(ready)
        if found is None:
            raise _over("the job is complete")
        if found[0] != self._stream:
            for task in self._open.values():
                self._peers.submit(task.announce, task.parts)
        self._stream = found[0]
        return found[1]


def received_tree(line: Messaging, part: wire.Part, folder: Path) -> Tree:
    """Return the tensors of a part: in memory if they came with the message, else in a file without a name."""
    if part.data:
        return from_bytes(enclosed(part))
    folder.mkdir(parents=True, exist_ok=True)
    file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115 - closed when its tensors are dropped
    line.fetch(part, lambda offset, data: write_at(file.fileno(), data, offset))
    return from_reader(lambda start, size: read_at(file.fileno(), size, start))


def _message(key: wire.Key, sender: str, header: str, parts: Mapping[str, Tree], sent: Mapping[str, Tree]) -> Message:
    """Return a message that has arrived. Raises CodecError if it is damaged.

    sent: parts of the task whose result this is. A workflow sees weights, even if their difference has travelled.
    """
    told, trees = read_header(header) if header else Header(), dict(parts)
    if not isinstance(told, Header):
        raise CodecError(f"{key.kind} from {sender}: {told}")
    if told.params_type == ParamsType.DIFF and "params" in trees:
        trees["params"] = stepped(sent["params"], trees["params"])
    message = Message(key.kind, key.round, trees, sender, told.num_examples, told.metrics, told.meta, told.held)
    return replace(message, weight_source=told.weight_source)


def _listed(parts: Mapping[str, Encoder]) -> list[wire.Part]:
    return [wire.Part(name=part, size=encoder.layout.size) for part, encoder in parts.items()]


def _header(message: Message) -> Header:
    return Header(
        message.num_examples, values.scores(message.metrics), values.notes(dict(message.meta)), held=message.held
    )


def _over(why: str) -> PeerFailed:
    return PeerFailed(SERVER_NAME, "PastRound", why)
