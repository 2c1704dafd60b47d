"""One job with many sites, each a pod on this node: the time until they connect, and the duration of a round."""

from __future__ import annotations

import os
import statistics
import time
from typing import Any

import pytest

from fedjob.telemetry.records import HISTORY_FILE, read_history
from fedjob_operator import names
from harness.kubernetes.cluster import job_fixture
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.helm import Helm

ROUNDS = 20
COME_SECONDS = 600.0


@pytest.mark.measure("C5")
@pytest.mark.timeout(1500)
@pytest.mark.nightly
@pytest.mark.parametrize("number", [8, pytest.param(64, marks=pytest.mark.full)])
def test_many_sites_train_as_pods_of_one_job(cluster: Cluster, hub: Helm, measured: Any, number: int) -> None:
    sites = [f"clinic-{i:02}" for i in range(number)]
    spec = {"approved": True, "allowedNamespaces": [job_fixture.TEAM]}
    cluster.apply(*(_site(name, spec) for name in sites))
    began = time.time()
    job = job_fixture.submit(cluster, _job(f"crowd-{number}", sites))
    job.complete(COME_SECONDS + job_fixture.JOB_SECONDS)
    took = time.time() - began
    written = job.run / HISTORY_FILE
    history = read_history(written)
    assert [len(record.contributors) for record in history] == [number] * (ROUNDS + 1), "with the final evaluation"
    came = written.stat().st_mtime - sum(record.seconds for record in history) - began  # until the first round
    detail = {
        "sites": number, "rounds": ROUNDS, "connected_seconds": round(came, 1), "complete_seconds": round(took, 1),
        "round_ms": round(1000 * statistics.median(record.seconds for record in history), 1),
        "load": [f"{load:.2f}" for load in os.getloadavg()],
    }  # fmt: skip
    measured(number, "sites as pods, all in every round", str(number), True, **detail)


def _site(name: str, spec: dict[str, Any]) -> dict[str, Any]:
    metadata = {"name": name, "namespace": SYSTEM}
    return {"apiVersion": names.API_VERSION, "kind": "FederatedSite", "metadata": metadata, "spec": spec}


def _job(name: str, sites: list[str]) -> dict[str, Any]:
    small = {"limits": {"memory": "256Mi"}, "requests": {"cpu": "5m", "memory": "64Mi"}}
    spec = {
        "workflow": {"rounds": ROUNDS},
        "trainer": {"files": {"train.py": job_fixture.TINY}, "resources": small},
        "sites": [{"name": site} for site in sites],
        "startDeadlineSeconds": int(COME_SECONDS),
    }
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}
