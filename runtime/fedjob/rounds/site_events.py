"""Events from sites: they connect and disconnect, download tasks and upload results.

Called from the server's event loop, and from worker threads where much is read. Each call holds the lock of
`Coordinator` only briefly.
"""

from __future__ import annotations

import contextlib
import logging
from base64 import b64encode
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import cast

from ..api.limits import INLINE_BYTES, OPEN_UPLOADS
from ..api.result import Absence
from ..errors import CodecError, TransportError
from ..model.description import unpacked
from ..model.header import Header
from ..model.receipt import Receipt
from ..model.task_kinds import SUMMARIZE
from ..objects import disk_space
from ..objects.chunks import whole_digest
from ..objects.partial import PartialUpload, journal_entry
from ..objects.tensor_file import TensorFile, existing_file, write
from ..tensors.tree import Tree, from_bytes
from ..wire import wire_pb2 as wire
from ..workflows.decentralized.lockstep import ROLL_CALL
from ..workflows.validation import notice
from . import site_tasks
from .coordinator import Coordinator, Push
from .events import Announce, Ask, Cancel, Connect, Disconnect, Farewell, Result
from .quorum import Wait
from .task import TaskKey
from .task_files import TaskFiles, Upload, examples_of, stem, task_key

log = logging.getLogger(__name__)


