"""The pytest plugin that gives each test its tier, and selects tests by tier and subject."""

from __future__ import annotations

import os
import unittest
from collections.abc import Callable, Generator
from pathlib import Path

import pytest

from harness import sampling, tiers

SLOWEST = ("chaos", "benchmarks", "examples", "process")  # folders


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=tiers.MIXED, help="run only this tier, and import only the files that have it")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Ignore the files without a test of the tier, as each worker would import them."""
    wanted = config.getoption("tier")
    if wanted and collection_path.match("test_*.py") and wanted not in tiers.read_tiers(collection_path):
        return True
    return None  # False would overrule --ignore


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, object, object]:
    """Divide a function's cases among the tiers, before a test ID or --last-failed leaves out some of them."""
    cases = yield
    if isinstance(cases, list) and cases:
        _divide_among_tiers(cases)
    elif isinstance(cases, pytest.Class) and issubclass(cases.obj, unittest.TestCase):
        for method in cases.collect():  # pytest does not call this hook for them
            _divide_among_tiers([method])
    return cases


@pytest.hookimpl(tryfirst=True)  # before `-m` selects by marker
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark each test with its tier, and keep those that this run asks for."""
    for item in items:
        item.add_marker(_find_tier(item))

    if not sampling.IS_FULL:
        _keep(config, items, lambda item: not item.get_closest_marker("full"))
    if wanted := config.getoption("tier"):
        _keep(config, items, lambda item: _find_tier(item) == wanted)
    if subjects := set(os.environ.get("ONLY", "").replace(",", " ").split()):
        _keep(config, items, lambda item: bool(subjects & _list_subjects(item)))
    items.sort(key=_rank_slowest_first)


def _divide_among_tiers(cases: list[pytest.Item]) -> None:
    _sample(cases)
    _rotate(cases)
    _require_security_case(cases)
    _require_visible_tiers(cases)


def _sample(cases: list[pytest.Item]) -> None:
    """Apply `sample(count)`: CI keeps that many of a function's cases, and the others become nightly."""
    if marker := cases[0].get_closest_marker("sample"):
        in_ci = [case for case in cases if _find_tier(case) in tiers.IN_CI]
        _mark_unchosen(in_ci, "nightly", count=_read_count(marker), seed=0)


def _rotate(cases: list[pytest.Item]) -> None:
    """Apply `rotate(count)`: a night runs that many of a function's nightly cases, and the others need FULL=1."""
    marker = cases[0].get_closest_marker("rotate")
    if marker and sampling.IS_NIGHTLY:
        nightly = [case for case in cases if _find_tier(case) == "nightly" and not case.get_closest_marker("full")]
        _mark_unchosen(nightly, "full", count=_read_count(marker), seed=sampling.SEED)


def _read_count(marker: pytest.Mark) -> int:
    return marker.args[0] if marker.args else marker.kwargs["count"]


def _mark_unchosen(cases: list[pytest.Item], marker: str, *, count: int, seed: int) -> None:
    chosen = sampling.choose([case.nodeid for case in cases], count, seed)
    for case in cases:
        if case.nodeid not in chosen:
            case.add_marker(marker)


def _require_visible_tiers(cases: list[pytest.Item]) -> None:
    for case in cases:
        tier = _find_tier(case)
        if tier in tiers.MIXED and tier not in tiers.read_tiers(case.path):
            remedy = f"write pytest.mark.{tier} in the test's file"
            raise pytest.Collector.CollectError(f"--tier {tier} would miss {case.nodeid}; {remedy}")


def _require_security_case(cases: list[pytest.Item]) -> None:
    function = cases[0].nodeid.partition("[")[0]
    is_cited = any(node.nodeid.partition("[")[0] in tiers.security_tests() for node in cases[0].listchain())
    guards = [case for case in cases if is_cited or case.get_closest_marker("security")]
    if guards and not any(_find_tier(case) in tiers.IN_CI for case in guards):
        raise pytest.Collector.CollectError(f"{function} is a security test, of which CI must run a case")


def _keep(config: pytest.Config, items: list[pytest.Item], is_wanted: Callable[[pytest.Item], bool]) -> None:
    kept, others = [], []
    for item in items:
        (kept if is_wanted(item) else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = kept


def _find_tier(item: pytest.Item) -> str:
    return tiers.tier(item.path, {marker.name for marker in item.iter_markers()})


def _list_subjects(item: pytest.Item) -> set[str]:
    found = tiers.subjects(item.path) | {str(marker.args[0]) for marker in item.iter_markers("measure")}
    return found | ({"properties"} if item.get_closest_marker("hypothesis") else set())


def _rank_slowest_first(item: pytest.Item) -> int:
    """Rank a test so that no worker is still busy with a slow one when the others have ended."""
    folder = item.path.relative_to(tiers.TESTS).parts[0]
    return SLOWEST.index(folder) if folder in SLOWEST else len(SLOWEST)
