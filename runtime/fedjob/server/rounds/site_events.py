"""Events from sites: they connect and disconnect, download tasks and upload results.

Called from the server's event loop, and from worker threads where much is read. Each call holds the job's lock
only briefly.
"""

from __future__ import annotations

import contextlib
import logging
from base64 import b64encode
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from ...api.limits import INLINE_BYTES
from ...api.result import Absence
from ...errors import CodecError, JobFailed, TransportError
from ...model.description import unpacked
from ...model.header import Header
from ...model.inputs import read_inputs
from ...model.receipt import Receipt
from ...model.task_kinds import SUMMARIZE
from ...telemetry.records import SiteRound
from ...tensors.tree import Tree, from_bytes
from ...transport.objects import disk_space, enclosed
from ...transport.objects.chunks import whole_digest
from ...transport.objects.partial import PartialUpload, journal_entry
from ...transport.objects.tensor_file import TensorFile, existing_file, write
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.declines import read_decline
from ...transport.wire.versions import UNSUPPORTED_VERSION
from ...workflows.decentralized.lockstep import ROLL_CALL
from .coordinator import Coordinator
from .events import Announce, Ask, Cancel, Connect, Disconnect, Farewell, Result
from .quorum import Wait
from .site_table import Push
from .task import TaskKey
from .task_files import PartEntries, TaskFiles, Upload, examples_of, header_facts, stem, task_key

_JOURNALLED_BYTES = 16 << 10  # as text, more would cost more time than a second file
log = logging.getLogger(__name__)


