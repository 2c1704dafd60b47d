"""What alerts and a team's webhook learn from the status of a job."""

from datetime import UTC, datetime, timedelta

import pytest

from fedjob_operator.controllers.federatedjob.news import find_news, write_message
from fedjob_operator.resources.awaited import find_wait
from fedjob_operator.resources.observed import stamp

THEN = datetime(2030, 1, 1, tzinfo=UTC)
LATER = THEN + timedelta(minutes=5)
PRIVATE = "patient 4711"
TRAINS = {"name": "a", "state": "Running", "reason": "Running", "training": "Training"}
RESTS = {"name": "a", "state": "Accepted", "training": "Training"}
CRASHES = {"name": "b", "state": "Starting", "reason": "RestartBudgetExhausted", "message": PRIVATE}
LOST = {"name": "b", "state": "Running", "reason": "Running", "training": "Lost"}
OVERDUE = {"progress": {"conditions": [{"type": "RoundOverdue"}]}}
OUTAGE = {"outage": {"sites": ["b"], "startTime": stamp(THEN)}}


def job(*sites, status=(), name="j", **reasons):
    reasons = {"Admitted": "Admitted", "ServerReady": "Ready", "QuorumReached": "WaitingForSites", **reasons}
    conditions = [
        {"type": kind, "status": str(kind == "Failed"), "reason": reason, "message": PRIVATE}
        | {"lastTransitionTime": stamp(THEN)}
        for kind, reason in reasons.items()
    ]
    status = {"conditions": conditions, "sites": sites, **dict(status)}
    return {"metadata": {"name": name, "uid": name}, "spec": {}, "status": status}


@pytest.mark.parametrize(
    ("waiting", "sites"),
    [
        (job(TRAINS, LOST), {"b": "NotConnected"}),
        (job(RESTS, CRASHES, ServerReady="NoSiteYet"), {"b": "RestartBudgetExhausted"}),
        (job(TRAINS, CRASHES, status=OUTAGE, QuorumReached="Reached"), {"b": "RestartBudgetExhausted"}),
        (job(TRAINS, status=OVERDUE, QuorumReached="Reached"), {"a": "RoundOverdue"}),
        (job(RESTS, ServerReady="NoSiteYet", SitesAvailable="WaitingForSite"), {}),
    ],
)
def test_a_job_waits_for_the_sites_that_hold_it_up(waiting, sites):
    assert find_wait(waiting).sites == sites


@pytest.mark.parametrize(
    "reasons",
    [
        {"QuorumReached": "Reached"},
        {"Admitted": "Suspended"},
        {"Admitted": "WaitingForTurn"},
        {"ServerReady": "ImagePull"},
    ],
)
def test_a_job_that_trains_or_is_held_up_at_the_hub_waits_for_no_site(reasons):
    assert find_wait(job(TRAINS, LOST, **reasons)) is None


def test_a_long_wait_is_announced_once_in_each_round():
    def in_round(number, **status):
        return job(
            TRAINS, CRASHES, status={"runningTime": stamp(THEN), "progress": {"completedRounds": number}} | status
        )

    assert find_news(in_round(3), LATER - timedelta(seconds=1)) is None
    news = find_news(in_round(3), LATER)
    assert news.text == "waits for `b (RestartBudgetExhausted)`"
    assert find_news(in_round(3, announced=news.mark), LATER) is None
    assert find_news(in_round(4, announced=news.mark), LATER) is not None


def test_a_round_past_its_deadline_is_announced_at_once():
    assert find_news(job(TRAINS, status=OVERDUE, QuorumReached="Reached"), THEN).text == "waits for `a (RoundOverdue)`"


def test_each_recent_end_is_announced_once_and_quotes_no_message():
    ended = {"completionTime": stamp(THEN)}
    failure = find_news(job(CRASHES, status=ended, Failed="QuorumNotMet"), LATER)
    partial = find_news(job(CRASHES, status=ended | {"missingSites": ["b"]}, name="k"), LATER)
    assert write_message("t", [partial, failure])["text"].splitlines() == [
        "fedjob: job `t/j` failed: `QuorumNotMet`",
        "fedjob: job `t/k` is complete, but its result lacks `b`",
    ]
    told = {"announced": failure.mark}
    assert find_news(job(status=ended | told, Failed="QuorumNotMet"), LATER) is None
    assert find_news(job(status={"completionTime": stamp(LATER)} | told, Failed="QuorumNotMet"), LATER) is not None
    assert find_news(job(status=ended), THEN + timedelta(days=2)) is None


def test_a_job_does_not_announce_the_end_that_it_has_adopted():
    adopter = job(status={"completionTime": stamp(THEN)}, Failed="QuorumNotMet")
    adopter["metadata"]["creationTimestamp"] = stamp(LATER)
    assert find_news(adopter, LATER) is None


def test_a_long_message_names_failures_first():
    ended = {"completionTime": stamp(THEN)}
    jobs = [*(job(status=ended, name=f"j{n}") for n in range(99)), job(status=ended, name="z", Failed="Crashed")]
    lines = write_message("t", [find_news(each, LATER) for each in jobs])["text"].splitlines()
    assert (lines[0], lines[10:]) == ("fedjob: job `t/z` failed: `Crashed`", ["and 90 more; see `kubectl get fj -n t`"])
