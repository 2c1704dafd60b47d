"""For all tests: environment, timeouts, skips and the settings of property tests. See docs/contributing/tests.md."""

from __future__ import annotations

import functools
import gc
import os

import pytest
import typer.main
import typer.testing
from hypothesis import settings

from harness import sampling, tiers
from harness.patience import SCALE

pytest_plugins = ["harness.selection"]

# How long an example takes depends on what else the machine does: no test asserts timings.
# A check of a change draws its examples from a fixed seed; `make fuzz` and `make nightly` search for new ones.
settings.register_profile(
    "untimed", deadline=None, derandomize=not sampling.SEARCHES, max_examples=sampling.count_examples(100)
)
settings.load_profile("untimed")

# Idle threads of numpy's BLAS spin: a tenth of a second in each of the processes that tests start.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
# Each of them would also read the metadata of all installed packages, in search of plugins for pydantic.
os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")

# Imports, collected tests and syntax trees live to the end, so frequent collections free nothing.
gc.set_threshold(50_000)

# CliRunner would build every command of the application again for each call.
typer.testing._get_command = functools.cache(typer.main.get_command)

# Results must not depend on the user's terminal, proxy or cluster.
for name in ("COLUMNS", "LINES", "FORCE_COLOR", "NO_COLOR", "PY_COLORS", "TTY_COMPATIBLE", "GITHUB_ACTIONS"):
    os.environ.pop(name, None)
if {"http_proxy", "https_proxy", "all_proxy", "grpc_proxy"} & {name.lower() for name in os.environ}:
    for name in ("no_proxy", "NO_PROXY", "no_grpc_proxy"):
        os.environ[name] = f"localhost,127.0.0.1,::1,{os.environ.get(name, '')}".rstrip(",")
os.environ["KUBECONFIG"] = str(tiers.ROOT / "build" / "no-kubeconfig")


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


@pytest.fixture
def _majority_quorum(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the rounds of `testing.run` proceed with a majority, for tests of how a round leaves out a site."""
    from fedjob import testing
    from fedjob.api import FailurePolicy

    policy = FailurePolicy(default_quorum="Majority", on_quorum_lost="Fail")
    monkeypatch.setitem(testing.run.__kwdefaults__, "failure_policy", policy)


@pytest.fixture
def _changing_participants(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `testing.run` open secure sums of different sites."""
    from fedjob import testing
    from fedjob.api import Acceptance

    defaults = testing.run.__kwdefaults__
    monkeypatch.setitem(defaults, "accept", (*defaults["accept"], Acceptance(reason="ParticipantsChanged")))
