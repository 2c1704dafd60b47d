"""Released versions of fedjob, from committed archives, so that tests need no git history.

`python -m harness.releases COMMIT` adds a release: archives of its source and charts, and runs that its code stores.
"""

from __future__ import annotations

import json
import lzma
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from harness.patience import PATIENCE_SECONDS, wait_until

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "tests" / "compatibility" / "releases"
JOBS = ROOT / "tests" / "compatibility" / "jobs"
RELEASES = sorted(path.parent.name for path in FOLDER.glob("*/source.tar.xz"))
LATEST = "b6b448a9"  # 0.3.0
_ARCHIVES = {"source.tar.xz": ("runtime", "operator", "crds"), "charts.tar.xz": ("charts",)}
_JOBS_ARCHIVE = "jobs.tar.xz"
RUN = Path("runs", "stored-01")

# Name -> job file, and the file that disturbs the script: see train.py. A release stores those that it can run.
STORED_RUNS = {
    "finished": ("fedavg.yaml", ""),
    "interrupted": ("fedavg.yaml", "hold"),
    "failed": ("fedavg.yaml", "crash"),
    "interrupted-scaffold": ("scaffold.yaml", "hold"),
    "interrupted-swarm": ("swarm.yaml", "hold"),
    "interrupted-masked": ("masked.yaml", "hold"),
    "interrupted-private": ("private.yaml", "hold"),
    "interrupted-trees": ("trees.yaml", "hold"),
    "interrupted-masked-trees": ("masked-trees.yaml", "hold"),
}
NOT_REPEATABLE = ("private.yaml",)  # its noise has no seed


def unpack(release: str, folder: Path) -> Path:
    """Write the packages, definitions and charts of a release into a folder, and return it."""
    for name in _ARCHIVES:
        with tarfile.open(FOLDER / release / name) as archive:
            archive.extractall(folder, filter="data")
    return folder


def restore(release: str, name: str, folder: Path) -> Path:
    """Write a stored run into a folder, beside the job files and scripts with which it began; return the run's folder.

    From 0.3.0 on, a run records a digest of all scripts in its folder, and repeats its open round if they have changed.
    """
    if (archive_path := FOLDER / release / _JOBS_ARCHIVE).exists():
        with tarfile.open(archive_path) as archive:
            archive.extractall(folder, filter="data")
    else:
        shutil.copytree(JOBS, folder, dirs_exist_ok=True)
    shutil.copytree(FOLDER / release / name, folder, dirs_exist_ok=True)
    return folder / RUN


def start(source: Path, folder: Path, *arguments: str) -> subprocess.Popen[str]:
    """Start the command `fedjob` of the source tree `source` in a folder."""
    return subprocess.Popen(
        [sys.executable, "-m", "fedjob.cli.main", *arguments],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(source / "runtime"), "DISTURB": str(folder)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
    )


def fedjob(source: Path, folder: Path, *arguments: str, code: int = 0) -> str:
    """Run that command to its end, which must have this exit code; return its output."""
    with start(source, folder, *arguments) as process:
        try:
            said = process.communicate(timeout=4 * PATIENCE_SECONDS)[0]
        finally:
            process.kill()
    assert process.returncode == code, said
    return said


def is_held(folder: Path) -> bool:
    """Return whether the job in a folder has reached the round in which its file `hold` stops a site."""
    return (folder / "answered").exists() and (folder / "holding").exists()


def read_spending(run: Path, site: str) -> dict[str, Any]:
    """Return a site's record of the ε that it has spent in a run. The file's second line is a checksum."""
    lines = (run / "state" / "sites" / site / "noised" / "spending").read_text().splitlines()
    return json.loads(lines[0])


def _store(source: Path, work: Path, job: str, disturbance: str, target: Path) -> None:
    """Store a run and what its scripts wrote, with the model of an undisturbed run if the job is repeatable."""
    undisturbed, folder = (Path(shutil.copytree(JOBS, work / name)) for name in ("undisturbed", "run"))
    fedjob(source, undisturbed, "run", job)
    if disturbance:
        (folder / disturbance).touch()
    if disturbance == "hold":
        with start(source, folder, "run", job) as process:
            wait_until(lambda: is_held(folder))
            process.send_signal(signal.SIGINT)
            process.communicate()
        assert process.returncode == 130
    else:
        fedjob(source, folder, "run", job, code=1 if disturbance else 0)
    given = {path.name for path in JOBS.iterdir()} | {"hold", "holding", "answered", "crash"}
    shutil.copytree(folder, target, ignore=shutil.ignore_patterns(*given, "logs", "report.html", "lock", "__pycache__"))
    if job not in NOT_REPEATABLE:
        shutil.copyfile(undisturbed / RUN / "model.safetensors", target / "undisturbed.safetensors")


def _archive_jobs(path: Path) -> None:
    with tarfile.open(path, "w:xz") as archive:
        for file in sorted(filter(Path.is_file, JOBS.iterdir())):
            member = tarfile.TarInfo(file.name)  # without this machine's owner and time
            member.size = file.stat().st_size
            with file.open("rb") as content:
                archive.addfile(member, content)


def _add(commit: str) -> None:
    (FOLDER / commit).mkdir(parents=True)
    for name, paths in _ARCHIVES.items():
        tar = subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT)
        (FOLDER / commit / name).write_bytes(lzma.compress(tar, preset=9))
    _archive_jobs(FOLDER / commit / _JOBS_ARCHIVE)
    with tempfile.TemporaryDirectory() as temporary:
        source = unpack(commit, Path(temporary, "source"))
        for name, (job, disturbance) in STORED_RUNS.items():
            with start(source, JOBS, "validate", job) as process:
                process.communicate()
            if process.returncode == 0:
                _store(source, Path(temporary, name), job, disturbance, FOLDER / commit / name)


if __name__ == "__main__":
    _add(sys.argv[1])
