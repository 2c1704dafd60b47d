"""Results per site: counted from the history, and summarized in one bounded sentence."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from fedjob.base.failure import Failure
from fedjob.telemetry import participation
from fedjob.telemetry.records import Missing, Participation, RoundKind, RoundRecord

LOST = "PeerLost: not connected for 300 s"


def a_round(number: int, *answered: str, missing: tuple[str, ...] = (), kind: RoundKind = "Train") -> RoundRecord:
    """Return a record of the history."""
    lost = tuple(Missing(site, "PeerLost", "not connected for 300 s") for site in missing)
    return RoundRecord(number, kind, contributors=answered, missing=lost)


def test_rounds_are_counted_per_site_and_a_result_resets_the_missed_ones() -> None:
    history = [
        a_round(0, "a", missing=("b",)),
        a_round(1, "a", missing=("b",)),
        a_round(2, "a", "b"),
        a_round(3, "b", missing=("a",)),
        a_round(4, "b", missing=("a",), kind="Evaluate"),
    ]
    assert participation.of(history) == {"a": Participation(4, 3, 1, LOST), "b": Participation(4, 2, 0, LOST)}


def test_the_summary_starts_with_the_site_that_missed_the_most() -> None:
    lost = Failure("PeerLost", "not connected for 300 s")
    sites = {"a": Participation(3, 3), "b": Participation(3, 1, 2, LOST, lost), "c": Participation()}
    assert participation.summary(3, 3, sites) == (
        "3 of 3 rounds; b missed 2 of 3 rounds (not connected for 300 s); c had no task; no other site missed a round"
    )


def test_the_summary_claims_every_round_only_if_every_site_was_in_it():
    always, sampled = Participation(3, 3), Participation(2, 2)
    assert participation.summary(3, 5, {"a": always}) == "3 of 5 rounds; every site contributed to every round"
    assert participation.summary(3, 3, {"a": always, "b": sampled}).endswith("whenever it was selected")


SITES = st.dictionaries(
    st.integers(0, 10**62).map("s{}".format),
    st.builds(
        lambda answered, missed, why: Participation(answered + missed, answered, missed, why),
        st.integers(0, 10**5),
        st.integers(0, 10**5),
        st.text(max_size=500),
    ),
    max_size=256,
)


@given(SITES)
def test_the_summary_is_bounded_and_names_the_sites_that_missed_the_most(
    sites: dict[str, Participation],
) -> None:
    said = participation.summary(3, 3, sites)
    assert len(said) < 2000
    named = [name for name in sites if f"{name} missed" in said]
    assert len(named) == min(sum(part.answered < part.asked for part in sites.values()), 8)
    least = min((sites[name].asked - sites[name].answered for name in named), default=0)
    assert all(sites[name].asked - sites[name].answered <= least for name in sites if name not in named)
