"""Many jobs with a quota for a few: they queue, each reports what it waits for, and all complete."""

from __future__ import annotations

import os
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.names import FEDERATED_JOB, POD
from harness import proc
from harness.kubernetes.cluster import cgroups, installation, job_fixture
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import HOSPITALS, TEAM
from harness.kubernetes.helm import ROOT, Helm
from harness.kubernetes.kube import until

ROUNDS = 1
AT_ONCE = 4
ALL_SECONDS = 3000.0
MOST_WRITES = 60  # of the operator per job, for any number of jobs
QUOTA = "few-pods"


@pytest.fixture
def crowded(cluster: Cluster, hub: Helm) -> Iterator[Cluster]:
    """The team's namespace, with a quota for the server and client of as many jobs as the hub lets run."""
    chart, place = str(ROOT / "charts" / "fedjob"), ("--namespace", SYSTEM)
    hub.run("upgrade", "fedjob", chart, *place, "--reuse-values", "--set", f"jobsAtOnce={AT_ONCE}", "--wait")
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": QUOTA, "namespace": TEAM}}
    cluster.apply({**quota, "spec": {"hard": {"pods": str(2 * AT_ONCE)}}})
    yield cluster
    jobs = f"/apis/{names.API_VERSION}/namespaces/{TEAM}/federatedjobs?labelSelector=test%3Dqueue"
    cluster.plane.kubectl("delete", "--raw", jobs)  # one request, as kubectl limits its rate
    cluster.plane.kubectl("delete", "resourcequota", "--namespace", TEAM, QUOTA)
    hub.run("upgrade", "fedjob", chart, *place, "--reuse-values", "--set", "jobsAtOnce=0", "--wait")


@pytest.mark.measure("C5")
@pytest.mark.timeout(ALL_SECONDS + 600)
@pytest.mark.nightly
@pytest.mark.parametrize("number", [8, pytest.param(200, marks=pytest.mark.full)])
def test_many_jobs_take_turns_and_all_complete(crowded: Cluster, measured: Any, number: int) -> None:
    began, before = time.monotonic(), _writes(crowded)
    crowded.apply(*(_job(f"queued-{i:03}") for i in range(number)))
    seen: Counter[str] = Counter()

    def all_over() -> bool:
        time.sleep(number / 200)  # listing many jobs loads the API server, so poll less often
        jobs = crowded.admin.list(FEDERATED_JOB, TEAM, "test=queue")
        states = [_stand(job) for job in jobs]
        assert len(jobs) == number, "a job is lost"
        assert states.count("Failed") == 0, [job["status"] for job in jobs if _stand(job) == "Failed"]
        assert number - states.count("waits") - states.count("Complete") <= AT_ONCE, states
        seen.update(states)
        return states.count("Complete") == number

    until("all jobs to be complete", all_over, ALL_SECONDS)
    took, writes = time.monotonic() - began, _writes(crowded) - before
    assert seen["waits"], "none ever waited"
    assert writes / number <= MOST_WRITES
    detail = {
        "jobs": number, "at_once": AT_ONCE, "seconds": round(took), "writes_per_job": round(writes / number, 1),
        **_usage(crowded), "load": [f"{load:.2f}" for load in os.getloadavg()],
    }  # fmt: skip
    measured(number, "jobs at once, all complete", str(number), True, **detail)


def _job(name: str) -> dict[str, Any]:
    small = {"limits": {"memory": "256Mi"}, "requests": {"cpu": "5m", "memory": "64Mi"}}
    spec = {
        "workflow": {"rounds": ROUNDS},
        "trainer": {"files": {"train.py": job_fixture.TINY}, "resources": small},
        "sites": [{"name": HOSPITALS[0]}],
    }
    metadata = {"name": name, "namespace": TEAM, "labels": {"test": "queue"}}
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": metadata, "spec": spec}


def _stand(job: Any) -> str:
    """Return whether a job is Complete, Failed, waiting with a reason, or running."""
    conditions = {c["type"]: c for c in job.get("status", {}).get("conditions") or ()}
    for end in ("Complete", "Failed"):
        if conditions.get(end, {}).get("status") == "True":
            return end
    admitted = conditions.get("Admitted", {})
    if not conditions or admitted.get("status") == "False":
        assert admitted.get("reason") in (None, "WaitingForTurn"), admitted
        assert not conditions or f"{AT_ONCE} jobs per namespace run at a time" in admitted["message"]
        return "waits"
    return "runs"


def _writes(cluster: Cluster) -> float:
    """Return the number of the operator's writes since its pods started, without those to the lease."""
    return sum(
        float(number)
        for text in _of_operators(cluster, _metrics)
        for labels, number in re.findall(r"fedjob_api_requests_total{([^}]*)} (\S+)", text)
        if 'verb="GET"' not in labels and 'resource="leases"' not in labels
    )


def _usage(cluster: Cluster) -> dict[str, float]:
    """Return the usage of the operator's busiest pod: CPU seconds, and peak memory in MiB."""
    return max(_of_operators(cluster, _used), key=lambda used: used["operator_cpu_seconds"])


def _of_operators(cluster: Cluster, read: Callable[[Cluster, Any], Any]) -> list[Any]:
    pods = cluster.admin.list(POD, SYSTEM, installation.SELECTOR)
    stay = [p for p in pods if p["status"].get("phase") == "Running" and "deletionTimestamp" not in p["metadata"]]
    return [read(cluster, pod) for pod in stay]


def _metrics(cluster: Cluster, pod: Any) -> str:
    """Scrape from inside the pod, as the network policies admit only the monitoring namespace."""
    url = f"http://127.0.0.1:{names.METRICS_PORT}/metrics"
    code = f"import urllib.request; print(urllib.request.urlopen({url!r}).read().decode())"
    return cluster.plane.kubectl("exec", "--namespace", SYSTEM, pod["metadata"]["name"], "--", "python", "-c", code)


def _used(cluster: Cluster, pod: Any) -> dict[str, float]:
    node = cluster.node(pod["spec"]["nodeName"])
    pids = cgroups.pids(node.namespace, pod["metadata"]["uid"])
    peak = max((proc.memory_bytes(pid, "VmHWM") for pid in pids), default=0)
    return {"operator_cpu_seconds": round(sum(map(proc.cpu_seconds, pids)), 1), "operator_mib": round(peak / 2**20)}
