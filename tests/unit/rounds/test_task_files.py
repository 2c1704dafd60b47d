"""The tensors of a task: what is sent, what is refused, and how results look to a workflow."""

from __future__ import annotations

import logging
from base64 import b64encode
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob.api.result import Absence
from fedjob.errors import JobFailed
from fedjob.model import ParamsType
from fedjob.model.header import Header
from fedjob.model.task_kinds import EVALUATE, OFFER, TRAIN, TaskKind
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.task import TaskKey
from fedjob.server.rounds.task_files import TaskFiles, Upload, sent_parts
from fedjob.server.state.journal import Journal
from fedjob.telemetry.records import SiteRound
from fedjob.tensors import precision
from fedjob.tensors.safetensors import flatten
from fedjob.tensors.tree import in_memory
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, digest
from fedjob.transport.objects.partial import PartialUpload
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.workflows.peers import Message, Train

LIMITS = Limits(*[60.0] * 5)


def files(folder: Path, model: Any, kind: TaskKind = TRAIN) -> TaskFiles:
    """Return the files of a task with this model, as it is sent with half precision."""
    master = precision.master_form(write_values(folder / "master", model))
    parts = sent_parts(Train(round=3, params=master), TaskKey(kind.name, 3), folder, LIMITS)
    return TaskFiles(TaskKey(kind.name, 3), kind, parts, {"params": master}, attempt=1)


def test_a_result_is_a_message_of_its_round_in_the_dtypes_of_the_master_weights(tmp_path: Path) -> None:
    task = files(tmp_path, {"w": np.ones(3, np.float16)})
    header = Header(7, {"loss": 0.5}, {"note": "x"}, ParamsType.DIFF, whole=99)
    task.take("a", header, {"params": in_memory({"w": np.full(3, 2.0, np.float16)})}, {}, SiteRound(bytes_up=6))
    result = task.results["a"]
    assert (result.kind, result.round, result.sender, result.num_examples) == ("Train", 3, "a", 7)
    assert (result.metrics, result.meta) == ({"loss": 0.5}, {"note": "x"})
    (spec,) = result.parts["params"].layout.specs
    assert spec.dtype == task.masters["params"].layout.specs[0].dtype == "F32"
    assert result.parts["params"].read(spec, 0, 3).tolist() == [3.0] * 3  # the received weights plus the difference
    assert task.records["a"] == SiteRound(bytes_up=6, bytes_whole=99)


@pytest.mark.parametrize(("kind", "expected"), [(TRAIN, (6, 6)), (EVALUATE, (6, 6))])
def test_the_sizes_of_the_model_are_those_of_its_tensors(
    kind: TaskKind, expected: tuple[int, int], tmp_path: Path
) -> None:
    assert files(tmp_path, {"w": np.ones(3, np.float16)}, kind).sizes() == expected


def test_a_task_without_a_model_has_no_size() -> None:
    assert TaskFiles(TaskKey("Offer", 0), OFFER, {}, {}, 1).sizes() == (0, 0)


def test_a_model_beyond_its_wire_dtype_fails_the_job_by_name(tmp_path: Path) -> None:
    """Master weights have a wider range than the tensors that travel."""
    own = precision.master_form(write_values(tmp_path / "master", {"w": np.ones(3, np.float16)}))
    (spec,) = own.layout.specs
    grown = in_memory({"w": own.read(spec, 0, 3) * np.float32(1e6)})
    grown.layout = own.layout
    with pytest.raises(JobFailed, match=r"OutOfRange: round 4: the global model: .*'w'"):
        sent_parts(Train(round=3, params=grown), TaskKey("Train", 3), tmp_path, LIMITS)


def test_a_model_above_its_limit_fails_the_job(tmp_path: Path) -> None:
    model = Message("Train", 0, {"params": in_memory({"w": np.ones(300, np.float32)})})
    small = Limits(*[60.0] * 5, max_bytes=1000)
    with pytest.raises(JobFailed, match=r"TooLarge: the global model has \d+ bytes, expected at most 1000 .spec.model"):
        sent_parts(model, TaskKey("Train", 0), tmp_path, small)


@pytest.mark.parametrize(
    ("sent", "kind", "refused"),
    [
        (
            {"params": {"w": np.full(3, 60_000, np.float16)}},
            ParamsType.DIFF,
            "NotFinite: params: 'w' exceeds the range of its dtype once",
        ),
        ({"params": {"w": np.full(3, 1, np.float16)}}, ParamsType.DIFF, ""),
        (
            {"params": {"w": np.full(3, np.inf, np.float16)}},
            ParamsType.FULL,
            "NotFinite: params: 'w' has new NaN or infinite values",
        ),
        (
            {"params": {"w": np.full(4, 1, np.float16)}},
            ParamsType.FULL,
            "WrongShape: params: 'w' is F16 [4], expected F16 [3]",
        ),
        ({}, ParamsType.FULL, "NoParams: the result has no params"),
    ],
)
def test_what_a_result_is_refused_for(sent: Mapping[str, Any], kind: ParamsType, refused: str, tmp_path: Path) -> None:
    task = files(tmp_path, {"w": np.full(3, 10_000, np.float16)})
    found = task.check_result(Header(params_type=kind), {n: in_memory(t) for n, t in sent.items()}, {})
    assert refused in str(found) if refused else found is None


