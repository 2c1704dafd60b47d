"""End-to-end encryption for the tasks, notes and results that the sites of a Custom workflow send each other.

The server takes each as one part of opaque bytes. So the sites make the checks that it makes of other messages: the
sender first, which tells an honest site of its mistake as before, and then the receiver.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import override

from ...api.config import SiteConfig
from ...api.result import Absence
from ...errors import CodecError, PeerFailed
from ...model.header import Header, read_header
from ...model.task_kinds import FOR_SCRIPTS, SEALED_RESULT, SEALED_TASK, TaskKind
from ...tensors.safetensors import Encoder
from ...tensors.tree import Tree, from_encoder
from ...transport.objects.chunks import CHUNK_BYTES
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.status import Gone
from ...trust.security.sealing import Untrusted
from ...workflows.algorithm import AnyAlgorithm
from ...workflows.validation import check_sealed_result, check_task
from ..connection import JobOver, Take
from ..layer import Layer
from ..link.download_cache import DownloadCache
from ..link.inbox import Name, name
from ..link.line import Connection
from ..messages import declined, why_failed
from . import envelopes
from .envelopes import Content
from .keyring import Keyring, Pair
from .site_peers import Line, SitePeers, received_tree

_OUTER_HEADER = Header().to_json()
log = logging.getLogger("fedjob")


class SealedConnection(Layer):
    """The layer that seals what goes to other sites, and opens their tasks for the script. Implements `Mail`.

    gate: the layer above. What this layer itself has to say passes it too, so that the site's limits apply. It must be
    set before the first task.
    """

    gate: Line

    def __init__(self, connection: Connection, config: SiteConfig, keyring: Keyring) -> None:
        super().__init__(connection)
        self._config = config
        self._keyring = keyring
        self._kinds: Mapping[str, TaskKind] = {}  # of the workflow's tasks, once its code is loaded
        self._tasks: dict[Name, Content] = {}  # of other sites, until they are done
        self._for_script: tuple[wire.Task, wire.Task, Content] | None = None  # as it came, and opened

    @override
    def start_workflow(self, algorithm: AnyAlgorithm) -> None:
        """Start the workflow's own code at this site, if it has any."""
        if algorithm.client is not None and not self._config.evaluate_only:
            self._kinds = algorithm.task_kinds
            algorithm.client(SitePeers(self.gate, self._config, mail=self))

    # ------------------------------------------------------------------------------------------------ outbound

    @override
    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `ServerConnection.submit`. A result for another site is sealed."""
        if announce.HasField("rule"):
            return self._send_task(announce, parts)
        if announce.declined or not announce.key.HasField("sender"):
            return self._inner.submit(announce, parts)
        task = self._tasks.get(name(announce.key))
        result = _content(announce, parts)
        try:
            if task is None:
                raise PeerFailed(self._config.site, "PastRound", "the task is over")
            if why := self._check_result(announce.key, task, result):
                raise PeerFailed(self._config.site, why.reason, why.message)
            with self._keyring.reporting():
                pair = self._keyring.pair(announce.key.sender.site)
        except PeerFailed as e:
            self.gate.submit(declined(wire.Task(key=announce.key), f"{e.reason}: {e.message}"), ())
            return wire.Verdict(reason=e.reason, message=e.message)
        return self._submit(wire.Announce(key=announce.key), SEALED_RESULT, result, [pair])

    def _send_task(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        rule, task = announce.rule, _content(announce, parts)
        if why := self._check_task(announce.key, task):
            return wire.Verdict(reason=why.reason, message=why.message)
        pairs, refused = self._keyring.pairs(rule.sites)
        if refused and (rule.note or refused.keys() >= set(rule.sites)):
            return wire.Verdict(
                reason=(first := refused[min(refused)]).reason, message=f"{first.peer}: {first.message}"
            )
        # Receivers without a usable key stay in the rule, as only the server knows whether the task may lack them.
        outer = wire.Announce(key=announce.key, rule=rule)
        return self._submit(outer, SEALED_TASK, task, list(pairs.values()))

    def _submit(self, outer: wire.Announce, part: str, content: Content, pairs: Sequence[Pair]) -> wire.Verdict:
        envelope = envelopes.sealed(content, pairs, (part, *name(outer.key)), self._keyring, self._folder)
        outer.MergeFrom(wire.Announce(parts=[wire.Part(name=part, size=envelope.layout.size)], header=_OUTER_HEADER))
        return self._inner.submit(outer, [envelope])

    def seal(self, tree: Encoder, receivers: Sequence[str], number: int) -> Tree:
        """See `Mail.seal`."""
        pairs, refused = self._keyring.pairs(receivers)
        for site in receivers:
            if site in refused:
                raise refused[site]
            if site not in pairs:
                raise PeerFailed(site, "PeerLost", "its key is unknown, as it has not connected")
        content = Content("", {"tree": (tree.read, tree.layout.size)})
        found = list(pairs.values())
        return from_encoder(envelopes.sealed(content, found, ("tree", number), self._keyring, self._folder))

    # ------------------------------------------------------------------------------------------------- inbound

    def open(self, envelope: Tree, sender: str, number: int) -> Tree:
        """See `Mail.open`."""
        with self._keyring.reporting():
            trees = envelopes.opened(envelope, sender, ("tree", number), self._keyring, self._folder).trees()
        if "tree" not in trees:
            raise CodecError(f"{sender} has sealed no tensors")
        return trees["tree"]

    def task(self, task: wire.Task, trees: Mapping[str, Tree]) -> tuple[str, Mapping[str, Tree]]:
        """See `Mail.task`."""
        content = self._open_task(task, trees.get(SEALED_TASK))
        return content.header, content.trees()

    def result(
        self, found: wire.Relayed, trees: Mapping[str, Tree], asked: wire.Announce, parts: Sequence[Encoder]
    ) -> tuple[str, Mapping[str, Tree]]:
        """See `Mail.result`."""
        try:
            result = self._opened(SEALED_RESULT, found.key, found.site, trees.get(SEALED_RESULT))
            why = self._check_result(found.key, _content(asked, parts), result)
        except CodecError as e:
            raise PeerFailed(found.site, "Malformed", str(e)) from None
        if why:
            raise PeerFailed(found.site, why.reason, why.message)
        return result.header, result.trees()

    @override
    def next_task(self, timeout: float | None = None) -> wire.Task | None:
        """See `ServerConnection.next_task`. Declines another site's task that cannot be opened."""
        while (task := self._inner.next_task(timeout)) and task.key.HasField("sender") and task.key.kind in FOR_SCRIPTS:
            try:
                return self._opened_for_script(task)
            except (PeerFailed, CodecError, Gone, JobOver) as e:
                log.warning("%s: %s", task.key.kind, e)
                self.gate.submit(declined(task, why_failed(e)), ())
                self.done(task.key)
        return task

    def _opened_for_script(self, task: wire.Task) -> wire.Task:
        if self._for_script is None or self._for_script[0] != task:  # the script asks for its task more than once
            part = next((part for part in task.parts if part.name == SEALED_TASK), None)
            envelope = received_tree(self._inner, part, self._folder) if part else None
            content = self._open_task(task, envelope)
            plain = wire.Task(
                key=task.key, attempt=task.attempt, header=content.header, counted=task.counted, rounds=task.rounds
            )
            plain.parts.extend(
                wire.Part(name=n, size=size, digest=_label(task, n)) for n, (_, size) in content.parts.items()
            )
            self._for_script = task, plain, content
        return self._for_script[1]

    @override
    def fetch(self, part: wire.Part, take: Take, kept: DownloadCache | None = None) -> None:
        """See `ServerConnection.fetch`. The parts of an opened task are here already."""
        opened = self._for_script
        if opened is None or part not in opened[1].parts:
            self._inner.fetch(part, take, kept)
            return
        for at in range(0, part.size, CHUNK_BYTES):
            take(at, opened[2].parts[part.name][0](at, at + CHUNK_BYTES))

    @override
    def done(self, key: wire.Key) -> None:
        """See `ServerConnection.done`."""
        self._tasks.pop(name(key), None)
        if (opened := self._for_script) and opened[0].key == key:
            self._for_script = None
        self._inner.done(key)

    def _open_task(self, task: wire.Task, envelope: Tree | None) -> Content:
        content = self._opened(SEALED_TASK, task.key, task.key.sender.site, envelope)
        if why := self._check_task(task.key, content):
            raise PeerFailed(task.key.sender.site, why.reason, why.message)
        if not task.note:
            for key in [key for key in self._tasks.copy() if key[1] < task.key.round]:  # cancelled, never done
                self._tasks.pop(key, None)
            self._tasks[name(task.key)] = content
        return content

    def _opened(self, part: str, key: wire.Key, sender: str, envelope: Tree | None) -> Content:
        """Return the content of a message. Raises Untrusted, or CodecError."""
        with self._keyring.reporting():
            if envelope is None:
                raise Untrusted(sender, "Altered", "its message is not encrypted")
            return envelopes.opened(envelope, sender, (part, *name(key)), self._keyring, self._folder)

    # -------------------------------------------------------------------------------------------------- checks

    def _check_task(self, key: wire.Key, task: Content) -> Absence | None:
        if key.kind not in self._kinds:
            return Absence("NotAllowed", f"this workflow has no {key.kind}")
        header = read_header(task.header)
        return header if isinstance(header, Absence) else check_task(self._kinds[key.kind], list(task.parts))

    def _check_result(self, key: wire.Key, task: Content, result: Content) -> Absence | None:
        asked, header = read_header(task.header), read_header(result.header)
        if isinstance(header, Absence):
            return header
        check = partial(check_sealed_result, self._kinds[key.kind], asked.meta if isinstance(asked, Header) else {})
        most = self._config.workflow.get("maxExamples")
        return check(task.trees(), header, result.trees(), self._config.params_type, most)

    @property
    def _folder(self) -> Path:
        return self._config.work


def _content(announce: wire.Announce, parts: Sequence[Encoder]) -> Content:
    named = zip(announce.parts, parts, strict=True)
    return Content(announce.header, {part.name: (encoder.read, encoder.layout.size) for part, encoder in named})


def _label(task: wire.Task, part: str) -> str:
    """Return what stands for the digest of an opened part, which only names files at this site."""
    return hashlib.sha256(f"{task.parts[0].digest} {part}".encode()).hexdigest()
