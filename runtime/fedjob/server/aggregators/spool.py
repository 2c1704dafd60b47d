"""An aggregator's files: the objects of the server's tasks, and the results of its sites, until the next round."""

from __future__ import annotations

import logging
import shutil
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from ...api.limits import ANSWER_TEXT, SENTENCE
from ...api.result import Absence
from ...base.files import recycle
from ...base.text.sanitize import one_line
from ...errors import TransportError
from ...model.header import Header, read_header
from ...model.receipt import Receipt
from ...model.task_kinds import TaskKind
from ...transport.objects import chunks, disk_space
from ...transport.objects.partial import PartialUpload
from ...transport.objects.tensor_file import TensorFile, open_tensor_file
from ...transport.wire import wire_pb2 as wire
from ..rounds.task_files import TaskFiles, Upload, stem, task_key
from .uplink import Uplink

log = logging.getLogger(__name__)


class Spool:
    """Implements `transfers.Files` by asking the server. Calls that ask it wait, and raise TransportError."""

    def __init__(self, folder: Path, sites: Sequence[str], kinds: Mapping[str, TaskKind], uplink: Uplink) -> None:
        self.clients, self.kinds = sites, sorted(kinds)
        self.recycled = folder / disk_space.RECYCLED_FOLDER
        self.root, self._kinds, self._uplink = folder, kinds, uplink
        self._round = -1
        self._objects: dict[str, TensorFile] = {}  # of that round, by digest
        self._lock = threading.Lock()  # of the round, its objects and its uploads
        self._uploads: dict[str, PartialUpload] = {}  # the newest of each site
        self._turns = {site: threading.Lock() for site in sites}

    def folder(self, number: int) -> Path:
        """Return the folder of a round."""
        return self.root / f"round-{number:06d}"

    # ------------------------------------------------------------------------------------------------------ tasks

    def provide(self, name: str, digest: str) -> bool:
        """Return whether a site may download an object. If so, `object` has it."""
        answer = self._uplink.link().ask(wire.Item(site=name, download=digest))
        return bool([self.download(answer.round, part) for part in answer.parts])

    def object(self, _: str, digest: str) -> TensorFile | None:
        """Return an object that `provide` has allowed, unless its round is over."""
        return self._objects.get(digest)

    def download(self, number: int, part: wire.Part) -> TensorFile:
        """Return an object of the server, downloaded once in a round."""
        with self._lock:
            if number > self._round:
                self._begin_round(number)
            if part.digest not in self._objects:
                sizes = [("object", part.size)]
                with closing(PartialUpload(self.folder(number), part.digest, "0", sizes, self.recycled)) as file:
                    file.resume()
                    for wanted in file.missing():
                        for piece in self._uplink.link().channel.fetch_range(part.digest, wanted):
                            file.write(piece)
                    self._objects[part.digest] = file.complete([part.digest])["object"]
            return self._objects[part.digest]

    def _begin_round(self, number: int) -> None:
        """Dispose of earlier rounds: the server begins a round once the state before it is on disk."""
        for upload in self._uploads.values():
            upload.close()  # else a late site could write to a file that is recycled for another
        for folder in self.root.glob("round-*"):
            if folder < self.folder(number):
                recycle(folder.iterdir(), self.recycled)
                shutil.rmtree(folder, ignore_errors=True)
        self._round, self._objects = number, {}

    def sent(self, name: str, done: int, total: int, size: int, saved: int = 0) -> None:
        """See `SiteEvents.sent`."""
        self._uplink.link().send(wire.Item(site=name, sent=wire.Moved(size=size, done=done, total=total, saved=saved)))

    # ---------------------------------------------------------------------------------------------------- results

    def begin(self, name: str, announce: wire.Announce) -> Upload | Receipt:
        """See `SiteEvents.begin`."""
        bare = _bare(announce)
        with self._turn(name):
            answer = self._uplink.link().ask(wire.Item(site=name, announced=bare))
            if answer.HasField("verdict"):
                return _receipt(answer.verdict)
            key, header = task_key(bare.key), read_header(bare.header)
            assert isinstance(header, Header)  # the server has checked the announcement
            parts = {part.name: self.download(key.round, part) for part in answer.parts}
            task = TaskFiles(key, self._kinds[key.kind], parts, parts, bare.attempt)
            self.cancel(name)
            sizes = [(part.name, part.size) for part in bare.parts]
            partial = PartialUpload(
                self.folder(key.round), stem(key, name), bare.upload, sizes, self.recycled, task.header_bytes
            )
            with self._lock:
                self._uploads[name] = partial
            return Upload(name, task, key, bare, header, partial)

    def deliver(self, name: str, announce: wire.Announce) -> Receipt:
        """Store a small result, which the announcement contains, like any other."""
        upload = self.begin(name, announce)
        if isinstance(upload, Receipt):
            return upload
        with closing(upload.partial):
            upload.partial.resume()
            for at, part in enumerate(announce.parts):
                upload.partial.write(chunks.Chunk(at, 0, chunks.digest(part.data), part.data))
            self.received(upload, upload.partial.held)
            return self.accept(upload, [part.digest for part in announce.parts])

    def admit(self, upload: Upload) -> None:
        """See `SiteEvents.admit`. The reserve is for a sum in float64."""
        if upload.partial.unwritten():
            promised = {site: partial.unwritten() for site, partial in list(self._uploads.items())}
            numbers = sum(spec.count for part in upload.task.parts.values() for spec in part.layout.specs)
            disk_space.claim(self.root, self.recycled, promised, 8 * numbers)

    def received(self, upload: Upload, size: int, saved: int = 0) -> None:
        """See `SiteEvents.received`."""
        moved = wire.Moved(size=size, done=upload.partial.held, total=sum(upload.partial.sizes), saved=saved)
        self._uplink.link().send(wire.Item(site=upload.site, received=moved))

    def accept(self, upload: Upload, digests: Sequence[str]) -> Receipt:
        """Validate a complete result, and return the server's decision on it."""
        with self._turn(upload.site):
            judged, stored = upload.judge(digests), wire.Stored(announce=upload.announce)
            if isinstance(judged, Absence):
                upload.partial.discard()
                stored.refusal.reason, stored.refusal.message = judged.reason, one_line(judged.message, SENTENCE.value)
            else:
                for part in stored.announce.parts:
                    part.digest = judged[part.name].digest
                    # A valid part has the shapes of the one that was sent, whether it is packed or not.
                    stored.shapes.append(_shapes(upload.task.parts.get(part.name, judged[part.name])))
            return _receipt(self._uplink.link().ask(wire.Item(site=upload.site, stored=stored)).verdict)

    def release(self, upload: Upload) -> None:
        """See `SiteEvents.release`."""
        upload.partial.close()

    def cancel(self, name: str) -> None:
        """End the upload of a site, if it has one."""
        if name in self._uploads:
            self._uploads[name].close()

    def not_written(self, name: str, error: OSError) -> None:
        """See `SiteEvents.not_written`."""
        log.error("cannot write the data of site %s: %s", name, error, extra={"site": name})

    def result(self, order: wire.Order, term: wire.Term) -> TensorFile:
        """Return a part of a result. Raises StateError unless it has the digest that the server has accepted."""
        name = f"{stem(task_key(order.key), term.site)}.{term.upload}.{order.part}"
        return open_tensor_file(self.folder(order.key.round) / name, term.digest)

    @contextmanager
    def _turn(self, name: str) -> Iterator[None]:
        """Keep a site from replacing a result while the server accepts it."""
        if not self._turns[name].acquire(blocking=False):
            raise TransportError("the previous upload of this site is still being validated; retry")
        try:
            yield
        finally:
            self._turns[name].release()


def _bare(announce: wire.Announce) -> wire.Announce:
    """Return what the server needs of an announcement, in bounded size. A header that is cut is still too long."""
    key, header = announce.key, announce.header.encode()[: ANSWER_TEXT.value + 8]  # the cut may split a character
    return wire.Announce(
        key=wire.Key(kind=key.kind, round=key.round, ask=key.ask),
        attempt=announce.attempt,
        upload=announce.upload,
        parts=[wire.Part(name=part.name, size=part.size) for part in announce.parts],
        header=header.decode(errors="ignore"),
        declined=announce.declined,
        skipped=announce.skipped,
        cause=announce.cause if announce.HasField("cause") else None,
    )


def _shapes(file: TensorFile) -> str:
    return chunks.digest(repr(sorted((s.name, s.dtype, s.shape) for s in file.layout.specs)).encode()).hex()


def _receipt(verdict: wire.Verdict) -> Receipt:
    return Receipt(verdict.accepted, verdict.reason, verdict.message)
