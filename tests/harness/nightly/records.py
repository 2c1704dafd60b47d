"""What nightly runs remember in build/nightly.

`COMMIT/PART.json` has the result of a part on a clean checkout of that commit, and `COMMIT-full` those with FULL=1.
`durations/PART.json` has the durations of its last whole run and of each test, on any commit.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path

from harness.nightly.progress import Result

FOLDER = Path("build", "nightly")
_DURATIONS = FOLDER / "durations"


def read_results(commit: str) -> dict[str, Result]:
    """Return the result of each part that has begun on a commit."""
    return {path.stem: Result(**json.loads(path.read_text())) for path in (FOLDER / commit).glob("*.json")}


def write_result(commit: str, part: str, result: Result) -> None:
    """Replace the result of a part on a commit."""
    _write(FOLDER / commit / f"{part}.json", asdict(result))


def forget_results() -> None:
    """Delete the results of all commits, and keep the durations."""
    for folder in FOLDER.glob("*/"):
        if folder != _DURATIONS:
            shutil.rmtree(folder)


def read_durations() -> dict[str, float]:
    """Return the seconds of each part's last whole run."""
    return {path.stem: json.loads(path.read_text())["seconds"] for path in _DURATIONS.glob("*.json")}


def write_durations(part: str, seconds: float, tests: Mapping[str, float]) -> None:
    """Replace the durations of a part and of its tests."""
    _write(_DURATIONS / f"{part}.json", {"seconds": seconds, "tests": tests})


def _write(path: Path, content: Mapping[str, object]) -> None:
    """Replace a file in one step, so that a killed run leaves no half of it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(".tmp")
    draft.write_text(json.dumps(content, indent=1))
    draft.replace(path)
