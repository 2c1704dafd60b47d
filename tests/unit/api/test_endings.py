"""How a server handles scripts that are not restarted: its messages, and that it does not wait for them."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from fedjob.api.endings import SCRIPT_ENDED, Exit, unreachable
from fedjob.api.result import Absence, JobResult
from fedjob.errors import JobFailed
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.telemetry.records import RoundRecord

LOOP = "receive and send in `while fedjob.is_running()`"


def coordinator(folder: Path, *required: str, wait_seconds: float = 0.0) -> Coordinator:
    """A server for the sites a and b, whose timeouts are all far longer than a test."""
    return Coordinator("ab", frozenset(required), Limits(600.0, wait_seconds, 600.0, 600.0, 6000.0), folder)


def joined(of: Coordinator, site: str) -> None:
    """Connect and disconnect a process of the site."""

    def push(_: object) -> None: ...

    SiteEvents(of).connect(site, 1, push)
    SiteEvents(of).disconnect(site, push)


@pytest.mark.parametrize(
    ("init", "rounds", "says"),
    [
        (False, 0, f"the script ended without training: call fedjob.init(), then {LOOP}"),
        (True, 0, f"the script ended after fedjob.init() without a result: {LOOP}, which ends with the job"),
        (True, 1, f"the script ended after 1 round, before the job: {LOOP}, which ends with the job"),
        (False, 2, f"the script ended after 2 rounds, before the job: {LOOP}, which ends with the job"),
    ],
)
def test_a_script_that_ended_early_gets_a_next_step(init: bool, rounds: int, says: str, tmp_path: Path) -> None:
    """Rounds of an earlier server process count."""
    server = coordinator(tmp_path)
    server.restore_contributions([RoundRecord(number, contributors=("a",)) for number in range(rounds)])
    if init:
        joined(server, "a")
    SiteEvents(server).gone("a", SCRIPT_ENDED, "")
    site = server.sites()[0]
    assert (site.state, site.message) == ("Left", f"ScriptEnded: {says}")


def test_a_connected_process_overrides_the_hubs_final_notice(tmp_path: Path) -> None:
    server = coordinator(tmp_path)
    SiteEvents(server).connect("a", 1, lambda _: None)
    SiteEvents(server).gone("a", "Refused", "no image of this name")
    assert server.sites()[0].left is None
    SiteEvents(server).gone("b", "Refused", "no image of this name")
    assert server.sites()[1].left == Absence("Refused", "no image of this name")
    joined(server, "b")
    assert server.sites()[1].left is None


def test_a_script_that_ends_after_the_job_is_no_failure(tmp_path: Path) -> None:
    server = coordinator(tmp_path)
    server.end(JobResult("Complete", "RoundsCompleted"))
    SiteEvents(server).gone("a", SCRIPT_ENDED, "")
    assert server.sites()[0].left is None


def test_a_server_does_not_wait_for_sites_if_too_few_remain(tmp_path: Path) -> None:
    server = coordinator(tmp_path)
    for name in "ab":
        SiteEvents(server).gone(name, "RestartBudgetExhausted", "ImportError: x (3 restarts used up)")
    with pytest.raises(JobFailed) as failure:
        server.await_sites(1)
    why = "0 of 2 sites remain, quorum is 1; a, b: ImportError: x (3 restarts used up)"
    assert (failure.value.reason, failure.value.message) == ("QuorumUnreachable", why)


def test_a_server_does_not_wait_for_others_without_a_required_site(tmp_path: Path) -> None:
    server = coordinator(tmp_path, "a")
    SiteEvents(server).gone("a", SCRIPT_ENDED, "")
    with pytest.raises(JobFailed, match=r"^RequiredSiteFailed: a: the script ended without training: "):
        server.await_sites(2)


def test_a_job_does_not_wait_for_scripts_that_have_ended(tmp_path: Path) -> None:
    server = coordinator(tmp_path, wait_seconds=600.0)
    for name in "ab":
        SiteEvents(server).gone(name, SCRIPT_ENDED, "")
    with pytest.raises(JobFailed, match=r"^QuorumUnreachable: 0 of 2 sites remain"):
        server.await_sites(2)


def test_a_process_killed_by_a_signal_has_no_error_message() -> None:
    assert str(Exit(128 + signal.SIGSEGV, "epoch 3")) == "signal SIGSEGV"
    assert str(Exit(3, "no data")) == "exit code 3: no data"
    assert str(Exit(255)) == "exit code 255"


def test_only_an_uncaught_exception_stands_for_its_exit_code() -> None:
    assert Exit(1, "KeyError: 'x'").cause == "KeyError: 'x'"
    assert Exit(1).cause == "exit code 1"
    assert Exit(3, "no data").cause == "exit code 3: no data"


def test_a_quorum_is_reachable_while_enough_sites_remain() -> None:
    assert unreachable(3, 2, ["b"], {"a": "R: m"}) is None
    assert unreachable(3, 2, ["b"], {"a": "R: m", "c": "R: m"}) == (
        "QuorumUnreachable",
        "1 of 3 sites remain, quorum is 2; a, c: R: m",
    )
    assert unreachable(3, 1, ["b"], {"a": "R: m", "b": "R: n"}) == ("RequiredSiteFailed", "b: R: n")
