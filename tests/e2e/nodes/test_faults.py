"""A job on a real cluster under a seeded schedule of faults: it completes with the same bytes as an undisturbed run.

CI kills the server and a script. `make nightly` runs one of four schedules with all faults, chosen by its SEED.
"""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes.cluster import cgroups, job_fixture
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.faults import CERTIFICATE_SECONDS, STRIKES, Blow, Stage, schedule
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import GATE, HOSPITALS, TEAM, Submitted
from harness.kubernetes.cluster.volumes import Gate, held_by, small_disk
from harness.kubernetes.helm import ROOT, Helm
from harness.kubernetes.kube import until
from harness.sampling import SEED

ROUND_SECONDS = 0.3
DISK_MEBIBYTES = 64
TEST_SECONDS = 1800
ROLES = (SERVER, CLIENT)


@pytest.fixture(scope="module")
def team(cluster: Cluster, hub: Helm) -> Iterator[Cluster]:
    """The cluster with the operator and three hospitals, with short-lived certificates during these tests."""
    chart = str(ROOT / "charts" / "fedjob")

    def upgrade(arguments: str) -> None:
        options = ("--reset-then-reuse-values", "--set-json", f"extraArgs={arguments}", "--wait", "--timeout", "180s")
        hub.run("upgrade", "fedjob", chart, "--namespace", SYSTEM, *options)

    upgrade(f'["--certificate-seconds={CERTIFICATE_SECONDS}"]')
    yield cluster
    upgrade("[]")


def test_a_schedule_is_a_function_of_its_seed_and_holds_every_strike() -> None:
    for seed in range(20):
        blows = schedule(seed, 5)
        assert blows == schedule(seed, 5)
        assert {blow.strike for blow in blows[: len(STRIKES)]} == set(STRIKES)
        assert len(blows) == len(STRIKES) + 5
        assert all(earlier.at + 1 < later.at for earlier, later in pairwise(blows))
    assert schedule(1, 0) != schedule(2, 0)


@pytest.mark.measure("C2")
@pytest.mark.timeout(TEST_SECONDS)
@pytest.mark.nightly
@pytest.mark.rotate(1)
@pytest.mark.parametrize(
    ("seed", "more", "outage_seconds"),
    [
        pytest.param(SEED, 0, 20.0, id="each-once"),
        *(pytest.param(seed, 10, 60.0, id=f"longer-{seed}") for seed in (1, 2, 3)),
    ],
)
def test_a_job_under_faults_ends_with_the_bytes_of_an_undisturbed_run(
    team: Cluster, tmp_path: Path, measured: Any, seed: int, more: int, outage_seconds: float
) -> None:
    blows = schedule(seed, more)
    seconds = _train_under_faults(team, tmp_path, seed, blows, outage_seconds)
    measured(len(blows), "faults", f"{len(STRIKES)} or more, the same bytes", True, seed=seed, seconds=seconds)


def test_a_job_whose_server_and_script_are_killed_ends_with_the_same_bytes(cluster, hub, tmp_path) -> None:
    _train_under_faults(cluster, tmp_path, SEED, schedule(SEED, 0, ("server killed", "script killed")), 0.0)


def _train_under_faults(
    team: Cluster, tmp_path: Path, seed: int, blows: tuple[Blow, ...], outage_seconds: float
) -> dict[str, float]:
    """Run a job under faults, and return the seconds that each has cost.

    Every round is in the history once, pods that a fault does not hit survive, and nothing is left behind.
    """
    rounds = blows[-1].at + 3
    job = job_fixture.steady(f"struck-{seed}-{len(blows)}", rounds, ROUND_SECONDS)
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))
    expected = job_fixture.local_model(tmp_path / "job.yaml", tmp_path)
    print(f"SEED={seed}")  # noqa: T201 - shown when the test fails
    folder = team.layout.folder / GATE
    folder.mkdir(exist_ok=True)
    gate = Gate(folder)
    gate.let(0)
    before = volumes(team)
    with held_by(team, TEAM, GATE, folder), small_disk(team, "small", DISK_MEBIBYTES) as disk:
        struck = job_fixture.submit(team, job_fixture.gated(job, f"{DISK_MEBIBYTES}Mi"))
        try:
            stage = Stage(struck, gate, disk, random.Random(seed), outage_seconds)
            seconds = {f"{blow.at} {blow.strike}": _strike(stage, blow) for blow in blows}
            gate.let(rounds)
            struck.complete()
            assert struck.model() == expected, struck.story()
            assert struck.history() == list(range(rounds)), struck.story()
            assert struck.completed_rounds == rounds
            _nothing_is_left_over(struck)
        finally:
            struck.delete()
    assert volumes(team) <= before
    return seconds


def volumes(cluster: Cluster) -> set[str]:
    """Return the names of all volumes."""
    return {volume["metadata"]["name"] for volume in cluster.admin.call("GET", "/api/v1/persistentvolumes")["items"]}


def _strike(stage: Stage, blow: Blow) -> float:
    """Cause a fault in an open round, and wait for the next round. Return the seconds that this took."""
    job, strike = stage.job, STRIKES[blow.strike]
    stage.gate.let(blow.at)
    job.round_reached(blow.at)
    before, runs = {role: (job.uids(role), job.restarts(role)) for role in ROLES}, job.runs()
    print(blow)  # noqa: T201 - shown when the test fails
    began = time.monotonic()
    stage.gate.let(blow.at + blow.running)
    strike.act(stage)
    stage.gate.let(max(stage.gate.held, blow.at + 1))
    job.round_reached(blow.at + 1)
    took = round(time.monotonic() - began, 1)
    for role, (uids, restarts) in before.items():
        if role in strike.ends:
            assert job.uids(role) != uids
            if role == CLIENT and strike.excused is not False:
                until("the new run to be reported", lambda: job.runs() > runs)
                assert not strike.excused or job.restarts(role) == restarts, "a deleted pod counts as a failure"
            else:
                _is_told(job, role, restarts)
        else:
            assert job.uids(role) == uids, f"{blow.strike} replaced a {role}"
    return took


def _is_told(job: Submitted, role: str, restarts: int) -> None:
    until(f"the job to report the {role}'s restart", lambda: job.restarts(role) > restarts)


def _nothing_is_left_over(job: Submitted) -> None:
    """Check that a complete job has no running pod or process, one volume, and no Jobs of earlier runs."""
    labels = f"{names.JOB_LABEL}={job.name}"
    until("every pod to end", lambda: not job.uids(SERVER) | job.uids(CLIENT))
    pods = job.kube.list(names.POD, TEAM, labels)
    for node in job.cluster.nodes:
        alive = {pod["metadata"]["uid"]: cgroups.pids(node.namespace, pod["metadata"]["uid"]) for pod in pods}
        assert not any(alive.values()), alive
    assert len(job.kube.list(names.VOLUME_CLAIM, TEAM, labels)) == 1
    jobs = job.kube.list(names.JOB, TEAM, labels)
    until(
        "every Job to end",
        lambda: not any(one["status"].get("active") for one in job.kube.list(names.JOB, TEAM, labels)),
    )
    runs = Counter(one["metadata"]["labels"].get(names.SITE_LABEL, SERVER) for one in jobs)
    assert set(runs) == {SERVER, *HOSPITALS}
    assert max(runs.values()) <= 2, "the last run and the one before it"
