"""An initial model on its way to a volume: what is refused before, and what arrives after cuts and damage."""

from __future__ import annotations

import asyncio
import io
import pickle
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml
from safetensors.numpy import save

from fedjob.cluster.control.local_model import with_digest
from fedjob.cluster.control.manifest import one_file
from fedjob.cluster.errors import ClusterError, JobRejected, StreamCut
from fedjob.cluster.volumes.upload import Damaged, LocalModel, Payload, send
from fedjob.server import initial_file
from fedjob.server.initial_file import BLOCK_BYTES, EXIT_CUT, EXIT_DAMAGED, NotArrived
from fedjob.transport.objects.tensor_file import file_digest
from harness.job_source import parsed

GOOD = save({"w": np.ones(100, np.float32), "mask": np.array([0, -np.inf]), "least": np.array([np.inf])})


def manifest(folder: Path, content: bytes | None, path: str = "m.safetensors", **spec: Any) -> Any:
    """Return spec.model.initial of the manifest of a job that starts from a file."""
    if content is not None:
        (folder / (path if path.endswith(".safetensors") else "m.safetensors")).write_bytes(content)
    model = {"initial": {"path": path, **spec.pop("initial", {})}, "exchange": spec.pop("exchange", {})}
    trainer = {"files": {"train.py": "pass"}}
    spec |= {"workflow": {"rounds": 1}, "trainer": trainer, "sites": [{"name": "a"}], "model": model}
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}
    (folder / "job.yaml").write_text(yaml.safe_dump(job))
    return yaml.safe_load(one_file(with_digest(parsed(folder / "job.yaml", [])), None))["spec"]["model"]["initial"]


def test_a_manifest_has_the_digest_and_needs_no_file_if_the_job_states_it(tmp_path: Path) -> None:
    initial = manifest(tmp_path, GOOD)
    assert initial == {"path": "m.safetensors", "digest": file_digest(tmp_path / "m.safetensors")}
    (tmp_path / "m.safetensors").unlink()
    assert manifest(tmp_path, None, initial=initial) == initial


