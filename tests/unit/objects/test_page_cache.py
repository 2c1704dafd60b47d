"""Files that are prepared for the first round, and reads that do not wait."""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path

import pytest

from fedjob.base.files import reclaim, take_recycled
from fedjob.transport.objects import page_cache
from harness import proc

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
SIZE = 64 << 20


def sizes(folder: Path) -> list[int]:
    return sorted(path.stat().st_size for path in folder.glob("*"))


def test_prepared_files_are_read_and_take_no_disk_space(tmp_path: Path) -> None:
    before = proc.bytes_read(os.getpid())
    page_cache.prepare(tmp_path / "r", [SIZE], SIZE).join()
    assert proc.bytes_read(os.getpid()) - before >= SIZE
    assert [(path.stat().st_size, path.stat().st_blocks) for path in (tmp_path / "r").iterdir()] == [(SIZE, 0)]


def test_small_files_and_those_beyond_the_budget_are_left_out(tmp_path: Path) -> None:
    page_cache.prepare(tmp_path, [SIZE - 1, SIZE + 1, SIZE], 2 * SIZE).join()
    assert sizes(tmp_path) == [SIZE + 1]


def test_a_restarted_server_adds_no_files(tmp_path: Path) -> None:
    (tmp_path / "17").write_bytes(b"old")
    page_cache.prepare(tmp_path, [SIZE], SIZE).join()
    assert sizes(tmp_path) == [3]


def test_an_error_only_ends_the_preparation(tmp_path: Path) -> None:
    page_cache.prepare(tmp_path / "no" / "parent", [SIZE], SIZE).join()
    assert sizes(tmp_path) == []


@pytest.mark.parametrize("size", [1 << 20, 2 << 20, 4 << 20])
def test_the_recycled_file_of_the_nearest_size_is_taken(size: int, tmp_path: Path) -> None:
    (recycled := tmp_path / "r").mkdir()
    for each in (1 << 20, 2 << 20, 4 << 20):
        (recycled / str(each)).write_bytes(bytes(each))
    take_recycled(recycled, tmp_path / "file", size + 200_000)
    assert (tmp_path / "file").stat().st_size == size


def test_each_upload_looks_at_one_recycled_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (recycled := tmp_path / "r").mkdir()
    for site in range(50):
        (recycled / str(site)).touch()
        os.truncate(recycled / str(site), SIZE)
    seen, scandir = [], os.scandir

    @contextlib.contextmanager
    def counted(folder):
        with scandir(folder) as entries:
            yield (seen.append(entry) or entry for entry in entries)

    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", counted)
        for site in range(50):
            take_recycled(recycled, tmp_path / f"shares-{site}", 1000)
            take_recycled(recycled, tmp_path / f"update-{site}", SIZE + 8)
    assert len(seen) == len(list(tmp_path.glob("update-*"))) == 50


def test_reclaiming_frees_an_open_file_and_spares_a_linked_one(tmp_path: Path) -> None:
    for name in ("open", "linked"):
        (tmp_path / name).write_bytes(b"model")
    (tmp_path / "published").hardlink_to(tmp_path / "linked")
    with (tmp_path / "open").open("rb") as file:
        reclaim(tmp_path / name for name in ("gone", "open", "linked"))
        assert file.read() == b""
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"published": b"model"}


def test_the_limit_of_a_container_bounds_free_memory(tmp_path: Path) -> None:
    (tmp_path / "memory.current").write_text("300\n")
    (tmp_path / "memory.max").write_text("1000\n")
    assert page_cache.free_bytes(tmp_path) == 700
    (tmp_path / "memory.max").write_text("max\n")
    assert page_cache.free_bytes(tmp_path) > 1 << 20


def test_a_short_or_failed_read_is_left_to_the_reader_that_waits(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"abc")
    with (tmp_path / "file").open("rb") as file:
        assert not page_cache.read_into(memoryview(bytearray(3)), file.fileno(), 1)
    assert not page_cache.read_into(memoryview(bytearray(3)), -1, 0)
