"""A run's records and a job's status agree on the sites that a result lacks."""

import pytest

from fedjob.telemetry import missing_sites, participation
from fedjob.telemetry.records import Details, JobRef, Missing, RoundRecord, SiteStatus, Status


def record_round(number, outcome):
    """outcome: of site b; "sent", "unsampled", or the reason for its absence."""
    missing = () if outcome in ("sent", "unsampled") else (Missing("b", outcome, "why"),)
    return RoundRecord(
        round=number, kind="Train", contributors=("a", "b") if outcome == "sent" else ("a",), missing=missing
    )


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        ("sent sent", ""),
        ("unsampled unsampled", ""),
        ("sent DeadlineExceeded sent", ""),
        ("DeadlineExceeded DeadlineExceeded sent", "the result lacks b in 2 of 3 rounds"),
        ("PeerLost sent sent", "the result lacks b in 1 of 3 rounds"),
        ("PeerLost PeerLost", "the result lacks b"),
        ("Declined", "the result lacks b"),
    ],
)
def test_a_result_lacks_a_site_that_was_away_but_not_an_occasional_straggler(rounds, expected):
    history = [record_round(number, outcome) for number, outcome in enumerate(rounds.split())]
    status = Status(JobRef("job"), sites=(SiteStatus("a"), SiteStatus("b")))
    entries = [
        {"name": name, "asked": part.asked, "answered": part.answered, "missedReason": part.cause and part.cause.reason}
        for name, part in participation.of(history).items()
    ]
    assert missing_sites.describe(missing_sites.find_in_records(status, history)) == expected
    assert (
        missing_sites.describe(missing_sites.find_in_resource({"spec": {}, "status": {"sites": entries}})) == expected
    )


def test_an_asynchronous_job_lacks_a_training_site_that_had_no_task():
    history = [RoundRecord(round=0, kind="Train", contributors=("a",), details=Details(staleness={"a": 0}))]
    status = Status(JobRef("job"), sites=(SiteStatus("a"), SiteStatus("b"), SiteStatus("c", evaluate_only=True)))
    job = {
        "spec": {"sites": [{"name": "a"}, {"name": "b"}, {"name": "c", "evaluateOnly": True}]},
        "status": {"sites": [{"name": "a", "asked": 1, "answered": 1, "staleness": 0}, {"name": "b"}, {"name": "c"}]},
    }
    assert missing_sites.find_in_records(status, history) == [missing_sites.MissingSite("b")]
    assert missing_sites.find_in_resource(job) == [missing_sites.MissingSite("b")]