@pytest.mark.parametrize(
    ("content", "spec", "why"),
    [
        (None, {}, "no such file"),
        (b"", {}, "is empty"),
        (pickle.dumps({"w": [1]}), {}, "is a pickle"),
        (b"PK\x03\x04" + bytes(100), {}, "is a ZIP archive"),
        (b"version https://git-lfs.github.com/spec/v1\r\noid sha256:ab\r\n", {}, "git lfs pull"),
        (b"\xef\xbb\xbf\n<!doctype html><html>", {}, "is an HTML or XML page"),
        (b'{\n "metadata": {},\n "weight_map": {}}', {}, "index of a sharded model"),
        (GOOD[:20], {}, "truncated after 20 bytes"),
        (GOOD[:-1], {}, f"truncated: has {len(GOOD) - 1} bytes, its header says {len(GOOD)}"),
        (GOOD + b"\r", {}, "damaged"),
        (save({}), {}, "has no tensors"),
        (save({"w": np.array([1, np.nan], np.float16)}), {}, "tensor 'w' has NaN"),
        (save({"w": np.array([1, np.inf], np.float32)}), {}, "tensor 'w' has NaN or infinite"),
        (GOOD, {"initial": {"digest": "a" * 64}}, f"expected {'a' * 64} (spec.model.initial.digest)"),
        (GOOD, {"exchange": {"maxBytes": 400}}, "raise spec.model.exchange.maxBytes"),
        (GOOD, {"exchange": {"include": ["head.*"]}}, "no tensor that matches 'head.*'"),
        (GOOD, {"server": {"storage": {"size": "1k"}}}, "raise spec.server.storage.size"),
        (GOOD, {"path": "m-00001-of-00003.safetensors"}, "is one of 3 shards"),
        (GOOD, {"path": "./"}, "name its file, such as m.safetensors"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_file_that_a_job_cannot_start_from_is_refused_by_name(
    content: bytes | None, spec: dict[str, Any], why: str, tmp_path: Path
) -> None:
    with pytest.raises(
        JobRejected, match=r"job.yaml: spec\.model\.initial\.path: .*[/ ]m[-0-9of]*\.safetensors"
    ) as refused:
        manifest(tmp_path, content, **spec)
    assert why in str(refused.value)


def local(folder: Path, seed: int) -> Payload:
    (path := folder / "m.safetensors").write_bytes(np.random.default_rng(seed).bytes(3 * BLOCK_BYTES + 5))
    return Payload.of_model(LocalModel(path, file_digest(path), path.stat().st_size, b""))


def upload(model: Payload, volume: Path, cuts: list[int]) -> list[int]:
    """Upload to a folder; return the offset of each attempt. cuts: the bytes that the first attempts carry."""
    offsets: list[int] = []

    async def write(model: Payload) -> AsyncGenerator[int]:
        counts, stream = list[int](), io.BytesIO()

        def tell(count: int) -> None:
            if not counts:
                offsets.append(count)
                stream.write(model.path.read_bytes()[count:][: cuts.pop(0) if cuts else None])
                stream.seek(0)
            counts.append(count)

        try:
            initial_file.receive(volume, model.digest, model.size, 0, stream, tell)
        except NotArrived as e:
            for count in counts:
                yield count
            raise {EXIT_CUT: StreamCut, EXIT_DAMAGED: Damaged}[e.code](str(e)) from e

    asyncio.run(send(write, model, 0.0))
    return offsets


def half_uploaded(folder: Path) -> tuple[Payload, Path]:
    with pytest.raises(ClusterError, match="run the command again to resume"):
        upload(model := local(folder, 0), volume := folder / "volume", [BLOCK_BYTES, *[0] * 8])
    assert [file.name for file in volume.iterdir()] == [f"{model.digest}.part"]
    return model, volume


@pytest.mark.usefixtures("printed_events")
def test_an_upload_goes_on_where_it_was_cut_and_says_so(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    model, volume = half_uploaded(tmp_path)
    capsys.readouterr()
    assert upload(model, volume, [7]) == [BLOCK_BYTES, BLOCK_BYTES + 7]
    assert capsys.readouterr().err.startswith("m.safetensors: resuming the upload at 256")
    assert upload(model, volume, []) == [model.size]
    assert [file.read_bytes() for file in volume.iterdir()] == [model.path.read_bytes()]


def test_another_file_of_the_same_name_starts_anew(tmp_path: Path) -> None:
    _, volume = half_uploaded(tmp_path)
    for seed in (1, 2):  # after a part, and after a whole model
        assert upload(model := local(tmp_path, seed), volume, []) == [0]
        assert [file.read_bytes() for file in volume.iterdir()] == [model.path.read_bytes()]


def test_a_damaged_part_is_uploaded_again_and_a_changed_file_is_refused(tmp_path: Path) -> None:
    model, volume = half_uploaded(tmp_path)
    (volume / f"{model.digest}.part").write_bytes(bytes(100))
    assert upload(model, volume, []) == [100, 0]
    assert [file.read_bytes() for file in volume.iterdir()] == [model.path.read_bytes()]
    local(tmp_path, 1)
    with pytest.raises(ClusterError, match="has changed during the upload"):
        upload(model, other := tmp_path / "other", [])
    assert list(other.iterdir()) == []


def test_only_an_intact_final_model_is_copied(tmp_path: Path) -> None:
    model, volume = half_uploaded(tmp_path)
    initial_file.copy(volume, model.digest, model.path)
    assert [file.read_bytes() for file in volume.iterdir()] == [model.path.read_bytes()]
    with pytest.raises(NotArrived, match="damaged on its volume") as refused:
        initial_file.copy(tmp_path / "other", model.digest, local(tmp_path, 1).path)
    assert refused.value.code == EXIT_DAMAGED