class SiteEvents:
    """Reports to the coordinator of a job what its sites do."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._job = coordinator

    @property
    def job(self) -> Coordinator:
        """The coordinator."""
        return self._job

    @property
    def clients(self) -> tuple[str, ...]:
        """All sites of the job."""
        return self._job.clients

    @property
    def kinds(self) -> Sequence[str]:
        """Names of the kinds of tasks that the job has."""
        return sorted(self._job.kinds)

    @property
    def round(self) -> int:
        """Number of the current round."""
        return self._job.round

    def is_revoked(self, name: str) -> bool:
        """Return whether the hub has revoked a site."""
        return name in self._job.machine.revoked

    def connect(
        self, name: str, attempt: int, push: Push, *, older: bool = False, introduction: bytes | None = None
    ) -> None:
        """Register the control stream of a site's process, and send it the open tasks.

        older: it rounds buffers. introduction: of its key; empty if it cannot encrypt, None if it has no use for one.
        """
        job = self._job
        with job.changed:
            job.older.pop(name, None)
            job.older.update({name: push} if older else {})
            if introduction is not None and attempt == job.attempt and not self.is_revoked(name):
                since = job.now() - job.limits.site_lost_seconds
                expected = ((s.name, 0.0 if s.left else s.gone_since - since) for s in job.machine.sites.values())
                job.cards.connect(name, introduction, push, expected)
        with contextlib.suppress(OSError):  # a full disk delays what the site is told
            self._job.handle(Connect(name, push, attempt))

    def disconnect(self, name: str, push: Push, *, renews: bool = False) -> None:
        """Handle the end of the control stream that was opened with `push`. renews: see `machine.Disconnect`."""
        with self._job.changed, contextlib.suppress(OSError):
            self._job.cards.disconnect(name, push)
            self._job.handle(Disconnect(name, push, renews))

    def farewell(self, name: str, push: Push, reason: str, message: str, final: bool) -> None:
        """Record why a site's script ends. final: from its supervisor, which will not restart it: the site departs.

        Raises OSError if that cannot be recorded.
        """
        self._job.handle(Farewell(name, Absence(reason, message), final, push))

    def gone(self, name: str, reason: str, message: str) -> None:
        """Record on the hub's word that a site has departed, unless it is connected or the job has ended.

        Raises OSError if that cannot be recorded.
        """
        self._job.handle(Farewell(name, Absence(reason, message), True, None))

    def object(self, name: str, digest: str) -> TensorFile | None:
        """Return the object with this digest, if an open task of this site contains it, or a result for this site.

        Raises TransportError while no round is open, since a restarted server may not have reached it yet.
        """
        with self._job.changed:
            if final := self._job.deliveries.object(name, digest):
                return final
            for key, task in self._job.machine.tasks.items():
                for part in self._job.files[key].downloads if task.waits_for(name) else ():
                    if part.digest == digest:
                        return part
                for part in self._job.files[key].objects() if key.site == name else ():
                    if part.digest == digest:
                        return part
            if self._job.machine.end is None and (self._job.opens or not self._job.machine.tasks):
                raise TransportError("no open round; retry")
        return None

    def sent(self, name: str, done: int, total: int, size: int) -> None:
        """Count `size` more bytes of a task sent to a site, which now has `done` of `total`."""
        with self._job.changed:
            self._job.bytes_out += size
            site = self._job.machine.sites[name]
            site.bytes_down += size
            if site.state in ("Waiting", "Downloading", "Training") and self._job.machine.end is None:
                site.fetch(self._job.now(), done, total)

    def begin(self, name: str, announce: wire.Announce) -> Upload | Receipt:
        """Handle the announcement of a result: return its upload, or a receipt before any byte travels.

        Raises TransportError if the site must announce it again later.
        """
        job = self._job
        with job.changed:
            header = self._expected(name, announce)
            if isinstance(header, Receipt):
                return header
            key, parts = task_key(announce.key), [(p.name, p.size) for p in announce.parts]
            if announce.HasField("rule"):
                awaited, task = key.parent, TaskFiles(key, job.kinds[key.kind], {}, {}, job.attempt)
                place, largest = f"task.{stem(key)}", job.files[awaited].header_bytes
            else:
                awaited, task = key, job.files[key]
                place, largest = stem(key, name), task.header_bytes
            if (name, place) in job.uploads:
                job.uploads.pop((name, place)).close()
            if sum(site == name for site, _ in job.uploads) == OPEN_UPLOADS.value:
                raise TransportError(f"{name} already has {OPEN_UPLOADS.value} open uploads")
            folder = job.journals[key.round].folder
            partial = PartialUpload(folder, place, announce.upload, parts, job.recycled, largest)
            job.uploads[name, place] = partial
            return Upload(name, task, awaited, announce, header, partial)

    def deliver(self, name: str, announce: wire.Announce) -> Receipt:
        """Handle a small result, which the announcement contains. Raises TransportError or OSError as `accept` does."""
        job, size = self._job, sum(len(part.data) for part in announce.parts)
        if size > INLINE_BYTES.value:
            raise TransportError(f"{size} bytes in a message; expected at most {INLINE_BYTES.value}")
        with job.changed:
            header = self._expected(name, announce)
            if isinstance(header, Receipt):
                return header
            key, parts = task_key(announce.key), _within(announce)
            if announce.HasField("rule"):
                return self._send(key, announce, parts)
            self._count(name, key, size, size, size)
            refusal = parts if isinstance(parts, Absence) else job.files[key].check_result(header, parts, {})
            if refusal is not None or isinstance(parts, Absence):
                return self._decide(Result(name, key, refusal=refusal))
            entries = {p.name: {"data": b64encode(p.data).decode(), "digest": p.digest} for p in announce.parts}
            return self._take(name, job.files[key], announce.upload, header, parts, entries)

    def _expected(self, name: str, announce: wire.Announce) -> Header | Receipt:
        """Return the header of a result or task that is needed, or the receipt of one that is not."""
        key, sends = task_key(announce.key), announce.HasField("rule")
        if sends and key.site != name:
            return Receipt(
                False, "Malformed", "a site sends tasks in its own name, while it works on one of the server's"
            )
        event = Ask(name, key, announce.attempt) if sends else Announce(name, key, announce.upload, announce.attempt)
        decision = self._job.handle(event)
        if isinstance(decision, Wait):
            raise TransportError(f"{key.text} is not open yet after a restart; retry")
        if decision is not None:
            return decision
        self._not_judged(stem(key, name))
        if sends:
            found = site_tasks.check(self._job, key, announce)
            return Receipt(False, found.reason, found.message) if isinstance(found, Absence) else found
        if announce.declined:
            return self._decide(Result(name, key, refusal=Absence("Declined", announce.declined)))
        header = self._job.files[key].check_announced(announce, self._job.limits)
        return self._decide(Result(name, key, refusal=header)) if isinstance(header, Absence) else header

    def admit(self, upload: Upload) -> None:
        """Reserve disk space for an upload. Raises OSError (ENOSPC) while there is too little; see `disk_space`."""
        job = self._job
        with job.changed:
            if upload.partial.unwritten():  # else its space is allocated already
                first_state = sum(tree.layout.size for tree in upload.task.masters.values())
                promised = Counter[str]()
                for (site, _), partial in job.uploads.items():
                    promised[site] += partial.unwritten()
                size = sum(upload.partial.sizes)
                try:  # an offered initial model becomes the first state
                    disk_space.claim(job.folder, job.recycled, promised, first_state or size)
                except OSError:
                    if upload.task.kind.once:
                        job.offer_waits(size)
                    raise
            job.conditions.has_room(upload.site)

    def release(self, upload: Upload) -> None:
        """Free the reservation and descriptors of an upload whose stream has ended. Its files stay, to resume from."""
        with self._job.changed:
            upload.partial.close()
            for place in [place for place, partial in self._job.uploads.items() if partial is upload.partial]:
                del self._job.uploads[place]

    def not_written(self, name: str, error: OSError) -> None:
        """Report that a site's data could not be written. A full disk is a condition while it lasts."""
        if disk_space.is_full(error):
            self._job.conditions.no_room(name, error, self._job.folder)
        else:
            log.error("cannot write the data of site %s: %s", name, error, extra={"site": name})

    def received(self, upload: Upload, size: int) -> None:
        """Count `size` more bytes of a result, including damaged ones."""
        with self._job.changed:
            task = self._job.machine.tasks.get(upload.awaited)
            if task is None or not task.waits_for(upload.site):
                raise TransportError(
                    "the task is over"
                )  # the site retries, and gets a receipt before more bytes travel
            if upload.awaited == upload.task.key:
                self._count(upload.site, upload.awaited, size, upload.partial.held, sum(upload.partial.sizes))

    def _count(self, name: str, key: TaskKey, size: int, done: int, total: int) -> None:
        """Count `size` more bytes of a result, of which `done` of `total` have arrived."""
        self._job.bytes_in += size
        site = self._job.machine.sites[name]
        site.bytes_up += size
        site.bytes_sent += size
        if not self._job.kinds[key.kind].aside:
            site.upload(self._job.now(), done, total)

    def accept(self, upload: Upload, digests: Sequence[str]) -> Receipt:
        """Validate a complete result. Reads all of it, so call this off the event loop.

        Raises TransportError if it must be sent again, OSError if it cannot be written.
        """
        result = stem(upload.task.key, upload.site)
        with self._job.changed:
            self._not_judged(result)
            self._job.judged.add(result)
        try:
            judged = upload.judge(digests)
            with self._job.changed:
                self.release(upload)
                if isinstance(judged, Absence):
                    upload.partial.discard()
                if upload.announce.HasField("rule"):
                    return self._send(upload.task.key, upload.announce, judged)
                if isinstance(judged, Absence):
                    return self._decide(Result(upload.site, upload.task.key, refusal=judged))
                entries = {name: journal_entry(part) for name, part in judged.items()}
                return self._take(upload.site, upload.task, upload.announce.upload, upload.header, judged, entries)
        finally:
            with self._job.changed:
                self._job.judged.discard(result)

    def _not_judged(self, result: str) -> None:
        if result in self._job.judged:
            raise TransportError("the previous upload of this result is still being validated; retry")

    def _send(self, key: TaskKey, announce: wire.Announce, parts: Mapping[str, Tree] | Absence) -> Receipt:
        """Send a complete task of a site to others."""
        place = key.site, f"task.{stem(key)}"
        if place in self._job.uploads:
            self._job.uploads.pop(place).close()  # else it would delete the files, which have the same name
        if isinstance(parts, Absence):
            return Receipt(False, parts.reason, parts.message)
        if key in self._job.machine.tasks:
            return Receipt(True)  # it came twice, within a message and as an upload
        folder = self._job.journals[key.round].folder
        files = {
            name: existing_file(tree) or write(folder / f"task.{stem(key)}.{name}", tree)
            for name, tree in parts.items()
        }
        if refusal := site_tasks.check_headers(self._job, key, files):
            return Receipt(False, refusal.reason, refusal.message)
        site_tasks.begin(self._job, key, announce, files)
        return Receipt(True)

    def forward(self, name: str, packet: wire.Packet) -> None:
        """Pass a packet of split learning on to its receiver, or drop it: it is neither stored nor confirmed."""
        job = self._job
        with job.changed:
            to = job.machine.sites.get(packet.site)
            if ROLL_CALL.name in job.kinds and to is not None and to.stream is not None:
                job.bytes_in += (size := len(packet.data))
                job.bytes_out += size
                event = wire.Downward(packet=packet)
                event.packet.site = name
                cast(Push, to.stream)(event)

    def forgo(self, name: str, key: TaskKey) -> None:
        """Cancel a task that this site has sent to others."""
        with self._job.changed, contextlib.suppress(OSError):
            task = self._job.machine.tasks.get(key)
            if task is not None and key.site == name and task.rule is not None and not task.closed:
                self._job.handle(Cancel(key))

    def _take(
        self,
        name: str,
        task: TaskFiles,
        upload: str,
        header: Header,
        parts: Mapping[str, Tree],
        entries: Mapping[str, Mapping[str, str]],
    ) -> Receipt:
        """Add a valid result to its task, unless this is over. entries: of its parts, for the journal."""
        if refusal := task.check_copy(entries):
            return self._decide(Result(name, task.key, refusal=refusal))
        site, state, told = self._job.machine.sites[name], self._job.machine.tasks.get(task.key), notice(header)
        if state is not None and state.waits_for(name):
            if header.description and (refusal := self._describe(header.description)):
                return self._decide(Result(name, task.key, refusal=refusal))
            if not (task.kind.aside or task.kind.keeps_metrics):
                site.metrics = header.metrics
            # Other results do not count its data.
            if task.kind.trains or task.kind.name == SUMMARIZE.name or task.kind.stands_for_round:
                site.examples = examples_of(task.kind, header)
            task.take(name, header, parts, entries, site.round_record(self._job.now()))
            site.bytes_down = site.bytes_up = 0
            if told:
                log.warning("%s: %s", name, told, extra={"site": name})
        facts = {"header": replace(header, description="").to_dict(), "parts": entries}
        receipt = self._decide(Result(name, task.key, upload, facts=facts))
        return replace(receipt, message=receipt.message or told)

    def _describe(self, packed: str) -> Absence | None:
        """Record a site's description of its module, or return why that is not the job's model. Raises OSError."""
        try:
            description = unpacked(packed)
        except ValueError as e:
            return Absence("Malformed", str(e))
        if why := description.mismatch(self._job.described.description):
            return Absence("OtherModel", why)
        self._job.described.complete(description)
        return None

    def _decide(self, result: Result) -> Receipt:
        """Hand a validated result to the machine and return its receipt."""
        receipt = self._job.handle(result)
        assert isinstance(receipt, Receipt)
        return receipt


def _within(announce: wire.Announce) -> dict[str, Tree] | Absence:
    """Return the parts that an announcement contains, or what is wrong with them."""
    trees: dict[str, Tree] = {}
    for part in announce.parts:
        if len(part.data) < 8 or whole_digest(part.data) != part.digest:
            return Absence("Malformed", f"{part.name}: {len(part.data)} bytes that do not match their digest")
        try:
            trees[part.name] = from_bytes(part.data)
        except CodecError as e:
            return Absence("Malformed", str(e))
    return trees
