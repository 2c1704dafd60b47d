"""Test tiers: which `make` target runs a test, which tests a subject selects, and which skips CI accepts."""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
TESTS = ROOT / "tests"
SECURITY_PAGES = ("docs/privacy/threats.md", "docs/contributing/tests.md")

MIXED = ("quick", "integration")  # the tiers that share folders and files
IN_CI = (*MIXED, "lint", "trainers", "e2e")

# Reasons for which CI may skip a test. Every other skip fails it.
LISTED_SKIPS = (
    "root reads everything",  # `make test` runs it for every other user
    "this machine has no /dev/fuse",
    "this kernel has no Landlock",
)


def tier(path: Path, markers: Collection[str]) -> str:
    """Return the one tier of a test, from its file and its markers."""
    folder = path.relative_to(TESTS).parts[0]
    if "gpu" in markers:
        return "gpu"
    if "nightly" in markers or "full" in markers:
        return "nightly"
    if folder in ("architecture", "lint"):  # one process parses the source for both
        return "lint"
    if folder in ("trainers", "e2e"):
        return folder
    if "quick" in markers:
        return "quick"
    return "integration" if "integration" in markers or folder in ("power", "process") else "quick"


@cache
def read_tiers(path: Path) -> set[str]:
    """Return the MIXED tiers that a file's tests can have, without importing it. Collection checks this."""
    text = path.read_text(encoding="utf-8")
    of_file = "".join(re.findall(r"^pytestmark = .*", text, re.MULTILINE))
    default = tier(path, re.findall(r"mark\.(\w+)", of_file))
    return {name for name in MIXED if name == default or f"mark.{name}" in text}


def subjects(path: Path) -> set[str]:
    """Return the subjects of a test file: the names of its folders, and its own without `test_`."""
    return {part.removeprefix("test_") for part in path.relative_to(TESTS).with_suffix("").parts}


@cache
def security_tests() -> frozenset[str]:
    """Return the tests and files of tests that the security pages cite as evidence."""
    text = "".join((ROOT / page).read_text(encoding="utf-8") for page in SECURITY_PAGES)
    return frozenset(re.findall(r"`(tests/[\w/]+\.py(?:::\w+)*)`", text))
