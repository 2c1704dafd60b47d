"""Windows of uploads share one budget, and no upload is ever left without one."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from fedjob.transport.objects.chunks import WINDOW_CHUNKS
from fedjob.transport.objects.windows import BUDGET_CHUNKS, MOST_CHUNKS, Windows
from harness.sampling import count_examples


def settled(chunks_per_second: float, round_trip_seconds: float) -> int:
    """Return the window of an upload after five seconds over such a link."""
    windows, now = Windows(), 0.0
    window = windows.open("a", now)
    while now < 5.0:
        rate = min(chunks_per_second, window / round_trip_seconds)
        now += 1 / rate if now else round_trip_seconds
        windows.arrived("a", now)
        window = windows.grant("a")
    return window


def test_a_window_fits_its_link() -> None:
    """At the least, it holds what arrives during a round trip."""
    assert settled(1000.0, 0.002) == WINDOW_CHUNKS
    assert 24 < settled(240.0, 0.1) <= 2 * 25
    assert settled(1000.0, 0.1) == MOST_CHUNKS


def test_a_far_link_gets_the_largest_window_with_its_first_chunk() -> None:
    windows = Windows()
    assert windows.open("a", 0.0) == WINDOW_CHUNKS
    windows.arrived("a", 1.4)  # seven round trips of slow start
    assert windows.grant("a") == MOST_CHUNKS


def test_a_newcomer_gets_its_share_once_the_others_have_given_back_theirs() -> None:
    windows = Windows(20)
    assert windows.open("a", 0.0) == 16
    assert windows.open("b", 0.0) == 4
    assert windows.grant("a") == 10
    assert windows.grant("b") == 10
    windows.close("a")
    assert windows.grant("b") == 16


EVENTS = st.lists(st.tuples(st.sampled_from(["open", "arrived", "grant", "close"]), st.integers(0, 30)), max_size=80)


@settings(max_examples=count_examples(200))
@given(EVENTS, st.integers(1, 40))
def test_the_budget_holds_and_nobody_starves(events: list[tuple[str, int]], budget: int) -> None:
    windows, granted = Windows(budget), dict[int, int]()
    for number, (event, upload) in enumerate(events):
        now = number / len(events)  # none is stalled
        if event == "close":
            windows.close(upload)
            granted.pop(upload, None)
        elif event == "open" and upload not in granted:
            granted[upload] = windows.open(upload, now)
        elif event == "arrived" and upload in granted:
            windows.arrived(upload, now)
        elif upload in granted:
            granted[upload] = windows.grant(upload)
        assert sum(granted.values()) <= budget + len(granted)
        assert all(window >= 1 for window in granted.values())
    for _ in range(2):  # one round of acknowledgements later, the shares are fair
        granted = {upload: windows.grant(upload) for upload in granted}
    assert all(window >= min(budget // len(granted), WINDOW_CHUNKS) for window in granted.values())


def test_stalled_transfers_take_nothing_from_the_others_and_the_total_stays_bounded() -> None:
    windows, granted = Windows(), {}
    for now in range(40):  # each second, one more site asks for all that it can get, and then moves no chunk
        granted |= {site: windows.lease(site, MOST_CHUNKS, now) for site in range(now + 1)}
        assert sum(granted.values()) <= 2 * BUDGET_CHUNKS + len(granted)
    for now in range(40, 44):
        granted |= {site: windows.lease(site, MOST_CHUNKS, now) for site in granted}
    for now in range(44, 48):
        windows.progressed("reader", now)
        assert windows.lease("reader", MOST_CHUNKS, now) == MOST_CHUNKS
