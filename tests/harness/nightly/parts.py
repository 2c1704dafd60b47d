"""The parts of the nightly suite, as tests/nightly.toml lists them, and the part to which a test belongs.

An entry of a part is a folder, a file, `FILE::FUNCTION` or `FILE::FUNCTION[CASE]`. A test belongs to the part with its
most specific entry.
"""

from __future__ import annotations

import tomllib
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

TABLE = Path("tests", "nightly.toml")
_KINDS = {"tests/e2e": "kubernetes", "tests/trainers": "trainers"}
_DEFAULT_KIND = "processes"


@dataclass(frozen=True)
class Part:
    """Tests that run together. dist: how pytest-xdist divides them among two workers; "" for one after the other."""

    name: str
    tests: Sequence[str]
    dist: str = ""

    @property
    def kind(self) -> str:
        """What its tests need, as hack/nightly-part calls it."""
        return kind_of(self.tests[0])


def read_parts(root: Path) -> list[Part]:
    """Return the parts of a repository, in the order in which they run."""
    table = tomllib.loads((root / TABLE).read_text(encoding="utf-8"))
    return [Part(name, **fields) for name, fields in table.items()]


def part_of(test: str, parts: Sequence[Part]) -> Part | None:
    """Return the part of a test, given as pytest's ID, or of a file."""
    for entry in _enclosing_entries(test):
        for part in parts:
            if entry in part.tests:
                return part
    return None


def has_tests_in(part: Part, file: str, parts: Sequence[Part]) -> bool:
    """Return whether any test of a file can belong to a part."""
    names_function = any(entry.startswith(f"{file}::") for entry in part.tests)
    return names_function or part_of(file, parts) == part


def kind_of(test: str) -> str:
    """Return what a test, a file or a folder needs."""
    for entry in _enclosing_entries(test):
        if entry in _KINDS:
            return _KINDS[entry]
    return _DEFAULT_KIND


def find_problems(parts: Sequence[Part], tests: Sequence[str]) -> list[str]:
    """Return the reasons why these tests would not each run in exactly one part. tests: as `FILE::FUNCTION`."""
    listings = Counter(entry for part in parts for entry in part.tests)
    problems = [f"{entry} is listed {count} times" for entry, count in listings.items() if count > 1]

    existing = {entry for test in tests for entry in _enclosing_entries(test)}
    problems += [f"{entry} matches no test" for entry in listings if _without_case(entry) not in existing]

    for test in [*tests, *listings]:
        part = part_of(test, parts)
        file = test.partition("::")[0]
        if part is None:
            problems.append(f"{file} is in no part")
        elif part.kind != kind_of(test):
            problems.append(f"{file} needs {kind_of(test)}, but {part.name} is a part for {part.kind}")
    return list(dict.fromkeys(problems))


def _enclosing_entries(test: str) -> list[str]:
    """Return the entries that would include a test, the most specific one first."""
    function = _without_case(test)
    file = function.partition("::")[0]
    return [test, function, file, *map(str, PurePosixPath(file).parents)]


def _without_case(test: str) -> str:
    return test.partition("[")[0]
