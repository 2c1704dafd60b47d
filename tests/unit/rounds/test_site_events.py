"""What sites do, as the calls that the server's service makes for them; with broken and hostile sites."""

from __future__ import annotations

import errno
import json
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob.api.limits import SENT_HEADER_BYTES
from fedjob.api.result import Absence
from fedjob.errors import TransportError
from fedjob.model.header import Header
from fedjob.model.receipt import Receipt
from fedjob.server.rounds.clock import Clock
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.monitor import Interrupted
from fedjob.server.rounds.quorum import Rule
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.server.rounds.site_tasks import read_saved_tasks
from fedjob.server.rounds.task import TaskKey
from fedjob.server.rounds.task_files import Upload, task_key
from fedjob.tensors.safetensors import flatten
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, digest, whole_digest
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.workflows import fedavg
from fedjob.workflows.peers import Message, Train
from harness import toy

MODEL = {"w": np.zeros(3, np.float32)}


class Job:
    """A round in which sites a and b have a task. told: what each of them has got."""

    def __init__(
        self, folder: Path, kind: str, kinds: Any, now: Callable[[], float] = time.monotonic, model: Any = MODEL
    ) -> None:
        limits, clock = Limits(*[60.0] * 5, max_bytes=64 << 20), Clock()
        clock.now = now  # type: ignore[method-assign]
        self.coordinator = Coordinator("ab", frozenset(), limits, folder, kinds=kinds, clock=clock)
        self.sites = SiteEvents(self.coordinator)
        self.told: dict[str, list[wire.Downward]] = {"a": [], "b": []}
        self.error: BaseException | None = None
        self.streams = {site: heard.append for site, heard in self.told.items()}
        for site, stream in self.streams.items():
            self.sites.connect(site, 1, stream)
        params = write_values(folder / "model", model)
        task = Train(round=0, params=params) if kind == "Train" else Message(kind, 0, {"params": params})
        answers = self.coordinator.ask_all(["a", "b"], task)
        self._thread = threading.Thread(target=self._wait, args=(answers,))
        self._thread.start()

    def _wait(self, answers: Any) -> None:
        try:
            answers.all()
        except BaseException as e:  # noqa: BLE001 - for the test
            self.error = e

    def stop(self) -> None:
        """End the workflow's thread, which no event may have ended before."""
        self.coordinator.interrupt()
        self._thread.join(30)
        assert isinstance(self.error, Interrupted), self.error


@pytest.fixture
def job(tmp_path: Path) -> Iterator[Job]:
    found = Job(tmp_path, "Mix", toy.TASK_KINDS)
    yield found
    found.stop()


def note(number: int = 0, parts: Mapping[str, Any] = {}, size: int = 0, **changed: Any) -> wire.Announce:
    """Return a note of site a to b. size: of a part that does not come with it."""
    listed = []
    for name, tree in parts.items():
        data = bytes(flatten(tree).read(0, 1 << 20))
        listed.append(wire.Part(name=name, size=len(data), digest=whole_digest(data), data=data))
    if size:
        listed.append(wire.Part(name="number", size=size))
    key = wire.Key(kind="Share", ask=number, sender=wire.Sender(site="a", kind="Mix"))
    fields: dict[str, Any] = {
        "key": key, "attempt": 1, "upload": f"{number:032x}", "parts": listed, "header": Header().to_json(),
        "rule": wire.Rule(sites=["b"], note=True),
    }  # fmt: skip
    return wire.Announce(**{**fields, **changed})


def test_in_federated_averaging_no_site_sends_anything_to_another(tmp_path: Path) -> None:
    """Else a site could ask for the update of another, and for its initial model."""
    job = Job(tmp_path, "Train", fedavg.TASK_KINDS)
    for kind in ("Train", "Evaluate", "Offer"):
        key = wire.Key(kind=kind, sender=wire.Sender(site="a", kind="Train"))
        receipt = job.sites.deliver("a", note(key=key, rule=wire.Rule(sites=["b"], quorum=1)))
        assert receipt.reason == "NotAllowed"
    assert [event.task.key.sender.site for event in job.told["b"]] == [""]
    job.stop()


def test_no_site_sends_in_the_name_of_another(job: Job) -> None:
    assert job.sites.deliver("b", note()).reason == "Malformed"
    assert len(job.told["b"]) == 1


def test_a_note_that_comes_twice_at_the_same_time_is_sent_once(job: Job) -> None:
    """As an upload and within a message: the upload must not delete the files of the other."""
    upload = job.sites.begin("a", note(size=10))
    assert not isinstance(upload, Receipt)
    assert job.sites.deliver("a", note(parts={"number": MODEL}))
    with pytest.raises(TransportError):
        upload.partial.resume()
    assert [event.task.key.kind for event in job.told["b"]] == ["Mix", "Share"]
    job.sites.connect("b", 1, job.told["b"].append)
    assert job.told["b"][-1].task.parts[0].data


