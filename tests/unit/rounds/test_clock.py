"""A stopwatch counts each second that passes while it runs once, however often it is started."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from fedjob.server.rounds.clock import Stopwatch


@given(st.booleans(), st.lists(st.tuples(st.booleans(), st.integers(0, 1000))))
def test_only_the_time_in_which_it_runs_counts(running: bool, spans: list[tuple[bool, int]]) -> None:
    now = [0]
    watch = Stopwatch(running=running, now=lambda: now[0])
    for on, seconds in spans:
        watch.run(on=on)
        now[0] += seconds
    watch.add(7.0)
    assert watch.seconds == 7.0 + sum(seconds for on, seconds in spans if on)
