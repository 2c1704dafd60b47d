"""Causes of missing results."""

from __future__ import annotations

import pytest

from fedjob.api.result import Absence
from fedjob.base.failure import Failure
from fedjob.base.text.absences import explain, grouped, root_cause

SPENT = "ValueError: BOOM (3 restarts used up)"
LOST = Absence("PeerLost", "in any words", Failure("RestartBudgetExhausted", SPENT))


@pytest.mark.parametrize(
    ("why", "said"),
    [
        (LOST, SPENT),
        (Absence("PeerLost", "in any words", Failure("Revoked", "by the hub")), "Revoked: by the hub"),
        (Absence("PeerLost", "not connected"), "not connected"),
        (Absence("ScriptFailed", "ValueError: first\nsecond"), "ValueError: first second"),
        (Absence("ScriptFailed", "ScriptEnded: is only its text"), "ScriptEnded: is only its text"),
        (Absence("NotFinite", "'w' holds NaN"), "NotFinite: 'w' holds NaN"),
    ],
)
def test_reasons_that_follow_from_the_cause_are_left_out(why: Absence, said: str) -> None:
    assert explain(root_cause(why)) == said


def test_a_long_cause_is_truncated_but_keeps_its_type() -> None:
    said = explain(Failure("ScriptFailed", "ValueError: " + "y" * 10_000_000))
    assert said.startswith("ValueError: yyy")
    assert said.endswith("…")
    assert len(said) <= 400


def test_sites_are_grouped_by_cause_with_the_most_frequent_first() -> None:
    whys = [("a", Absence("Declined", "no data")), ("b", LOST), ("c", LOST)]
    assert grouped(whys) == f"b, c: {SPENT}; a: Declined: no data"


def test_sites_that_name_themselves_share_their_cause() -> None:
    whys = [(site, Absence("Declined", f"by {site}", Failure("Declined", "no rows", site))) for site in "ab"]
    assert grouped(whys) == "a, b: Declined: no rows"


def test_the_text_stays_short_for_any_number_of_sites_and_causes() -> None:
    same = grouped((f"s{n:02d}", "no answer") for n in range(64))
    assert same == "s00, s01, s02, s03 and 60 more: no answer"
    each = grouped((f"s{n}", f"cause {n}") for n in range(9))
    assert each.endswith("; s4: cause 4; and 4 more sites for other reasons")
