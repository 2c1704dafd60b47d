"""Cleanup of a deleted job's volume: `python -m fedjob.server.cleanup FOLDER [--complete]`.

It removes what single sites have sent, and keeps the results and the last checkpoint. It names what stays, so that a
new kind of file is removed. It writes nothing, and so works on a full volume.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
from collections.abc import Collection
from pathlib import Path

from ..api.v1alpha1.retention import EXIT_NO_RESULTS
from ..base.files import list_matches
from ..telemetry.records import HISTORY_FILE
from ..telemetry.script_log import SCRIPT_LOGS_FILE
from .state import attempts

_CHECKPOINT = "checkpoint"
_MANIFESTS = ("checkpoint.json", "durable.json")
_RESUMED_FROM = (_CHECKPOINT, "best")
_MARKERS = ("initial.digest", "model-unchanged", "opened-round")
_SITE_INPUTS = "inputs.json"
_RESULTS = ("*.safetensors", "*/*/*.safetensors", "statistics*.json", "*.csv")


def clean(volume: Path, *, is_complete: bool) -> bool:
    """Remove the sites' updates and logs from a volume; return whether it has any result. Raises OSError.

    is_complete: the job has completed, so that no server will need its checkpoint.
    """
    state, run = volume / "state", volume / "run"
    keeps_checkpoint = not is_complete and _trains_model(state)
    records = [path.name for path in _list(state) if _is_record(path)]
    _remove_all_but(state, (*records, *_RESUMED_FROM) if keeps_checkpoint else records)
    _tidy_checkpoint(state / _CHECKPOINT)
    _remove_all_but(run, [path.name for path in _list(run) if _is_published(path)])

    has_results = is_complete or any(list_matches(run, pattern) for pattern in _RESULTS)
    return has_results or (keeps_checkpoint and _has_trained(state, run))


def _trains_model(state: Path) -> bool:
    """Return whether the checkpoint may hold a model. That of statistics holds each site's own figures instead."""
    attempt = attempts.read(state)
    return attempt is None or attempt.job.spec.workflow.traits.has_model


def _tidy_checkpoint(folder: Path) -> None:
    """Remove partial files: the server writes a checkpoint over the recycled file of an update."""
    try:
        manifests = [json.loads(path.read_bytes()) for path in _list(folder) if path.name in _MANIFESTS]
        named = [tree["file"] for manifest in manifests for tree in manifest["trees"].values()]
    except ValueError, KeyError, TypeError, AttributeError:  # damaged, so that any whole file may be the only model
        named = [path.name for path in _list(folder) if not path.name.startswith(".")]
    _remove_all_but(folder, (*_MANIFESTS, *named))


def _is_record(path: Path) -> bool:
    """Return whether a file is a record of the job as a whole, which a download or an adopting job reads."""
    return path.name in _MARKERS or (path.suffix == ".json" and path.name != _SITE_INPUTS)


def _is_published(path: Path) -> bool:
    return not path.name.startswith((".", SCRIPT_LOGS_FILE))


def _has_trained(state: Path, run: Path) -> bool:
    """Return whether a round has completed. A power cut can lose the history or the checkpoint, so either counts."""
    has_history = any(path.name == HISTORY_FILE and path.stat().st_size for path in _list(run))
    later = (path for path in _list(state / _CHECKPOINT) if not path.stem.endswith("-000000"))
    return has_history or any(path.suffix == ".safetensors" for path in later)


def _remove_all_but(folder: Path, names: Collection[str]) -> None:
    for path in _list(folder):
        if path.name in names:
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()


def _list(folder: Path) -> list[Path]:
    """Return the entries of a directory. Unlike `glob`, this raises for an unreadable one, which is not empty."""
    try:
        return list(folder.iterdir())
    except FileNotFoundError:
        return []


def main() -> int:
    """Clean the volume that the command line names; return the exit code."""
    parser = argparse.ArgumentParser(description="Remove the sites' updates from the volume of a deleted job.")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--complete", action="store_true", help="the job has completed")
    given = parser.parse_args()
    return 0 if clean(given.folder, is_complete=given.complete) else EXIT_NO_RESULTS


if __name__ == "__main__":
    sys.exit(main())
