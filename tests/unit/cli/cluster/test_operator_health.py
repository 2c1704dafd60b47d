"""Detection of a missing operator."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fedjob.cluster.status.operator_health import lapsed, unseen, unseen_since

NOW = datetime(2030, 1, 1, 12, tzinfo=UTC)


def at(seconds_ago: float) -> str:
    return f"{NOW - timedelta(seconds=seconds_ago):%Y-%m-%dT%H:%M:%SZ}"


def job(generation: int, observed: int | None) -> Any:
    writes = [{"time": at(60)}, {"time": at(1), "subresource": "status"}]
    metadata = {
        "name": "digits",
        "namespace": "team-a",
        "generation": generation,
        "creationTimestamp": at(3600),
        "managedFields": writes,
    }
    return {"metadata": metadata, **({"status": {"observedGeneration": observed}} if observed is not None else {})}


@pytest.mark.parametrize(
    ("generation", "observed", "since"),
    [(1, None, 60.0), (2, 1, 60.0), (2, 2, None)],
)
def test_a_job_counts_as_unseen_from_its_last_change(
    generation: int, observed: int | None, since: float | None
) -> None:
    found = unseen_since(job(generation, observed))
    assert (found and NOW.timestamp() - found) == since


def test_the_message_for_an_unseen_job_has_causes_and_a_next_step() -> None:
    text = unseen(job(1, None), 60.0, "")
    assert "no operator has picked up digits for 1 min 00 s" in text
    assert "none watches namespace team-a" in text
    assert text.endswith("kubectl -n fedjob-system get pods")


@pytest.mark.parametrize(("renewed", "acts"), [(at(2), True), (at(29), True), (at(31), False), (None, False)])
def test_an_expired_lease_means_that_no_operator_is_active(renewed: str | None, acts: bool) -> None:
    spec = {"leaseDurationSeconds": 10, **({"renewTime": renewed} if renewed else {})}
    text = lapsed({"metadata": {"namespace": "hub"}, "spec": spec}, NOW.timestamp())
    assert (text == "") == acts
    assert acts or text.endswith("kubectl -n hub get pods")
