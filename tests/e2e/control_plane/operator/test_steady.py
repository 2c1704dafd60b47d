"""Running jobs in a steady state: the operator writes nothing, according to the API server's audit log."""

from __future__ import annotations

import time
from collections import Counter
from datetime import UTC, datetime
from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER

WRITES = ("create", "update", "patch", "delete")


@pytest.mark.nightly
@pytest.mark.measure("O1")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("jobs", "seconds", "relist"), [(5, 40.0, 15.0), pytest.param(100, 600.0, 300.0, marks=pytest.mark.full)]
)
def test_a_steady_state_causes_no_writes(
    plane: Any, admin: Any, namespace: str, start_operator: Any, submit: Any, kubelet: Any, until: Any, measured: Any,
    jobs: int, seconds: float, relist: float,
) -> None:  # fmt: skip
    """The window includes relists."""
    operator = start_operator("--resync-seconds", str(relist))
    made = [submit(f"job-{number}") for number in range(jobs)]
    kubelet.run_all(SERVER, jobs)
    kubelet.run_all(CLIENT, 2 * jobs)
    for job in made:
        until("its sites to run", lambda job=job: _all_run(job), 300.0)
        job.report()
    for job in made:
        job.wait("QuorumReached", "True", "Reached")
    site = made[0].raw["spec"]["sites"][0]["name"]
    until("the site to count them", lambda: _active(admin.get(names.FEDERATED_SITE, "fedjob-system", site)) == jobs)
    until("the policy to count them", lambda: _active(admin.get(names.SITE_POLICY, namespace, "default")) == 2 * jobs)
    until("an empty queue", lambda: _passes(operator) == _passes(operator))
    since = datetime.now(UTC).isoformat()
    began = time.monotonic()
    until("the window to be over", lambda: time.monotonic() - began >= seconds, seconds + 60.0)
    calls = Counter(
        (event["verb"], event["objectRef"]["resource"])
        for event in plane.audit("operator")
        if event["requestReceivedTimestamp"] >= since and "objectRef" in event
    )
    writes = {f"{verb} {kind}": n for (verb, kind), n in calls.items() if verb in WRITES and kind != "leases"}
    leases = sum(n for (verb, kind), n in calls.items() if verb in WRITES and kind == "leases")
    lists = sum(n for (verb, _), n in calls.items() if verb == "list")
    measured(
        sum(writes.values()), "writes", "0", met=not writes,
        jobs=jobs, window_seconds=seconds, lease_renewals=leases, lists=lists, calls=sum(calls.values()),
    )  # fmt: skip
    assert writes == {}
    assert leases > 0
    assert lists > 0


def _active(raw: Any) -> int:
    return int((raw.get("status") or {}).get("activeJobs", -1))


def _all_run(job: Any) -> bool:
    sites = job.status.get("sites") or ()
    return len(sites) == 2 and all(site["state"] == "Running" for site in sites)


def _passes(operator: Any) -> float:
    """Return the number of reconciles so far, after a short pause."""
    time.sleep(0.5)
    lines = [line for line in operator.scrape().splitlines() if line.startswith("fedjob_reconcile_total{")]
    return sum(float(line.rsplit(" ", 1)[1]) for line in lines)
