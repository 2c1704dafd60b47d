"""The copy of a job's records that `fedjob track JOB` follows."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from pathlib import Path

import pytest

from fedjob.cluster.downloads.mirror import copy
from fedjob.cluster.errors import StreamCut
from fedjob.cluster.volumes.pod_files import NoSuchFile

LINES = b"".join(b'{"step": %d}\n' % step for step in range(1000))


@dataclass
class Volume:
    """Files, sent as `read_file` sends them. sent: bytes so far. lost: at the end of the stream of the metrics."""

    files: dict[str, bytes]
    sent: int = 0
    lost: int = 0

    async def read(self, name: str, offset: int) -> AsyncGenerator[bytes]:
        """Yield the size and the content in two parts."""
        if name not in self.files:
            raise NoSuchFile(name)
        data = len(self.files[name]).to_bytes(8, "big") + self.files[name][offset:]
        self.sent += len(data)
        yield data[:3]
        yield data[3 : len(data) - (self.lost if name == "metrics.jsonl" else 0)]

    def copied(self, folder: Path, metrics: bytes) -> bytes:
        """Change the metrics, and return their copy."""
        self.files["metrics.jsonl"], self.sent = metrics, 0
        asyncio.run(copy(self.read, folder))
        return (folder / "metrics.jsonl").read_bytes()


def test_only_new_and_whole_lines_are_copied(tmp_path: Path) -> None:
    volume = Volume({"status.json": b"{}"})
    assert volume.copied(tmp_path, LINES + b'{"torn') == LINES
    assert volume.copied(tmp_path, LINES + b"{}\n") == LINES + b"{}\n"
    assert volume.sent < 300


@pytest.mark.parametrize("after", [LINES[:1200], LINES[:-14], LINES[:-14] + b'{"step": "other"}\n'], ids=len)
def test_a_file_that_has_lost_its_end_is_copied_again(tmp_path: Path, after: bytes) -> None:
    volume = Volume({"status.json": b"{}"})
    volume.copied(tmp_path, LINES)
    assert volume.copied(tmp_path, after) == after[: after.rindex(b"\n") + 1]


def test_a_cut_stream_leaves_the_status_of_the_last_whole_copy(tmp_path: Path) -> None:
    with pytest.raises(StreamCut):
        Volume({"status.json": b"{}"}, lost=14).copied(tmp_path, LINES)
    assert not (tmp_path / "status.json").exists()