def test_what_a_site_sends_in_a_round_is_bounded(job: Job) -> None:
    """Also what it only announces, or begins to upload."""
    for number in range(4):
        begun = job.sites.begin("a", note(number, size=16 << 20))
        assert not isinstance(begun, Receipt)
        job.sites.release(begun)
    receipt = job.sites.begin("a", note(4, size=16 << 20))
    assert isinstance(receipt, Receipt)
    assert receipt.message.startswith("a sends 83886080 bytes to other sites in this round")


@pytest.mark.integration
def test_the_headers_that_a_site_makes_the_server_hold_are_bounded(job: Job) -> None:
    many = flatten({str(i): np.zeros(0, np.float32) for i in range(8_000)})
    data = bytes(many.read(0, many.layout.size))
    receipts: list[Receipt] = []
    while all(receipts) and len(receipts) < 50:
        upload = job.sites.begin("a", note(len(receipts), size=len(data)))
        assert not isinstance(upload, Receipt)
        upload.partial.resume()
        for at in range(0, len(data), CHUNK_BYTES):
            piece = data[at : at + CHUNK_BYTES]
            upload.partial.write(Chunk(0, at, digest(piece), piece))
        receipts.append(job.sites.accept(upload, [upload.partial.tables[0].object_digest()]))
    assert len(receipts) - 1 == SENT_HEADER_BYTES.value // len(data)
    assert (receipts[-1].reason, receipts[-1].message[:11]) == ("TooLarge", "the headers")


def test_a_damaged_note_is_refused(job: Job) -> None:
    sent = note(parts={"number": MODEL})
    sent.parts[0].digest = "0" * 64
    assert job.sites.deliver("a", sent).reason == "Malformed"


def test_a_task_can_be_given_up_once(job: Job) -> None:
    """Each entry of the journal stays in memory and on disk until the round is over."""
    key = wire.Key(kind="Train", sender=wire.Sender(site="a", kind="Mix"))
    sent = note(key=key, parts={"params": MODEL}, rule=wire.Rule(sites=["b"], quorum=1))
    assert job.sites.deliver("a", sent)
    assert job.sites.deliver("a", note(1))
    before = len(job.coordinator.dispatcher.folders.journal(0).records)
    for _ in range(3):
        job.sites.forgo("a", task_key(key))
        job.sites.forgo("a", task_key(note(1).key))
        job.sites.forgo("b", task_key(key))
    assert len(job.coordinator.dispatcher.folders.journal(0).records) == before + 1


def test_metadata_that_would_grow_on_its_way_is_refused(job: Job) -> None:
    """The sender of the task could not read the result."""
    header = json.dumps({**json.loads(Header().to_json()), "meta": {"x": "\x01" * 90_000}}, ensure_ascii=False)
    assert job.sites.deliver("a", note(header=header)).reason == "Malformed"


def test_a_task_closes_while_its_sender_has_time_left(tmp_path: Path) -> None:
    """After a third of the time of its own task, it has 0.9 of the rest."""
    now = [0.0]
    job = Job(tmp_path, "Mix", toy.TASK_KINDS, lambda: now[0])
    now[0] = 20.0
    key = wire.Key(kind="Train", sender=wire.Sender(site="a", kind="Mix"))
    assert job.sites.deliver("a", note(key=key, parts={"params": MODEL}, rule=wire.Rule(sites=["b"], quorum=1)))
    assert job.coordinator.tasks.state(task_key(key)).rule == Rule(1, 0.9 * 40.0, "Deadline")
    job.stop()


def test_a_restarted_server_sends_again_what_is_intact(job: Job, caplog: pytest.LogCaptureFixture) -> None:
    for number in (0, 1):
        assert job.sites.deliver("a", note(number, parts={"number": {"n": np.full(2, number)}}))
    book, parent = job.coordinator.dispatcher.folders.journal(0), TaskKey("Mix", 0)
    keys = [task_key(note(number).key) for number in (0, 1)]
    assert [key for key, _, _ in read_saved_tasks(book, parent)] == keys
    path = job.coordinator.tasks.files(keys[1]).parts["number"].path
    path.write_bytes(path.read_bytes()[:-1] + b"x")
    assert [(key, list(parts)) for key, _, parts in read_saved_tasks(book, parent)] == [(keys[0], ["number"])]
    assert caplog.messages[0].startswith(f"lost a task of site a: {path}: altered")
    assert not list(read_saved_tasks(book, TaskKey("Mix", 0, 1)))


@pytest.mark.parametrize(
    ("changed", "reason"),
    [
        ({"rule": wire.Rule(sites=["b", "z"], note=True)}, "Malformed"),
        ({"rule": wire.Rule(sites=["b"])}, "NotAllowed"),
        ({"header": "{"}, "Malformed"),
        ({"attempt": 7}, "StaleAttempt"),
    ],
)
def test_what_is_refused_before_it_travels(changed: dict[str, Any], reason: str, job: Job) -> None:
    receipt = job.sites.begin("a", note(**changed))
    assert isinstance(receipt, Receipt)
    assert receipt.reason == reason


def test_no_part_comes_twice(job: Job) -> None:
    sent = note(size=1)
    sent.parts.append(sent.parts[0])
    receipt = job.sites.begin("a", sent)
    assert receipt == Receipt(False, "Malformed", "2 parts; expected for Share: ['number'], each once")


