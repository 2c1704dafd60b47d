"""Slow DNS: a job waits for it, logs that, and completes."""

from __future__ import annotations

import pytest

from fedjob_operator import names
from harness.kubernetes.cluster import job_fixture
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.job_fixture import HOSPITALS, TEAM
from harness.kubernetes.cluster.slow_dns import late_names
from harness.kubernetes.helm import Helm

pytestmark = pytest.mark.nightly

ROUNDS = 3


@pytest.fixture
def team(cluster: Cluster, hub: Helm) -> Cluster:
    """The cluster, with the operator and three hospitals."""
    return cluster


def test_a_job_whose_names_are_answered_late_waits_says_so_and_completes(team: Cluster) -> None:
    job = job_fixture.steady("late", ROUNDS, 0.0)
    with late_names(team):
        late = job_fixture.submit(team, job)
        late.complete()
    assert late.history() == list(range(ROUNDS))
    for hospital in HOSPITALS:
        labels = f"{names.JOB_LABEL}=late,{names.ROLE_LABEL}={names.CLIENT},{names.SITE_LABEL}={hospital}"
        words = team.plane.kubectl("logs", "--namespace", TEAM, "--selector", labels, "--tail=-1")
        assert "still resolving the server's host name" in words, words
    assert [site.get("restarts", 0) for site in late.raw["status"]["sites"]] == [
        0,
        0,
        0,
    ]  # no script gave up and restarted
    late.delete()
