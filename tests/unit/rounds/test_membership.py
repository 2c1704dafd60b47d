"""A site in the status of a job, from its first connection to the end."""

from __future__ import annotations

import pytest

from fedjob.api.result import Absence
from fedjob.server.rounds.membership import Member, reset_lost_timers, silence
from fedjob.telemetry.records import SiteRound, SiteState


def shown(site: Member, now: float = 0.0) -> tuple[str, str, int, int]:
    return site.shown(now), site.message, site.done_bytes, site.total_bytes


def test_a_round_of_a_site() -> None:
    """Each step shows in the status, and the history has its duration and its bytes."""
    site = Member("a")
    assert shown(site) == ("Absent", "", 0, 0)
    site.ask(5.0)
    assert shown(site) == ("Absent", "", 0, 0)
    site.connect("stream")
    assert (shown(site), site.lines) == (("Waiting", "", 0, 0), 1)
    site.why = Absence("Declined", "from before")
    site.ask(10.0)
    assert shown(site) == ("Waiting", "", 0, 0)
    site.fetch(11.0, 3, 8)
    assert shown(site) == ("Downloading", "", 3, 8)
    site.fetch(12.00004, 8, 8)
    assert shown(site) == ("Training", "", 8, 8)
    site.upload(15.0, 1, 9)
    site.upload(16.0, 9, 9)
    assert shown(site) == ("Uploading", "", 9, 9)
    site.examples, site.metrics, site.bytes_down, site.bytes_up = 7.0, {"loss": 0.5}, 8, 9
    assert site.round_record(17.5) == SiteRound(
        examples=7.0,
        metrics={"loss": 0.5},
        bytes_down=8,
        bytes_up=9,
        seconds_down=2.0,
        seconds_train=3.0,
        seconds_up=2.5,
    )
    site.settle("Answered")
    assert shown(site) == ("Answered", "", 0, 0)
    site.ask(20.0)
    assert site.round_record(20.5) == SiteRound(
        examples=7.0,
        metrics={"loss": 0.5},
        bytes_down=8,
        bytes_up=9,
        seconds_down=0.0,
        seconds_train=0.5,
        seconds_up=0.0,
    ), "a small result comes at once"


def test_times_of_a_result_that_was_on_its_way_before_are_never_negative() -> None:
    site = Member("a", asked_at=5.0, fetched_at=9.0, sending_at=8.0)
    assert (site.round_record(7.0).seconds_train, site.round_record(7.0).seconds_up) == (0.0, 0.0)


@pytest.mark.parametrize(
    ("state", "gone", "back"),
    [
        ("Waiting", "Lost", "Waiting"), ("Training", "Lost", "Waiting"), ("Answered", "Answered", "Answered"),
        ("Declined", "Declined", "Declined"), ("Refused", "Refused", "Refused"), ("Left", "Left", "Waiting"),
        ("Absent", "Lost", "Waiting"),
    ],
)  # fmt: skip
def test_a_site_that_goes_and_comes_back(state: str, gone: str, back: str) -> None:
    """What it has done in the round stays."""
    site = Member("a", stream="old", state=state, why=Absence("Declined", "why"))  # type: ignore[arg-type]
    site.disconnect(3.0)
    assert (site.stream, site.gone_since, site.state) == (None, 3.0, gone)
    site.connect("new")
    assert (site.state, site.message) == (back, "")


def test_a_renewed_certificate_shows_only_if_the_site_does_not_come_back() -> None:
    site = Member("a", stream="old", state="Training", done_bytes=8, total_bytes=8, asked_at=1.0)
    site.moving = True
    site.disconnect(5.0)
    assert [site.shown(now) for now in (5.0, 14.9, 15.0)] == ["Training", "Training", "Lost"]
    site.connect("new")
    site.ask(6.0)  # it has the task already
    assert (site.state, site.done_bytes, site.asked_at) == ("Training", 8, 1.0)
    site.moving = False
    site.disconnect(7.0)
    assert site.shown(7.0) == "Lost"


@pytest.mark.parametrize("settled", ["Answered", "Declined", "Refused"])
@pytest.mark.parametrize(("moving", "away"), [(False, "Lost"), (True, "Waiting")])
def test_a_result_is_not_shown_for_the_next_task_of_a_site_that_is_away(
    settled: SiteState, moving: bool, away: str
) -> None:
    site = Member("a", stream="old", lines=1, state=settled, moving=moving)
    site.disconnect(1.0)
    site.ask(2.0)
    assert site.shown(2.0) == away
    site.connect("new")
    assert site.state == "Waiting"


def test_a_result_of_a_departed_site_is_not_shown_for_the_next_task() -> None:
    site = Member("a", state="Answered", left=Absence("R", "m"))  # as a restarted server finds it
    site.ask(1.0)
    assert site.state == "Left"


def test_a_renewed_certificate_does_not_hide_a_result() -> None:
    site = Member("a", state="Answered", state_before="Training", moving=True)
    site.connect("new")
    assert site.state == "Answered"


def test_who_has_hung_up() -> None:
    """All know of the end, have departed, or have been gone for long."""
    assert not Member("a", stream="open", told=True, left=Absence("R", "m")).has_hung_up(9.0)
    assert Member("a", told=True, gone_since=9.0).has_hung_up(9.0)
    assert Member("a", left=Absence("R", "m"), gone_since=9.0).has_hung_up(9.0)
    assert Member("a", gone_since=8.9).has_hung_up(9.0)
    assert not Member("a", gone_since=9.0).has_hung_up(9.0)


def test_a_site_that_departs_keeps_its_reason() -> None:
    site = Member("a", stream="open", state="Training")
    site.leave(Absence("ScriptFailed", "KeyError: 'x'"))
    assert (site.stream, site.state) == (None, "Left")
    assert site.why == site.said == Absence("ScriptFailed", "KeyError: 'x'")
    assert silence(site) == "KeyError: 'x' (no result when the round closed)"


def test_timers_are_reset_after_an_outage_of_all_sites_alone() -> None:
    away, here = Member("a", gone_since=1.0), Member("b", stream="open")
    reset_lost_timers([away, here], 1000.0, 100.0)
    assert away.gone_since == 1.0
    reset_lost_timers([away], 1000.0, 100.0)
    assert away.gone_since == 930.0
    reset_lost_timers([away], 1000.0, 20.0)
    assert away.gone_since == 1000.0


def test_a_site_with_a_journalled_result_is_not_lost_before_it_has_connected() -> None:
    site = Member("a")
    site.settle("Answered")
    site.ask(5.0)
    assert site.shown(5.0) == "Absent"
