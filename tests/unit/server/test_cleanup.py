"""The cleanup of a deleted job's volume, on the runs that the latest release has stored."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from fedjob.server.cleanup import clean
from harness import releases

UPDATE = b"what one site has sent"
OF_SINGLE_SITES = (
    "state/round-000002/answer.train.0.a.params.safetensors", "state/round-000002/enclosed", "state/recycled/7",
    "state/deltas/0123", "state/closed.jsonl", "state/inputs.json", "state/delivereda.safetensors",
    "state/checkpoint/.model-000003.safetensors.part", "state/checkpoint/model-000003.safetensors",
    "state/of-a-later-feature.bin", "run/script-logs.tsv", "run/.model.safetensors.part",
)  # fmt: skip


def as_volume(run: Path, volume: Path) -> Path:
    """Lay out the directory of a local run as a server's volume."""
    shutil.copytree(run, volume / "run", ignore=shutil.ignore_patterns("state", "audit", "sites", "job.yaml"))
    shutil.copytree(run / "state", volume / "state", ignore=shutil.ignore_patterns("sites"))
    return volume


def stored(name: str, folder: Path) -> Path:
    return as_volume(releases.restore(releases.LATEST, name, folder / "stored"), folder / "volume")


def read_files(volume: Path) -> dict[str, bytes]:
    return {str(path.relative_to(volume)): path.read_bytes() for path in volume.rglob("*") if path.is_file()}


def add_updates(volume: Path) -> None:
    for name in OF_SINGLE_SITES:
        (volume / name).parent.mkdir(exist_ok=True)
        (volume / name).write_bytes(UPDATE)


@pytest.mark.parametrize("name", [name for name in releases.STORED_RUNS if name != "finished"])
def test_an_unfinished_job_keeps_its_checkpoint_and_records_but_nothing_of_a_site(tmp_path, name):
    volume = stored(name, tmp_path)
    before = read_files(volume)
    add_updates(volume)
    assert clean(volume, is_complete=False)
    assert read_files(volume) == {
        path: content for path, content in before.items() if not path.startswith(("state/round-", "state/closed"))
    }


@pytest.mark.parametrize("name", ["finished", releases.REGRESSION])
@pytest.mark.parametrize("is_complete", [True, False], ids=["recorded", "completed while no operator ran"])
def test_a_complete_job_keeps_its_results(tmp_path, name, is_complete):
    volume = stored(name, tmp_path)
    results = read_files(volume / "run")
    add_updates(volume)
    assert clean(volume, is_complete=is_complete)
    assert read_files(volume / "run") == results
    assert UPDATE not in read_files(volume).values()
    assert not (is_complete and (volume / "state/checkpoint").exists())


def test_unfinished_statistics_lose_their_checkpoint_which_has_the_figures_of_each_site(tmp_path):
    archive = releases.FOLDER / releases.LATEST / releases.CHECKPOINTS["statistics.yaml"]
    volume = as_volume(releases.extract(archive, tmp_path / "stored") / releases.RUN, tmp_path / "volume")
    assert clean(volume, is_complete=False)
    assert (volume / "run/statistics.json").exists()
    assert not (volume / "state/checkpoint").exists()


def test_a_job_without_a_completed_round_has_no_results(tmp_path):
    assert not clean(tmp_path, is_complete=False)
    volume = stored("interrupted", tmp_path)
    (volume / "run/history.jsonl").write_bytes(b"")
    assert clean(volume, is_complete=False)  # a power cut has lost only the history
    (volume / "state/checkpoint/model-000002.safetensors").rename(volume / "state/checkpoint/model-000000.safetensors")
    assert not clean(volume, is_complete=False)


def test_a_damaged_manifest_costs_no_model(tmp_path):
    volume = stored("interrupted", tmp_path)
    for manifest in (volume / "state/checkpoint").glob("*.json"):
        manifest.write_bytes(b"{")
    assert clean(volume, is_complete=False)
    assert (volume / "state/checkpoint/model-000002.safetensors").exists()
