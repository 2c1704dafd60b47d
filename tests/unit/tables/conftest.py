"""Reading a table from its content."""

import pytest

import fedjob
from fedjob.tabular.tables import decoding


@pytest.fixture
def read(tmp_path):
    def read(content, *columns, **options):
        (path := tmp_path / "own.csv").write_bytes(content if isinstance(content, bytes) else content.encode())
        return fedjob.read_table(path, *columns, **options)

    return read


@pytest.fixture(params=[decoding.BLOCK_BYTES, 23], ids=["one block", "many blocks"])
def block_size(request, monkeypatch):
    """Read a small file as a large one is read: each block by whichever parser suits it."""
    monkeypatch.setattr(decoding, "BLOCK_BYTES", request.param)
