"""For all tests: tiers, subjects, skips and the settings of property tests. See docs/contributing/tests.md."""

from __future__ import annotations

import gc
import os

import pytest
from hypothesis import settings

from harness import tiers
from harness.patience import SCALE

# How long an example takes depends on what else the machine does: no test asserts timings.
# A check of a change draws its examples from a fixed seed; `make fuzz` and `make nightly` search for new ones.
settings.register_profile("untimed", deadline=None, derandomize=not {"FUZZ_EXAMPLES", "FULL"} & os.environ.keys())
settings.load_profile("untimed")

# Idle threads of numpy's BLAS spin: a tenth of a second in each of the processes that tests start.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")

# Imports, collected tests and syntax trees live to the end, so frequent collections free nothing.
gc.set_threshold(50_000)

# Results must not depend on the user's terminal, proxy or cluster.
for name in ("COLUMNS", "LINES", "FORCE_COLOR", "NO_COLOR", "PY_COLORS", "TTY_COMPATIBLE", "GITHUB_ACTIONS"):
    os.environ.pop(name, None)
if {"http_proxy", "https_proxy", "all_proxy", "grpc_proxy"} & {name.lower() for name in os.environ}:
    for name in ("no_proxy", "NO_PROXY", "no_grpc_proxy"):
        os.environ[name] = f"localhost,127.0.0.1,::1,{os.environ.get(name, '')}".rstrip(",")
os.environ["KUBECONFIG"] = str(tiers.ROOT / "build" / "no-kubeconfig")

SLOWEST = ("chaos", "benchmarks", "examples", "process")  # folders


@pytest.hookimpl(tryfirst=True)  # before `-m` selects by marker
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark each test with its tier, and keep those of the subjects in ONLY."""
    for item in items:
        markers = {marker.name for marker in item.iter_markers()}
        tier = tiers.tier(item.path, markers)
        item.add_marker(tier)
        names = {item.nodeid.partition("::")[0], item.nodeid.partition("[")[0]}
        if tier == "nightly" and ("security" in markers or names & tiers.security_tests()):
            raise pytest.UsageError(f"{item.nodeid} is a security test, which CI must run; remove its marker nightly")
    if wanted := set(os.environ.get("ONLY", "").replace(",", " ").split()):
        config.hook.pytest_deselected(items=[item for item in items if not wanted & _subjects(item)])
        items[:] = [item for item in items if wanted & _subjects(item)]
    # The slowest first, so that no worker is still busy with one when the others have ended.
    items.sort(
        key=lambda item: SLOWEST.index(f) if (f := item.path.relative_to(tiers.TESTS).parts[0]) in SLOWEST else 9
    )


def pytest_collection_finish(session: pytest.Session) -> None:
    """Scale each test's timeout, after all conftest files have set theirs."""
    for item in session.items:
        own = item.get_closest_marker("timeout")
        seconds = own.args[0] if own else session.config.getoption("timeout")
        seconds = float(session.config.getini("timeout") if seconds is None else seconds)
        item.add_marker(pytest.mark.timeout(seconds * SCALE), append=False)


@pytest.fixture(autouse=True, scope="module")
def _frozen_heap() -> None:
    """Hide what is already loaded from `gc.collect` and `gc.get_objects`, which the product calls, for speed."""
    gc.collect()
    gc.freeze()


def _subjects(item: pytest.Item) -> set[str]:
    found = tiers.subjects(item.path) | {str(marker.args[0]) for marker in item.iter_markers("measure")}
    return found | ({"properties"} if item.get_closest_marker("hypothesis") else set())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Fail a test that is skipped for a reason that CI does not accept."""
    return _unless_listed((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    """Likewise for a whole file."""
    return _unless_listed((yield))


def _unless_listed(report):
    is_expected_failure = hasattr(report, "wasxfail")  # which pytest reports as skipped too
    if report.skipped and not is_expected_failure and os.environ.get("FEDJOB_STRICT_SKIPS"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if reason not in tiers.LISTED_SKIPS:
            report.outcome = "failed"
            report.longrepr = f"skipped for a reason that tests/harness/tiers.py does not list: {reason}"
    return report
