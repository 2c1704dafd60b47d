"""Download cache: a restarted process resumes, and only chunks that are not cached travel again."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob.api import FedAvg
from fedjob.client.connection import ServerConnection
from fedjob.client.link.download_cache import DownloadCache
from fedjob.errors import JobFailed
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.tensors.safetensors import Decoder
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, Range
from fedjob.transport.objects.tensor_file import TensorFile, write_values
from fedjob.transport.wire.wire_pb2 import Part
from fedjob.trust.security import certificates
from fedjob.workflows import fedavg

CHUNKS = 9


class Killed(BaseException):
    """The process ends here."""


@pytest.fixture
def model(tmp_path: Path) -> TensorFile:
    rng = np.random.default_rng(1)
    return write_values(tmp_path / "model", {"w": rng.standard_normal(CHUNKS * CHUNK_BYTES // 4 - 100, np.float32)})


@pytest.fixture
def federation(
    tmp_path: Path, serving: Any, model: TensorFile
) -> Iterator[tuple[Coordinator, Callable[[], ServerConnection]]]:
    """A server with one open round, and a way to connect as its site."""
    authority = certificates.create_authority("c0ffee", now=datetime.now(UTC), lifetime=timedelta(hours=1))
    own = certificates.issue(authority, authority.site("a"), now=datetime.now(UTC), lifetime=timedelta(hours=1))
    coordinator = Coordinator(["a"], frozenset(), Limits(60.0, 0.0, 60.0, 60.0, 600.0), tmp_path)
    with serving(coordinator, tmp_path, authority) as address:

        def rounds() -> None:
            with pytest.raises(JobFailed, match="QuorumNotMet"):
                list(fedavg.server(coordinator, fedavg.start(model), FedAvg(rounds=1)))

        thread = threading.Thread(target=rounds)
        thread.start()
        uplinks: list[ServerConnection] = []

        def join() -> ServerConnection:
            uplinks.append(ServerConnection(address, "localhost", own, 1, 60.0))
            return uplinks[-1]

        yield coordinator, join
        task = join().next_task(30)
        assert task is not None
        from fedjob.transport.wire.wire_pb2 import Announce

        uplinks[-1].submit(Announce(key=task.key, declined="enough"), ())
        thread.join(30)
        for connection in uplinks:
            connection.close()


def asked_for(connection: ServerConnection) -> list[int]:
    """Return the sizes of the ranges that this process requests from the server, as it continues."""
    sizes: list[int] = []
    fetch = connection._endpoint.channel.fetch

    def counted(digest: str, wanted: Range, **options) -> Iterator[Chunk]:
        sizes.append(wanted.stop - wanted.start)
        return fetch(digest, wanted, **options)

    connection._endpoint.channel.fetch = counted  # type: ignore[method-assign]
    return sizes


def download(connection: ServerConnection, folder: Path, dies_after: int = 99, keeps_after: float = 0.0) -> Any:
    """Run one process: return the tree, or raise Killed after so many chunks."""
    task = connection.next_task(30)
    assert task is not None
    (part,) = task.parts
    decoder, kept = Decoder(), DownloadCache(folder, part, keeps_after)
    taken = 0

    def take(offset: int, data: Any) -> None:
        nonlocal taken
        if taken == dies_after:
            raise Killed
        taken += 1
        decoder.write_at(offset, data)

    try:
        connection.fetch(part, take, kept)
    except Killed:
        kept.close()
        raise
    kept.discard()
    return decoder.tree()


@pytest.mark.integration
def test_what_earlier_processes_have_kept_does_not_travel_again(
    tmp_path: Path, federation: Any, model: TensorFile
) -> None:
    """Three processes die during the download, each a little further; the last one requests only what all lacked."""
    _, join = federation
    for dies_after in (3, 5, 6):
        with pytest.raises(Killed):
            download(join(), tmp_path / "work", dies_after)
    last = join()
    asked = asked_for(last)
    tree = download(last, tmp_path / "work")
    assert np.array_equal(tree["w"], model.read(model.layout.specs[0], 0, model.layout.specs[0].count))
    assert asked == [model.size - 6 * CHUNK_BYTES]
    assert not list((tmp_path / "work").glob("incoming.*")), "nothing is left once it is whole"


def test_a_damaged_kept_chunk_is_fetched_again_alone(tmp_path: Path, federation: Any, model: TensorFile) -> None:
    _, join = federation
    with pytest.raises(Killed):
        download(join(), tmp_path / "work", 5)
    (file,) = (f for f in (tmp_path / "work").glob("incoming.*") if f.suffix != ".table")
    data = bytearray(file.read_bytes())
    data[2 * CHUNK_BYTES + 17] ^= 1
    file.write_bytes(data)
    last = join()
    asked = asked_for(last)
    download(last, tmp_path / "work")
    assert asked == [CHUNK_BYTES, model.size - 5 * CHUNK_BYTES]


def test_a_fast_download_leaves_no_file(tmp_path: Path, federation: Any) -> None:
    _, join = federation
    with pytest.raises(Killed):
        download(join(), tmp_path / "work", 5, keeps_after=600.0)
    assert not list((tmp_path / "work").glob("*"))


def test_what_was_kept_of_an_older_model_is_removed(tmp_path: Path, federation: Any) -> None:
    _, join = federation
    with pytest.raises(Killed):
        download(join(), tmp_path / "work", 5)
    DownloadCache(tmp_path / "work", Part(name="params", size=5, digest="f" * 64))
    assert not list((tmp_path / "work").glob("incoming.*"))


def test_a_disk_that_is_full_costs_the_convenience_alone(tmp_path: Path, federation: Any, model: TensorFile) -> None:
    """A folder in which no file can be created, because a file has its name."""
    _, join = federation
    (tmp_path / "work").write_text("in the way")
    tree = download(join(), tmp_path / "work")
    assert tree["w"].size == model.layout.specs[0].count
