"""Durability: completed calls survive a power failure, and interrupted ones leave the old or the new state."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from fedjob.api.result import Absence, JobResult
from fedjob.base import files
from fedjob.errors import StateError
from fedjob.local import processes
from fedjob.server import final_model
from fedjob.server.state import checkpoint
from fedjob.server.state.job_record import JobRecord
from fedjob.server.state.journal import Journal
from fedjob.telemetry import records
from fedjob.tensors.tree import Tree, in_memory
from fedjob.transport.objects import tensor_file
from fedjob.transport.objects.chunks import CHUNK_BYTES
from fedjob.trust.security import certificates
from harness.power import job
from harness.power.disk import Kept
from power.conftest import PowerDisk

FEW = 5 if "POWER_CUTS" in os.environ else 1  # outcomes tried per power failure, in tests with many of them
GONE = Absence("ScriptEnded", "it ended")


@dataclass(frozen=True)
class State:
    """A workflow's state."""

    round: int
    model: Tree


def model(value: float) -> Tree:
    return in_memory({"w": np.full(CHUNK_BYTES // 4 + 10, value, np.float32)})


def cuts(
    power: PowerDisk,
    before: Callable[[Path], object],
    work: Callable[[Path], object],
    found: Callable[[Path], Any],
    outcomes: int = 5,
) -> tuple[list[Any], list[Any]]:
    """Run `before`, then `work` with a power failure before each of its changes, and again with one after it.

    Returns what `found` reads after the failures during `work` and after it. outcomes: how many of the five
    possible outcomes to try for each failure during `work`.
    """
    power.new()
    before(power.folder)
    power.fail_at(-1)
    work(power.folder)
    changes = power.fail_at(-1)
    assert changes

    def after_cut(cut: int, kept: Kept, seed: int) -> Any:
        power.new()
        before(power.folder)
        power.fail_at(cut)
        with contextlib.suppress(OSError):
            work(power.folder)
        power.power_back(kept, seed)
        return found(power.folder)

    every: list[tuple[Kept, int]] = [("nothing", 0), ("names", 0), *(("some", seed) for seed in range(3))]
    tried = [(cut, every[(cut + shift) % 5]) for cut in range(changes) for shift in range(outcomes)]
    within = [after_cut(cut, *one) for cut, one in tried]
    return within, [after_cut(changes, *one) for one in every]


def forced(folder: Path) -> Path:
    """Create a folder and sync its name."""
    folder.mkdir()
    files.sync_folder(folder.parent)
    return folder


def content(path: Path) -> bytes | None:
    return path.read_bytes() if path.exists() else None


def test_a_small_file_is_replaced_atomically_and_durably(power: PowerDisk) -> None:
    within, after = cuts(
        power,
        lambda disk: files.atomic_write(disk / "f", b"old"),
        lambda disk: files.atomic_write(disk / "f", b"new and longer"),
        lambda disk: content(disk / "f"),
    )
    assert set(within) == {b"old", b"new and longer"}
    assert set(after) == {b"new and longer"}


def test_a_new_folder_is_durable(power: PowerDisk) -> None:
    def work(disk: Path) -> None:
        files.make_folder(disk / "a" / "b")
        files.atomic_write(disk / "a" / "b" / "f", b"new")

    _, after = cuts(power, lambda _: None, work, lambda disk: content(disk / "a" / "b" / "f"))
    assert set(after) == {b"new"}


def test_the_conclusion_of_a_job_is_durable(power: PowerDisk) -> None:
    end = JobResult("Failed", "QuorumNotMet", "because")
    within, after = cuts(
        power,
        lambda _: None,
        lambda disk: JobRecord(disk, 1).conclude(end, "job"),
        lambda disk: JobRecord(disk, 1).result("job"),
    )
    assert set(within) <= {None, end}
    assert set(after) == {end}


def test_who_has_departed_is_on_the_disk_when_the_call_returns(power: PowerDisk) -> None:
    within, after = cuts(
        power,
        lambda disk: JobRecord(disk, 1).depart("a", GONE),
        lambda disk: JobRecord(disk, 1).depart("b", GONE),
        lambda disk: tuple(sorted(JobRecord(disk, 1).departed)),
    )
    assert set(within) == {("a",), ("a", "b")}
    assert set(after) == {("a", "b")}


def test_keys_and_certificates_are_durable_and_never_torn(power: PowerDisk) -> None:
    old, new = (_credentials(hours) for hours in (1, 2))
    within, after = cuts(
        power,
        lambda disk: processes.write_keys(old, disk / "tls"),
        lambda disk: processes.write_keys(new, disk / "tls"),
        lambda disk: certificates.read(disk / "tls"),
    )
    for found in within:
        assert found.key_pem in (old.key_pem, new.key_pem)
        assert found.cert_pem in (old.cert_pem, new.cert_pem)
    assert all(found == new for found in after)


def _credentials(hours: int) -> certificates.Credentials:
    now = datetime.now(UTC)
    authority = certificates.create_authority("u", now=now, lifetime=timedelta(days=1))
    return certificates.issue(
        authority, authority.server(), now=now, lifetime=timedelta(hours=hours), dns_names=["localhost"]
    )


def test_the_final_model_is_durable_once_published(power: PowerDisk, tmp_path: Path) -> None:
    configuration = job.config(power.folder, tmp_path / "initial.safetensors")
    whole = tensor_file.write(tmp_path / "m", model(0.5)).digest

    def found(disk: Path) -> str:
        path = disk / "run" / final_model.MODEL_FILE
        return tensor_file.file_digest(path) if path.exists() else ""

    within, after = cuts(
        power,
        lambda disk: forced(disk / "run"),
        lambda _: final_model.publish(configuration, model(0.5), ""),
        found,
    )
    assert set(within) <= {"", whole}
    assert set(after) == {whole}


# --------------------------------------------------------------------------------------------------- the state


def found_state(disk: Path) -> tuple[int, float] | None:
    """Return round and first value of the state that the next process loads, and check its history."""
    told = {record.round for record in records.read_history(disk / "h")}
    loaded = checkpoint.load(disk / "c", State, lambda state: told.issuperset(range(state.round)))
    if loaded is None:
        return None
    state = loaded[0]
    assert told.issuperset(range(state.round))
    return state.round, float(state.model.read(state.model.layout.specs[0], 0, 1)[0])


def next_state(disk: Path, at: int) -> None:
    """Save the state after a round."""
    tell = partial(records.append, disk / "h", records.RoundRecord(at - 1))
    checkpoint.save(disk / "c", State(at, model(at + 0.5)), 0.0, tell, disk / "spare", [disk / "h"])


def test_the_first_state_is_complete_or_missing(power: PowerDisk) -> None:
    within, after = cuts(
        power,
        lambda disk: forced(disk / "c"),
        lambda disk: checkpoint.save(disk / "c", State(0, model(0.5)), 0.0),
        found_state,
    )
    assert set(within) <= {None, (0, 0.5)}
    assert set(after) == {(0, 0.5)}


def test_a_synced_state_is_kept_until_a_later_one_is_synced(power: PowerDisk) -> None:
    """Later states are not synced, and recycle the files of earlier ones."""

    def before(disk: Path) -> None:
        checkpoint.save(forced(disk / "c"), State(0, model(0.5)), 0.0)

    def work(disk: Path) -> None:
        for at in (1, 2, 3):
            next_state(disk, at)
            if at != 2:
                checkpoint.make_durable(disk / "c", [disk / "h"], disk / "spare")

    within, after = cuts(power, before, work, found_state, FEW)
    assert {(0, 0.5), (1, 1.5), (3, 3.5)} <= set(within) <= {(at, at + 0.5) for at in range(4)}
    assert set(after) == {(3, 3.5)}


# ----------------------------------------------------------------------------------------------- unsynced data


def test_unsynced_data_loses_only_its_end_or_is_detected(power: PowerDisk) -> None:
    """Covers a journal, and a large file written over a larger recycled one."""

    def before(disk: Path) -> None:
        tensor_file.write(disk / "old", in_memory({"w": np.ones(CHUNK_BYTES, np.float32)}))
        files.recycle([disk / "old"], disk / "spare")

    def work(disk: Path) -> None:
        journal = Journal(disk / "r")
        for at in range(3):
            journal.append("event", number=at)
        journal.close()
        tensor_file.write(disk / "new", model(0.5), disk / "spare")

    def found(disk: Path) -> tuple[list[int], float | None]:
        journal = Journal(disk / "r")
        journal.close()
        try:
            tree = tensor_file.open_tensor_file(disk / "new")
            value = float(tree.read(tree.layout.specs[0], 0, 1)[0])
        except StateError:
            value = None
        return [r["number"] for r in journal.records[1:]], value

    within, after = cuts(power, before, work, found, FEW)
    for numbers, _ in [*within, *after]:
        assert numbers == [*range(len(numbers))]
