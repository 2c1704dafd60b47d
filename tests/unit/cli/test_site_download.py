"""`fedjob site download`, with its remote end as a local process on a folder that stands for the claim."""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import subprocess
import sys
from collections.abc import AsyncGenerator
from contextlib import closing
from pathlib import Path

import pytest

from fedjob.cluster.errors import ClusterError, ExecFailed
from fedjob.cluster.sites import read_outputs, site_download
from fedjob.cluster.sites.output_files import SOURCE_FILE, Unpacker
from fedjob.transport.objects.tensor_file import file_digest

MODEL = bytes(range(256)) * 40


class Claim:
    """A claim with one job's folder. The first read of the model is cut."""

    def __init__(self, top: Path) -> None:
        self.top, self.folder, self.offsets = top, top / "outputs/digits/team-a.1.ab", []
        (self.folder / "script/plots").mkdir(parents=True)
        (self.folder / "script/plots/loss.csv").write_text("1,0.5\n")
        (self.folder / "model.safetensors").write_bytes(MODEL)
        record = {"rounds": 2, "modelDigest": file_digest(self.folder / "model.safetensors")}
        (self.folder / "record.json").write_text(json.dumps(record))

    async def remote(self, *arguments: object) -> AsyncGenerator[bytes]:
        """Run the remote end, as the pod does."""
        command = [sys.executable, "-S", "-c", inspect.getsource(read_outputs), str(self.top), *map(str, arguments)]
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, check=False)
        if str(arguments[1]).endswith("model.safetensors"):
            self.offsets.append(arguments[2])
            done.stdout = done.stdout[: 1008 if len(self.offsets) == 1 else None]
        yield done.stdout
        if done.returncode:
            raise ExecFailed(done.returncode, done.stderr.decode())

    def copy(self, to: Path, job: str = "digits", folder: str = "", most_bytes: int = 1000) -> None:
        """Run the command."""
        asked = site_download.Request(job, to, folder, "", "", most_bytes)
        asyncio.run(site_download.copy(self.remote, asked, "outputs"))


@pytest.mark.integration
def test_the_model_resumes_and_is_verified_and_no_link_is_followed(tmp_path: Path) -> None:
    claim, to = Claim(tmp_path / "claim"), tmp_path / "to"
    (other := claim.top / "outputs/digits/team-b.2.cd").mkdir()
    (other / "secret").write_text("of another job")
    (claim.folder / "script/file").symlink_to(other / "secret")
    (claim.folder / "script/folder").symlink_to(other)
    (claim.folder / "script/cycle").symlink_to(".")
    (claim.folder / "script/empty 12:00 ü").mkdir()
    (tmp_path / "real").mkdir()
    to.symlink_to(tmp_path / "real")  # the user's own link is followed
    os.mkfifo(claim.folder / "script/pipe")
    with pytest.raises(ClusterError, match=r"2 folders; choose one with --folder: team-a\.1\.ab, team-b\.2\.cd"):
        claim.copy(to)
    with pytest.raises(ClusterError, match="no folder of a job digit; it has those of: digits"):
        claim.copy(to, job="digit")
    claim.copy(to, folder="team-a")
    assert ((to / "model.safetensors").read_bytes(), claim.offsets) == (MODEL, [0, 1000])
    assert sorted(path.name for path in (to / "script").rglob("*")) == ["empty 12:00 ü", "loss.csv", "plots"]
    with (claim.folder / "script/a-sparse-file").open("wb") as file:
        file.truncate(1 << 40)
    with pytest.raises(ClusterError, match="some files were left out"):
        claim.copy(to, folder="team-a")
    (claim.folder / "model.safetensors").write_bytes(MODEL[::-1])
    with pytest.raises(ClusterError, match="has changed on the claim"):
        claim.copy(tmp_path / "again", folder="team-a")
    assert [path.name for path in (tmp_path / "again").iterdir()] == [SOURCE_FILE]
    with pytest.raises(ClusterError, match="nor an earlier download"):
        claim.copy(to, folder="team-b")
    (claim.folder / "record.json").unlink()
    (claim.folder / "record.json").symlink_to(other / "secret")
    with pytest.raises(ClusterError, match=r"record\.json: Too many levels of symbolic links"):
        claim.copy(to, folder="team-a")


@pytest.mark.parametrize(
    "path", [["..", "x"], ["{outside}/x"], ["..\\x"], ["linked", "x"], ["x\x1b[2J"], ["model.safetensors"], ["\udcff"]]
)
def test_no_name_leads_out_of_the_folder_or_onto_the_model(tmp_path: Path, path: list[str]) -> None:
    (top := tmp_path / "top").mkdir()
    (top / "linked").symlink_to(tmp_path)
    entry = json.dumps({"path": [name.format(outside=tmp_path) for name in path], "size": 2})
    with closing(Unpacker(top, 100)) as files:
        files.take(f'{entry}\nhi{{"path":["next"],"size":1}}\n!{{}}\n'.encode())
    assert (files.ended, files.incomplete) == (True, True)
    assert sorted(path.name for path in (*tmp_path.iterdir(), *top.iterdir())) == ["linked", "next", "top"]
    assert "".join(files.skipped).isprintable()


@pytest.mark.integration
def test_a_script_replaces_no_file_of_the_user(tmp_path: Path) -> None:
    claim, own = Claim(tmp_path / "claim"), tmp_path / "values.yaml"
    (claim.folder / own.name).write_text("the script's")
    own.write_text("mine")
    with pytest.raises(ClusterError, match=r"neither empty nor an earlier download .* --output"):
        claim.copy(tmp_path)
    assert (own.read_text(), sorted(path.name for path in tmp_path.iterdir())) == ("mine", ["claim", own.name])


@pytest.mark.parametrize("path", [".git", "repo/.git/config", "repo/.GiT/config", "repo/.git. ", "GIT~1", SOURCE_FILE])
def test_a_script_writes_no_file_of_git_or_of_the_command(tmp_path: Path, path: str) -> None:
    names = path.split("/")
    entries = [*({"path": names[:depth]} for depth in range(1, len(names))), {"path": names, "size": 0}, {}]
    with closing(Unpacker(tmp_path, 100)) as files:
        files.take("".join(f"{json.dumps(entry)}\n" for entry in entries).encode())
    assert files.skipped[path] == "its name is not allowed"
    assert {each.name for each in tmp_path.rglob("*")} <= {"repo"}


@pytest.mark.integration
@pytest.mark.usefixtures("printed_events")
def test_several_folders_are_told_apart_by_time_and_model(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    claim = Claim(tmp_path / "claim")
    os.utime(claim.folder / "record.json", (0, 1_772_445_600))
    claim.folder.rename(claim.folder.with_name("team-a.20260301T093000Z.ab"))
    claim.folder.with_name("team-a.20260401T120000Z.cd").mkdir()
    with pytest.raises(ClusterError, match="2 folders"):
        claim.copy(tmp_path / "to")
    first, second = capsys.readouterr().err.splitlines()
    assert first.endswith("ab: began 2026-03-01 09:30 UTC, last written 2026-03-02 10:00 UTC, has the final model")
    assert ("cd: began 2026-04-01 12:00 UTC" in second, second.endswith("no final model")) == (True, True)