# ------------------------------------------------------------------------------------------------------ large results


LARGE = {"w": np.zeros(300_000, np.float32)}  # two chunks


@pytest.fixture
def training(tmp_path: Path) -> Iterator[Job]:
    """A round of federated averaging."""
    found = Job(tmp_path, "Train", fedavg.TASK_KINDS, model=LARGE)
    yield found
    found.stop()


def result(job: Job, value: float = 1.0) -> tuple[wire.Announce, bytes]:
    """Return the announcement of an update, and its bytes."""
    encoder = flatten({"w": np.full(300_000, value, np.float32)})
    parts, key = [wire.Part(name="params", size=encoder.layout.size)], wire.Key(kind="Train")
    announce = wire.Announce(key=key, attempt=1, upload="1" * 32, parts=parts, header=Header(5, {"loss": 2}).to_json())
    return announce, bytes(encoder.read(0, encoder.layout.size))


def uploaded(job: Job, announce: wire.Announce, data: bytes) -> Upload:
    """Upload a result, up to its seal."""
    upload = job.sites.begin("a", announce)
    assert not isinstance(upload, Receipt)
    upload.partial.resume()
    job.sites.admit(upload)
    for at in range(0, len(data), CHUNK_BYTES):
        piece = data[at : at + CHUNK_BYTES]
        upload.partial.write(Chunk(0, at, digest(piece), piece))
        job.sites.received(upload, len(piece))
    return upload


def sealed(job: Job, upload: Upload) -> Receipt:
    return job.sites.accept(upload, [table.object_digest() for table in upload.partial.tables])


def test_an_upload_is_counted_validated_and_accepted_once(training: Job) -> None:
    announce, data = result(training)
    training.sites.sent("a", 10, 30, 10)
    site, _ = training.coordinator.sites()
    assert (site.state, site.done_bytes, site.total_bytes) == ("Downloading", 10, 30)
    training.sites.sent("a", 30, 30, 20)
    upload = uploaded(training, announce, data)
    site, _ = training.coordinator.sites()
    assert (site.state, site.done_bytes, site.total_bytes) == ("Uploading", len(data), len(data))
    assert sealed(training, upload) == Receipt(True)
    assert (training.coordinator.bytes_out, training.coordinator.bytes_in) == (30, len(data))
    site, _ = training.coordinator.sites()
    assert (site.bytes_down, site.bytes_up, site.examples, site.metrics) == (0, 0, 5.0, {"loss": 2})
    records = training.coordinator.tasks.files(TaskKey("Train", 0)).records
    assert (records["a"].bytes_down, records["a"].bytes_up) == (30, len(data))
    assert training.sites.begin("a", announce) == Receipt(True)  # the receipt was lost
    announce.upload = "2" * 32
    again = training.sites.begin("a", announce)
    assert isinstance(again, Receipt)
    assert again.reason == "AlreadyAnswered"


def test_a_refused_upload_leaves_no_file(training: Job, tmp_path: Path) -> None:
    receipt = sealed(training, uploaded(training, *result(training, np.nan)))
    assert (receipt.accepted, receipt.reason) == (False, "NotFinite")
    assert not list(tmp_path.glob("round-*/Train.0.a*"))


def test_a_result_is_validated_once_at_a_time(training: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    """The site may have reconnected while the server reads a large file."""
    announce, data = result(training)
    upload = uploaded(training, announce, data)
    judge, said = Upload.judge, list[str]()

    def judged(self: Upload, digests: Sequence[str]) -> Any:
        with pytest.raises(TransportError) as caught:
            training.sites.begin("a", announce)
        said.append(str(caught.value))
        return judge(self, digests)

    monkeypatch.setattr(Upload, "judge", judged)
    assert sealed(training, upload)
    assert said == ["the previous upload of this result is still being validated; retry"]
    training.coordinator.uploads.check_not_validating("Train.0.a")


def test_an_upload_waits_for_disk_space(training: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    """For all open uploads, and for the next state."""
    announce, data = result(training)
    asked: list[tuple[Mapping[str, int], int]] = []

    def claim(_: Path, __: Path, promised: Mapping[str, int], reserve: int) -> None:
        asked.append((dict(promised), reserve))
        if len(asked) == 1:
            raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr("fedjob.transport.objects.disk_space.claim", claim)
    upload = training.sites.begin("a", announce)
    assert not isinstance(upload, Receipt)
    upload.partial.resume()
    with pytest.raises(OSError, match="full") as caught:
        training.sites.admit(upload)
    training.sites.not_written("a", caught.value)
    (condition,) = training.coordinator.conditions.now()
    assert "a" in condition.message
    training.sites.admit(upload)
    assert not training.coordinator.conditions.now()
    assert asked == [({"a": len(data)}, len(data))] * 2


def test_the_hub_says_why_a_site_is_gone(training: Job) -> None:
    training.sites.disconnect("b", training.streams["b"])
    training.sites.gone("b", "Evicted", "the node is full")
    assert training.coordinator.sites()[1].left == Absence("Evicted", "the node is full")
