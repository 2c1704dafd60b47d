"""The tutorial's notebooks as they are committed. tests/trainers/test_tutorial.py runs them."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from harness import tutorial

pytestmark = pytest.mark.parametrize("path", tutorial.NOTEBOOKS, ids=lambda path: path.stem)


def test_the_diff_and_the_outputs_are_those_of_the_code(path: Path) -> None:
    shown = "".join(tutorial.DIFF.findall("\n".join(tutorial.sources(path, "markdown"))))
    assert shown == tutorial.diff(path), "run `make tutorial`"
    assert tutorial.read(path)["metadata"].get("code") == tutorial.code_digest(path), "run `make tutorial`"


def test_a_step_is_a_small_change(path: Path) -> None:
    changed = re.findall(r"^(?!---|\+\+\+)[-+]", tutorial.diff(path), re.M)
    assert (1 if path != tutorial.NOTEBOOKS[0] else 0) <= len(changed) <= 16


def test_the_outputs_are_small_and_end_with_a_picture(path: Path) -> None:
    outputs = [output for cell in tutorial.read(path)["cells"] for output in cell.get("outputs", ())]
    assert all("data" in output for output in outputs), "printed lines have times and paths; run `make tutorial`"
    assert "image/png" in outputs[-1]["data"]
    assert path.stat().st_size < 150_000
