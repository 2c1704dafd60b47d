"""Jobs with Kueue: a site's pods are preempted by an urgent job, and the model has the same bytes as without it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob_operator import names
from fedjob_operator.names import CLIENT, Kind
from harness.kubernetes.cluster import job_fixture, kueue
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.job_fixture import HOSPITALS, TEAM, Submitted
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import until

ROUNDS = 12
QUEUE, NORMAL, URGENT = "research", "normal", "urgent"
SITES = HOSPITALS[:2]
NODES = 2
API = "kueue.x-k8s.io/v1beta2"
WORKLOAD = Kind("Workload", "kueue.x-k8s.io", "v1beta2", "workloads")
POLICY = {"limits": {"pod": {"queueNames": [QUEUE], "priorityClassNames": [NORMAL, URGENT]}}}
pytestmark = pytest.mark.nightly


@pytest.fixture(scope="module")
def queued(cluster: Cluster, hub: Helm) -> Iterator[Cluster]:
    """The team's namespace with a queue for two sites of two pods each, and with two priorities."""
    with kueue.installed(cluster):
        flavors = [{"name": "any", "resources": [{"name": "pods", "nominalQuota": len(SITES) * NODES}]}]
        spec = {
            "namespaceSelector": {},
            "resourceGroups": [{"coveredResources": ["pods"], "flavors": flavors}],
            "preemption": {"withinClusterQueue": "LowerPriority"},
        }
        cluster.apply(
            {"apiVersion": API, "kind": "ResourceFlavor", "metadata": {"name": "any"}},
            {"apiVersion": API, "kind": "ClusterQueue", "metadata": {"name": "all"}, "spec": spec},
            {
                "apiVersion": API,
                "kind": "LocalQueue",
                "metadata": {"name": QUEUE, "namespace": TEAM},
                "spec": {"clusterQueue": "all"},
            },
            *(_priority(name, value) for name, value in ((NORMAL, 0), (URGENT, 1000))),
        )
        cluster.admin.patch(names.SITE_POLICY, TEAM, "default", {"spec": POLICY})
        yield cluster
        cluster.admin.patch(names.SITE_POLICY, TEAM, "default", {"spec": dict.fromkeys(POLICY)})


def _priority(name: str, value: int) -> dict[str, Any]:
    kind = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass"}
    return {**kind, "metadata": {"name": name}, "value": value, "preemptionPolicy": "Never"}


def test_a_job_that_is_preempted_once_has_the_same_bytes(queued: Cluster, tmp_path: Path) -> None:
    job = job_fixture.steady("yielding", ROUNDS, 1.0)
    job["spec"]["sites"] = [{"name": name} for name in SITES]
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))
    expected = job_fixture.local_model(tmp_path / "job.yaml", tmp_path)
    job["spec"]["trainer"]["nodes"] = NODES
    job["spec"]["scheduling"] = {"queueName": QUEUE, "priorityClassName": NORMAL}
    yielding = job_fixture.submit(queued, job)
    yielding.round_reached(2)
    ready = [{"Admitted", "PodsReady", "QuotaReserved"}] * len(SITES)
    until("Kueue to see the pods", lambda: [true_conditions(one) for one in workloads(yielding)] == ready)

    urgent = job_fixture.submit(queued, _urgent())
    until("a site to be preempted", lambda: any("Evicted" in true_conditions(one) for one in workloads(yielding)))
    until("the job to report it", lambda: "WaitingForQueue" in reasons(yielding))
    urgent.complete()
    yielding.complete()
    assert yielding.model() == expected
    assert yielding.history() == list(range(ROUNDS))
    assert yielding.restarts(CLIENT) == 0, "a preemption is no failure"
    until(
        "Kueue to have finished with both",
        lambda: all("Finished" in true_conditions(one) for job in (yielding, urgent) for one in workloads(job)),
    )


def _urgent() -> dict[str, Any]:
    spec = {
        "workflow": {"rounds": 1},
        "trainer": {"files": {"train.py": job_fixture.TINY}},
        "scheduling": {"queueName": QUEUE, "priorityClassName": URGENT},
        "sites": [{"name": HOSPITALS[2]}],
    }
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": "urgent"}, "spec": spec}


def workloads(job: Submitted) -> list[Any]:
    """Return the Workloads of a job, one per Job of a site."""
    jobs = {
        one["metadata"]["uid"]
        for one in job.kube.list(names.JOB, TEAM, f"{names.JOB_LABEL}={job.name},{names.ROLE_LABEL}={CLIENT}")
    }
    return [one for one in job.kube.list(WORKLOAD, TEAM) if one["metadata"]["ownerReferences"][0]["uid"] in jobs]


def true_conditions(workload: Any) -> set[str]:
    """Return the true conditions of a Workload."""
    return {c["type"] for c in workload.get("status", {}).get("conditions") or () if c["status"] == "True"}


def reasons(job: Submitted) -> set[str]:
    """Return the reasons of the job's sites."""
    return {site.get("reason", "") for site in job.raw["status"].get("sites") or ()}
