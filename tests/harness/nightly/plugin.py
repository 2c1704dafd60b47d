"""The pytest plugin that selects the tests of one nightly part and writes down how each has ended.

It takes options rather than variables, which the tests that start pytest themselves would inherit.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path

import pytest

from harness.nightly.parts import has_tests_in, part_of, read_parts
from harness.nightly.progress import Report


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", help="run only the tests of this part of tests/nightly.toml")
    parser.addoption("--part-reports", help="append a line of JSON to this file for each phase of a test")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Selector(config.rootpath, config.getoption("part")))
    is_worker = hasattr(config, "workerinput")  # pytest-xdist passes its reports on to the main process
    if config.getoption("part_reports") and not is_worker:
        config.pluginmanager.register(Reporter(Path(config.getoption("part_reports"))))


class Selector:
    """Leaves out the tests of other parts."""

    def __init__(self, root: Path, name: str) -> None:
        self._root = root
        self._parts = read_parts(root)
        [self._part] = [part for part in self._parts if part.name == name]

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Ignore the files of other parts, so that their imports cost no time and their errors fail only them."""
        file = collection_path.relative_to(self._root).as_posix()
        if collection_path.is_file() and not has_tests_in(self._part, file, self._parts):
            return True
        return None  # False would overrule --ignore

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        """Deselect the tests of other parts in the files that remain."""
        others = {item for item in items if part_of(item.nodeid, self._parts) != self._part}
        config.hook.pytest_deselected(items=list(others))
        items[:] = [item for item in items if item not in others]


class Reporter:
    """Appends to a file, as one part may start pytest several times."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Note a file that is skipped as a whole, or cannot be imported."""
        if not report.passed:
            self._append(Report(report.nodeid, report.outcome, 0, _skip_reason(report)))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Note a phase of a test. Fixtures that work do not make a test pass."""
        outcome = "" if report.passed and report.when != "call" else report.outcome
        self._append(Report(report.nodeid, outcome, report.duration, _skip_reason(report)))

    def _append(self, report: Report) -> None:
        with self._path.open("a") as file:
            file.write(json.dumps(asdict(report)) + "\n")


def _skip_reason(report: pytest.CollectReport | pytest.TestReport) -> str:
    if hasattr(report, "wasxfail"):
        return f"expected to fail: {report.wasxfail}"
    if report.skipped and isinstance(report.longrepr, tuple):
        return report.longrepr[2].removeprefix("Skipped: ")
    return ""
