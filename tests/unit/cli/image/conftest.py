"""A project folder for the tests of `fedjob image build`."""

import pytest


@pytest.fixture
def project(tmp_path):
    """Write files, name -> text or bytes, into a folder with a space in its name; return the folder."""
    folder = tmp_path.resolve() / "my project"
    folder.mkdir()

    def write(files):
        for name, content in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return folder

    return write
