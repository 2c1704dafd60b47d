"""When the state of its watches makes a leader unready, and when it should give way."""

from __future__ import annotations

import pytest

from fedjob_operator import names
from fedjob_operator.kube.watch_state import WatchState

PODS, JOBS, OF_A_SITE = (names.POD, "hub"), (names.JOB, "hub"), (names.POD, "hospital")


class _Clock:
    now = 0.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return _Clock()


@pytest.fixture
def state(clock):
    """Two watches that have worked for a minute."""
    made = WatchState(clock)
    made.expect([PODS, JOBS])
    made.opened(PODS)
    made.opened(JOBS)
    clock.now += 60
    return made


def test_a_leader_is_ready_once_every_watch_is_open(clock):
    state = WatchState(clock)
    assert state.why_not_ready() == "the watches have not started"
    state.expect([PODS, JOBS])
    state.opened(PODS)
    assert state.why_not_ready() == "waiting for the watches of jobs"
    state.opened(JOBS)
    assert state.why_not_ready() == ""


def test_watches_that_never_start_become_hopeless_across_restarts(clock):
    state = WatchState(clock)
    for _ in range(4):
        assert state.why_hopeless() == ""
        state.expect([PODS])
        state.stopped("KeyError('no\nuser')")
        assert state.why_not_ready() == "cannot watch pods: KeyError('no user')"
        clock.now += 30
    assert state.why_hopeless() == state.why_not_ready()


def test_a_short_outage_does_not_count_and_a_long_one_does(state, clock):
    state.closed(PODS)
    state.failed(PODS, "503")
    clock.now += 29
    assert state.why_not_ready() == ""
    clock.now += 1
    assert state.why_not_ready() == "cannot watch pods: 503"
    state.opened(PODS)
    clock.now += 5
    assert state.why_not_ready() == ""


def test_streams_that_keep_ending_after_a_moment_are_an_outage(state, clock):
    for _ in range(41):
        state.closed(PODS)
        state.opened(PODS)
        clock.now += 3
    assert state.why_hopeless() == "cannot watch pods: the stream ends right after it opens"


def test_a_namespace_that_keeps_joining_and_leaving_does_not_count(state, clock):
    for watches in [[PODS, JOBS, OF_A_SITE], [PODS, JOBS]] * 50:
        state.stopped("")
        state.expect(watches)
        assert state.why_not_ready() == state.why_hopeless() == ""
        state.opened(PODS)
        state.opened(JOBS)
        clock.now += 2