def uploaded(folder: Path, data: bytes, task: TaskFiles) -> Absence | Mapping[str, Any]:
    """Return what is decided on an upload with these bytes as its params."""
    partial = PartialUpload(folder, "x", "1" * 32, [("params", len(data))])
    partial.resume()
    for at in range(0, len(data), CHUNK_BYTES):
        piece = data[at : at + CHUNK_BYTES]
        partial.write(Chunk(0, at, digest(piece), piece))
    upload = Upload("a", task, task.key, wire.Announce(), Header(), partial)
    return upload.judge([partial.tables[0].object_digest()])


def test_an_upload_that_is_no_tensor_file_is_malformed(tmp_path: Path) -> None:
    found = uploaded(tmp_path, b"x" * 100, files(tmp_path, {"w": np.ones(3, np.float16)}))
    assert isinstance(found, Absence)
    assert found.reason == "Malformed"
    assert "not a tensor file" in found.message


@pytest.mark.parametrize("value", [np.nan, 1.0])
def test_constants_of_an_initial_model_are_named_in_the_log(
    value: float, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """NaN there is allowed, and mostly a mistake."""
    encoder = flatten({"mask": np.full(3, value, np.float32), "w": np.ones(3, np.float32)})
    task = TaskFiles(TaskKey("Offer", 0), OFFER, {}, {}, 1)
    with caplog.at_level(logging.WARNING):
        found = uploaded(tmp_path, bytes(encoder.read(0, encoder.layout.size)), task)
    assert not isinstance(found, Absence)
    assert [r.getMessage().rpartition(" in ")[2] for r in caplog.records] == ["mask"] * (value != 1.0)


def accepted(folder: Path, site: str, part: Mapping[str, str], metrics: Mapping[str, float]) -> dict[str, Any]:
    """Return the journal entry of a result, less its event. part: of its params."""
    header = Header(2, metrics, params_type=ParamsType.FULL).__dict__
    return {"ask": ["Train", 0], "site": site, "upload": site, "header": header, "parts": {"params": part}}


def test_a_restarted_server_has_the_results_again_whose_files_are_intact(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    task, book = files(tmp_path, {"w": np.ones(3, np.float16)}), Journal(tmp_path)
    good, bad = (write_values(tmp_path / name, {"w": np.full(3, 5, np.float16)}) for name in ("good", "bad"))
    small = flatten({"w": np.full(3, 7, np.float16)})
    data = b64encode(bytes(small.read(0, small.layout.size))).decode()
    bad.path.write_bytes(bad.path.read_bytes()[:-1] + b"x")
    book.append("accepted", **accepted(tmp_path, "a", {"file": "good", "digest": good.digest}, {"loss": 1}))
    book.append("accepted", **accepted(tmp_path, "b", {"file": "bad", "digest": bad.digest}, {}))
    book.append("accepted", **accepted(tmp_path, "c", {"data": data, "digest": ""}, {}))
    book.append("accepted", **{**accepted(tmp_path, "d", {"data": data, "digest": ""}, {}), "ask": ["Train", 1]})
    with caplog.at_level(logging.WARNING):
        task.restore(book)
    book.close()
    values = {
        site: found.parts["params"].read(task.masters["params"].layout.specs[0], 0, 1)
        for site, found in task.results.items()
    }
    assert values == {"a": [5], "c": [7]}
    assert values["a"].dtype == np.float16
    assert task.records["a"] == SiteRound(examples=2, metrics={"loss": 1})
    (said,) = caplog.messages
    assert said.startswith(f"lost the result of site b: {bad.path}: altered")
    assert said.endswith("; requesting it again")


def test_a_difference_is_taken_from_the_model_that_was_sent(tmp_path: Path) -> None:
    task = files(tmp_path, {"w": np.ones(3, np.float16)})
    told = wire.Announce(upload="1" * 32, parts=[wire.Part(name="params", size=100)])
    limits = Limits(*[60.0] * 5, params_type=ParamsType.DIFF)
    for base, reason in ((task.parts["params"].digest, None), ("", "StaleBase")):
        told.header = Header(params_type=ParamsType.DIFF, base=base).to_json()
        found = task.check_announced(told, limits)
        assert (found.reason if isinstance(found, Absence) else None) == reason
    assert isinstance(TaskFiles(TaskKey("Mix", 0), TaskKind("Mix"), {}, {}, 1).check_announced(
        wire.Announce(upload="1" * 32, header=Header().to_json()), limits), Header)  # fmt: skip