class SiteEvents:
    """Reports to the coordinator of a job what its sites do."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._job = coordinator
        self._dispatcher = coordinator.dispatcher
        self._sites = coordinator.dispatcher.sites
        self._tasks = coordinator.tasks
        self._uploads = coordinator.uploads

    @property
    def job(self) -> Coordinator:
        """The coordinator."""
        return self._job

    @property
    def clients(self) -> tuple[str, ...]:
        """All sites of the job."""
        return self._job.site_names

    @property
    def kinds(self) -> Sequence[str]:
        """Names of the kinds of tasks that the job has."""
        return sorted(self._job.kinds)

    @property
    def root(self) -> Path:
        """The folder that contains those of the rounds."""
        return self._job.folder

    @property
    def round(self) -> int:
        """Number of the current round."""
        return self._job.round

    def is_revoked(self, name: str) -> bool:
        """Return whether the hub has revoked a site."""
        return name in self._sites.revoked

    def connect(self, name: str, attempt: int, push: Push, introduction: bytes = b"") -> None:
        """Register the control stream of a site's process, and send it the open tasks.

        introduction: of its key; empty if it has no use for one.
        """
        with self._dispatcher.transaction():
            if introduction and attempt == self._job.attempt and not self.is_revoked(name):
                self._job.cards.connect(name, introduction, push, self._sites.seconds_until_lost())
        with contextlib.suppress(OSError):  # a full disk delays what the site is told
            self._dispatcher.handle(Connect(name, push, attempt))

    def reject_unsupported(self, name: str, attempt: int, why: str) -> None:
        """Fail the job, because a site's process is too old to take part and no restart can cure that.

        The server states the cause itself, because the site may withhold the text of its script's error.
        """
        if attempt != self._job.attempt:
            return
        if not self.is_revoked(name):
            self._job.fail(JobFailed(UNSUPPORTED_VERSION, f"{name}: {why}"))
        with contextlib.suppress(OSError):  # a full disk; the site's supervisor reports the departure too
            self.gone(name, UNSUPPORTED_VERSION, why)

    def disconnect(self, name: str, push: Push, *, renews: bool = False) -> None:
        """Handle the end of the control stream that was opened with `push`. renews: see `machine.Disconnect`."""
        with self._dispatcher.transaction(), contextlib.suppress(OSError):
            self._job.cards.disconnect(name, push)
            self._dispatcher.handle(Disconnect(name, push, renews))

    def farewell(self, name: str, push: Push, reason: str, message: str, final: bool) -> None:
        """Record why a site's script ends. final: from its supervisor, which will not restart it: the site departs.

        Raises OSError if that cannot be recorded.
        """
        self._dispatcher.handle(Farewell(name, Absence(reason, message), final, push))

    def gone(self, name: str, reason: str, message: str) -> None:
        """Record that a site has departed without a farewell, unless it is connected or the job has ended.

        Raises OSError if that cannot be recorded.
        """
        self._dispatcher.handle(Farewell(name, Absence(reason, message), True, None))

    def object(self, name: str, digest: str) -> TensorFile | None:
        """Return the object with this digest, if an open task of this site contains it, or a result for this site.

        Raises TransportError while no round is open, since a restarted server may not have reached it yet.
        """
        if digest in self._job.bases:
            return self._job.bases[digest]
        with self._dispatcher.transaction():
            if final := self._job.deliveries.object(name, digest):
                return final
            if file := self._tasks.find_download(name, digest):
                return file
            if self._tasks.is_task_pending():
                raise TransportError("no open round; retry")
        return None

    def sent(self, name: str, done: int, total: int, size: int, saved: int = 0) -> None:
        """Count `size` more bytes of a task sent to a site, which now has `done` of `total`. saved: by deltas.

        A size of 0 is the site's confirmation that its download has arrived.
        """
        if not size:
            self._sites.confirm_download(name)
            return
        if any(base and base.size == total for base in self._job.bases.values()):  # aggregators report no digest
            self._sites.count_base(name, done, total)
            return
        self._sites.count_download(name, size, done, total)
        self._sites.count_saved(name, saved)
        self._sites.time_download(name, size + saved)

    def begin(self, name: str, announce: wire.Announce) -> Upload | Receipt:
        """Handle the announcement of a result: return its upload, or a receipt before any byte travels.

        Raises TransportError if the site must announce it again later.
        """
        job = self._job
        with self._dispatcher.transaction():
            header = self._expected(name, announce)
            if isinstance(header, Receipt):
                return header
            key = task_key(announce.key)
            if announce.HasField("rule"):
                awaited = key.parent
                task = TaskFiles(key, job.kinds[key.kind], {}, {}, job.attempt)
                place = f"task.{stem(key)}"
            else:
                awaited = key
                task = self._tasks.files(key)
                place = stem(key, name)
            largest = self._tasks.files(awaited).header_bytes
            folder = self._dispatcher.folders.folder(key.round)
            parts = [(part.name, part.size) for part in announce.parts]
            create = partial(PartialUpload, folder, place, announce.upload, parts, job.recycled, largest)
            return Upload(name, task, awaited, announce, header, self._uploads.open(name, place, create))

    def deliver(self, name: str, announce: wire.Announce) -> Receipt:
        """Handle a small result, which the announcement contains. Raises TransportError or OSError as `accept` does."""
        size = sum(len(part.data) for part in announce.parts)
        if size > INLINE_BYTES.value:
            raise TransportError(f"{size} bytes in a message; expected at most {INLINE_BYTES.value}")
        with self._dispatcher.transaction():
            header = self._expected(name, announce)
            if isinstance(header, Receipt):
                return header
            key, parts = task_key(announce.key), _within(announce)
            if announce.HasField("rule"):
                return self._send(key, announce, parts)
            self._count(name, key, size, size, size)
            refusal = parts if isinstance(parts, Absence) else self._tasks.files(key).check_result(header, parts, {})
            if refusal is not None or isinstance(parts, Absence):
                return self._decide(Result(name, key, refusal=refusal))
            entries = {part.name: self._entry(key, part) for part in announce.parts}
            return self._take(name, self._tasks.files(key), announce.upload, header, parts, entries)

    def deliver_sum(self, name: str, announce: wire.Announce, pieces: Sequence[bytes]) -> Receipt:
        """Handle a larger answer to a request, which stays on disk. pieces: of all its parts.

        Raises TransportError or OSError as `accept` does.
        """
        key, size = task_key(announce.key), sum(map(len, pieces))
        of_parts = enclosed.divide(pieces, [(part.size, part.digest) for part in announce.parts])
        with self._dispatcher.transaction():
            task = self._tasks.find_files(key)
            if task is None or not task.is_request or announce.HasField("rule") or size > self._dispatcher.largest_sum:
                raise TransportError(f"{size} bytes of {key.kind} on the control stream; expected an upload")
            header = self._expected(name, announce)
            if isinstance(header, Receipt):
                return header
            entries = {
                part.name: self._enclose(key, own, part.digest)
                for part, own in zip(announce.parts, of_parts, strict=True)
            }
            self._count(name, key, size, size, size)
            file = self._dispatcher.folders.journal(key.round).enclosed()
            try:
                parts = {part: file.tree(entry["offset"], entry["size"]) for part, entry in entries.items()}
            except CodecError as e:
                return self._decide(Result(name, key, refusal=Absence("Malformed", str(e))))
            if refusal := task.check_result(header, parts, {}):
                return self._decide(Result(name, key, refusal=refusal))
            return self._take(name, task, announce.upload, header, parts, entries)

    def _entry(self, key: TaskKey, part: wire.Part) -> dict[str, Any]:
        """Return the journal's record of a small part. It holds the data of a tiny one, or of one for another site."""
        data = part.data
        if key.sender or len(data) <= _JOURNALLED_BYTES:
            return {"data": b64encode(data).decode(), "digest": part.digest}
        return self._enclose(key, [data], part.digest)

    def _enclose(self, key: TaskKey, pieces: Sequence[bytes], digest: str) -> dict[str, Any]:
        """Store a part beside the journal, and return the record of it. Raises OSError."""
        has_updates = any(kind.update for kind in self._job.kinds.values())  # the recycled files are for these
        recycled = None if has_updates else self._job.recycled
        return {**self._dispatcher.folders.journal(key.round).enclose(pieces, recycled), "digest": digest}

    def _expected(self, name: str, announce: wire.Announce) -> Header | Receipt:
        """Return the header of a result or task that is needed, or the receipt of one that is not."""
        key, sends = task_key(announce.key), announce.HasField("rule")
        if sends and key.site != name:
            return Receipt(
                False, "Malformed", "a site sends tasks in its own name, while it works on one of the server's"
            )
        event = Ask(name, key, announce.attempt) if sends else Announce(name, key, announce.upload, announce.attempt)
        decision = self._dispatcher.handle(event)
        if isinstance(decision, Wait):
            raise TransportError(f"{key.text} is not open yet after a restart; retry")
        if decision is not None:
            return decision
        self._uploads.check_not_validating(stem(key, name))
        if sends:
            found = self._job.site_tasks.admit(key, announce)
            return Receipt(False, found.reason, found.message) if isinstance(found, Absence) else found
        if announce.declined:
            return self._decide(Result(name, key, refusal=read_decline(announce)))
        self._sites.time_announcement(name, self._job.kinds[key.kind])
        header = self._tasks.files(key).check_announced(announce, self._job.limits)
        return self._decide(Result(name, key, refusal=header)) if isinstance(header, Absence) else header

    def admit(self, upload: Upload) -> None:
        """Reserve disk space for an upload. Raises OSError (ENOSPC) while there is too little; see `disk_space`."""
        job = self._job
        with self._dispatcher.transaction():
            if upload.partial.unwritten():  # else its space is allocated already
                first_state = sum(tree.layout.size for tree in upload.task.masters.values())
                promised = self._uploads.unwritten_bytes()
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
        self._uploads.release(upload.partial)

    def not_written(self, name: str, error: OSError) -> None:
        """Report that a site's data could not be written. A full disk is a condition while it lasts."""
        if disk_space.is_full(error):
            self._job.conditions.no_room(name, error, self._job.folder)
        else:
            log.error("cannot write the data of site %s: %s", name, error, extra={"site": name})

    def received(self, upload: Upload, size: int, saved: int = 0) -> None:
        """Count `size` more bytes of a result, including damaged ones. saved: by deltas."""
        with self._dispatcher.transaction():
            if not self._tasks.waits_for(upload.awaited, upload.site):
                # The site retries, and gets a receipt before more bytes travel.
                raise TransportError("the task is over")
            if upload.awaited == upload.task.key:
                self._count(upload.site, upload.awaited, size, upload.partial.held, sum(upload.partial.sizes))
                self._sites.count_saved(upload.site, saved)

    def _count(self, name: str, key: TaskKey, size: int, done: int, total: int) -> None:
        """Count `size` more bytes of a result, of which `done` of `total` have arrived."""
        self._sites.count_upload(name, size, done, total, aside=self._job.kinds[key.kind].aside)

    def accept(self, upload: Upload, digests: Sequence[str]) -> Receipt:
        """Validate a complete result. Reads all of it, so call this off the event loop.

        Raises TransportError if it must be sent again, OSError if it cannot be written.
        """
        with self._uploads.validating(stem(upload.task.key, upload.site)):
            judged = upload.judge(digests)
            with self._dispatcher.transaction():
                self.release(upload)
                if isinstance(judged, Absence):
                    upload.partial.discard()
                if upload.announce.HasField("rule"):
                    return self._send(upload.task.key, upload.announce, judged)
                if isinstance(judged, Absence):
                    return self._decide(Result(upload.site, upload.task.key, refusal=judged))
                entries = {name: journal_entry(part) for name, part in judged.items()}
                return self._take(upload.site, upload.task, upload.announce.upload, upload.header, judged, entries)

    def _send(self, key: TaskKey, announce: wire.Announce, parts: Mapping[str, Tree] | Absence) -> Receipt:
        """Send a complete task of a site to others."""
        self._uploads.close(key.site, f"task.{stem(key)}")  # else it would delete the files, which have the same name
        if isinstance(parts, Absence):
            return Receipt(False, parts.reason, parts.message)
        if self._tasks.find_state(key) is not None:
            return Receipt(True)  # it came twice, within a message and as an upload
        folder = self._dispatcher.folders.folder(key.round)
        files = {
            name: existing_file(tree) or write(folder / f"task.{stem(key)}.{name}", tree)
            for name, tree in parts.items()
        }
        if refusal := self._job.site_tasks.check_headers(key, files):
            return Receipt(False, refusal.reason, refusal.message)
        self._job.site_tasks.send(key, announce, files)
        return Receipt(True)

    def forward(self, name: str, packet: wire.Packet) -> None:
        """Pass a packet of split learning on to its receiver, or drop it: it is neither stored nor confirmed."""
        with self._dispatcher.transaction():
            push = self._sites.find_stream(packet.site)
            if ROLL_CALL.name in self._job.kinds and push is not None:
                self._sites.count_forwarded(len(packet.data))
                event = wire.Downward(packet=packet)
                event.packet.site = name
                push(event)

    def forgo(self, name: str, key: TaskKey) -> None:
        """Cancel a task that this site has sent to others."""
        with self._dispatcher.transaction(), contextlib.suppress(OSError):
            task = self._tasks.find_state(key)
            if task is not None and key.site == name and task.rule is not None and not task.closed:
                self._dispatcher.handle(Cancel(key))

    def _take(
        self,
        name: str,
        task: TaskFiles,
        upload: str,
        header: Header,
        parts: Mapping[str, Tree],
        entries: PartEntries,
    ) -> Receipt:
        """Add a valid result to its task, unless this is over. entries: of its parts, for the journal."""
        if refusal := task.check_copy(entries):
            return self._decide(Result(name, task.key, refusal=refusal))
        if self._tasks.waits_for(task.key, name):
            if header.description and (refusal := self._describe(name, header.description)):
                return self._decide(Result(name, task.key, refusal=refusal))
            self._job.compare_inputs(name, read_inputs(header.inputs))
            self._job.check_scored_model(name, header)
            task.take(name, header, parts, entries, self._note_result(name, task, header))
            self._sites.reset_task_bytes(name)
        facts = {**header_facts(header), "parts": entries}
        return self._decide(Result(name, task.key, upload, facts=facts))

    def _note_result(self, name: str, task: TaskFiles, header: Header) -> SiteRound:
        """Show a result's metrics and examples in the status, as far as its kind has any; return the site's record."""
        kind = task.kind
        has_metrics = not (kind.aside or kind.keeps_metrics)
        # Other results do not count the site's data.
        has_examples = kind.trains or kind.name == SUMMARIZE.name or kind.stands_for_round
        metrics = header.metrics if has_metrics else None
        examples = examples_of(kind, header) if has_examples else None
        record = self._sites.note_result(name, metrics, examples)
        task_bytes = sum(file.size for file in {**task.parts, **task.packed}.values())
        return replace(record, activities=self._sites.finish_lap(name, kind, task_bytes))

    def _describe(self, name: str, packed: str) -> Absence | None:
        """Record a site's description of its module, or return why that is not the job's model. Raises OSError."""
        try:
            description = unpacked(packed)
        except ValueError as e:
            return Absence("Malformed", str(e))
        if why := description.mismatch(self._job.described.description):
            return Absence("OtherModel", why)
        if name in self._sites.training:
            self._job.described.complete(description)
        return None

    def _decide(self, result: Result) -> Receipt:
        """Hand a validated result to the machine and return its receipt."""
        receipt = self._dispatcher.handle(result)
        assert isinstance(receipt, Receipt)
        return receipt


def _within(announce: wire.Announce) -> dict[str, Tree] | Absence:
    """Return the parts that an announcement contains, or what is wrong with them."""
    trees: dict[str, Tree] = {}
    for part in announce.parts:
        data = part.data  # each access copies it
        if len(data) < 8 or whole_digest(data) != part.digest:
            return Absence("Malformed", f"{part.name}: {len(data)} bytes that do not match their digest")
        try:
            trees[part.name] = from_bytes(data)
        except CodecError as e:
            return Absence("Malformed", str(e))
    return trees
