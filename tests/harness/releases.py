"""Released versions of fedjob, from committed archives, so that tests need no git history.

`python -m harness.releases COMMIT` adds a release: archives of its source and charts, and runs that its code stores.
tests/e2e/nodes/test_stored_state.py makes the hub's backup and the machine's home that belong beside them, and
tests/e2e/control_plane/charts/store_resources.py its resources in a cluster. The source of an unsupported release
stays only while a test needs it.
"""

from __future__ import annotations

import hashlib
import json
import lzma
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness.patience import PATIENCE_SECONDS, wait_until

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "tests" / "compatibility" / "releases"
JOBS = ROOT / "tests" / "compatibility" / "jobs"
RELEASES = sorted(path.parent.name for path in FOLDER.glob("*/charts.tar.xz"))
V0_1, V0_2, V0_3, V0_4, V0_5 = "b3ed821", "20a10a60", "b6b448a9", "4b6c906c", "fcfe1675"
LATEST = V0_5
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
# From 0.4.0 on, a release also stores a finished regression, and a series that is interrupted in its third job.
REGRESSION, SERIES = "finished-regression", "interrupted-series"
SERIES_COMMAND = ("run", "fedavg.yaml", "--vary", "workflow.rounds=2,4", "--baseline")
# Job file -> the archive of a directory with all jobs, in which that one is interrupted. Their states have own forms.
CHECKPOINTS = {"statistics.yaml": "interrupted-statistics.tar.xz", "custom.yaml": "interrupted-custom.tar.xz"}
RESOURCES = "resources.json.xz"
HUB_BACKUP, SITE_HOME = "hub-backup.tar.xz", "site-home.tar.xz"
NOT_REPEATABLE = ("private.yaml",)  # its noise has no seed


def having(name: str) -> list[str]:
    """Return the releases that have stored a run or an archive of this name."""
    return [release for release in RELEASES if (FOLDER / release / name).exists()]


def extract(archive_path: Path, folder: Path) -> Path:
    """Write the files of an archive into a folder, and return it."""
    with tarfile.open(archive_path) as archive:
        archive.extractall(folder, filter="data")
    return folder


def write_archive(path: Path, folder: Path) -> None:
    """Archive the regular files below a folder, without this machine's owners and times."""
    with tarfile.open(path, "w:xz") as archive:
        for file in sorted(folder.rglob("*")):
            if file.is_file() and not file.is_symlink() and "__pycache__" not in file.parts:
                member = tarfile.TarInfo(file.relative_to(folder).as_posix())
                member.size = file.stat().st_size
                with file.open("rb") as content:
                    archive.addfile(member, content)


def unpack(release: str, folder: Path) -> Path:
    """Write the packages, definitions and charts of a release into a folder, and return it.

    Of a release without source, the archive of the charts also holds the files that they link to.
    """
    for name in _ARCHIVES:
        if (FOLDER / release / name).exists():
            extract(FOLDER / release / name, folder)
    return folder


def restore(release: str, name: str, folder: Path) -> Path:
    """Write a stored run into a folder, beside the job files and scripts with which it began; return the run's folder.

    From 0.3.0 on, a run records a digest of all scripts in its folder, and repeats its open round if they have changed.
    """
    if (archive_path := FOLDER / release / _JOBS_ARCHIVE).exists():
        extract(archive_path, folder)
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


def begin(source: Path, folder: Path, job_file: str) -> None:
    """Let a release begin a run that fails before its first round, so that `--resume` runs it as a started job."""
    fedjob(source, folder, "run", job_file, "--set", "trainer.command=[python, -c, 'raise SystemExit(1)']", code=1)


def is_held(folder: Path) -> bool:
    """Return whether the job in a folder has reached the round in which its file `hold` stops a site."""
    return (folder / "answered").exists() and (folder / "holding").exists()


def read_spending(run: Path, site: str) -> dict[str, Any]:
    """Return a site's record of the ε that it has spent in a run. The file's second line is a checksum."""
    lines = (run / "state" / "sites" / site / "noised" / "spending").read_text().splitlines()
    return json.loads(lines[0])


def digest_models(folder: Path) -> dict[str, str]:
    """Return the SHA-256 of each model that the runs below a folder have made, by its path."""
    paths = (path.relative_to(folder) for path in (folder / "runs").rglob("*.safetensors"))
    results = (path for path in paths if not {"state", "sites"} & set(path.parts))
    return {str(path): hashlib.sha256((folder / path).read_bytes()).hexdigest() for path in sorted(results)}


def _run(source: Path, folder: Path, command: Sequence[str], disturbance: str = "") -> Path:
    """Run a command in a new folder with the jobs, and return that folder."""
    shutil.copytree(JOBS, folder)
    if disturbance:
        (folder / disturbance).touch()
    if disturbance == "hold":
        with start(source, folder, *command) as process:
            wait_until(lambda: is_held(folder))
            process.send_signal(signal.SIGINT)
            process.communicate()
        assert process.returncode == 130
    else:
        fedjob(source, folder, *command, code=1 if disturbance else 0)
    return folder


def _keep(folder: Path, target: Path) -> None:
    """Copy the runs of a folder, and what their scripts wrote."""
    given = {path.name for path in JOBS.iterdir()} | {"hold", "holding", "answered", "crash"}
    shutil.copytree(folder, target, ignore=shutil.ignore_patterns(*given, "logs", "*.html", "lock", "__pycache__"))


def _store(source: Path, work: Path, job: str, disturbance: str, target: Path) -> None:
    """Store a run, with the model of an undisturbed one if the job is repeatable."""
    _keep(_run(source, work / "run", ("run", job), disturbance), target)
    if job not in NOT_REPEATABLE:
        undisturbed = _run(source, work / "undisturbed", ("run", job))
        shutil.copyfile(undisturbed / RUN / "model.safetensors", target / "undisturbed.safetensors")


def _store_series(source: Path, work: Path, target: Path) -> None:
    _keep(_run(source, work / "run", SERIES_COMMAND, "hold"), target)
    models = digest_models(_run(source, work / "undisturbed", SERIES_COMMAND))
    (target / "undisturbed.json").write_text(json.dumps(models, indent=1) + "\n")


def _store_checkpoints(source: Path, work: Path, target: Path) -> None:
    for job, name in CHECKPOINTS.items():
        folder = _run(source, work / job, ("run", job), "hold")
        _keep(folder, work / name)
        shutil.copytree(JOBS, work / name, dirs_exist_ok=True)
        write_archive(target / name, work / name)


def _add(commit: str) -> None:
    (FOLDER / commit).mkdir(parents=True)
    for name, paths in _ARCHIVES.items():
        tar = subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT)
        (FOLDER / commit / name).write_bytes(lzma.compress(tar, preset=9))
    write_archive(FOLDER / commit / _JOBS_ARCHIVE, JOBS)
    with tempfile.TemporaryDirectory() as temporary:
        source = unpack(commit, Path(temporary, "source"))
        for name, (job, disturbance) in STORED_RUNS.items():
            with start(source, JOBS, "validate", job) as process:
                process.communicate()
            if process.returncode == 0:
                _store(source, Path(temporary, name), job, disturbance, FOLDER / commit / name)
        _keep(_run(source, Path(temporary, REGRESSION), ("run", "regression.yaml")), FOLDER / commit / REGRESSION)
        _store_series(source, Path(temporary, SERIES), FOLDER / commit / SERIES)
        _store_checkpoints(source, Path(temporary), FOLDER / commit)


if __name__ == "__main__":
    _add(sys.argv[1])
