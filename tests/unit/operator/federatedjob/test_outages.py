"""A job that needs every site and lacks one: what it says, which pods it keeps, and how the wait ends."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from fedjob.telemetry.records import FinalModel, JobRef, Progress, SiteStatus, Status
from fedjob_operator import names
from fedjob_operator.hub_api import progress
from fedjob_operator.names import CLIENT, SERVER
from harness.script_errors import raised

DAY = 86_400


class Study:
    """A job of three sites in its second round, with the reports that its server would send."""

    def __init__(self, world: Any, **spec: Any) -> None:
        self.world = world
        world.add_site("c")
        spec = {"workflow": {"rounds": 9}, "failurePolicy": {"siteRestarts": 0}, **spec}
        self.key = world.submit(sites=[{"name": name} for name in "abc"], **spec)
        world.up(self.key)
        self.completed = 1
        self.model = FinalModel()
        self.states = dict.fromkeys("abc", "Training")
        self.report()

    @property
    def raw(self) -> Any:
        """The FederatedJob."""
        return self.world.objects[(names.FEDERATED_JOB.name, self.key.namespace, self.key.name)]

    @property
    def state(self) -> str:
        """The job's state."""
        return str(self.raw["status"]["state"])

    @property
    def with_pods(self) -> str:
        """The sites whose scripts run."""
        pods = (pod for pod in self.world.pods(CLIENT) if pod["status"]["phase"] == "Running")
        return "".join(sorted(pod["metadata"]["labels"][names.SITE_LABEL] for pod in pods))

    @property
    def reply(self) -> Any:
        """What the hub would answer to a report."""
        return progress.answer(self.raw, self.raw["status"]["attempt"])

    def read(self, kind: str) -> tuple[str, str]:
        """Return reason and message of a condition."""
        found = next(each for each in self.raw["status"]["conditions"] if each["type"] == kind)
        return found["reason"], found["message"]

    def report(self, state: Any = "Running", **states: str) -> None:
        """Report as the server does, with new states for some sites."""
        self.states |= states
        status = self.raw["status"]
        sites = tuple(SiteStatus(name, state=each) for name, each in self.states.items())
        job = JobRef("digits", "uid", status["attempt"])
        rounds = Progress(self.completed, self.completed, 9)
        told = Status(job=job, state=state, progress=rounds, sites=sites, model=self.model)
        fields = progress.manifest(self.raw, told, self.world.now)["status"]
        merged = [{**old, **new} for old, new in zip(status["sites"], fields["sites"], strict=True)]
        status = {**status, **fields, "sites": merged}
        self.world.put(names.FEDERATED_JOB, self.key.namespace, self.key.name, status=status)
        self.wait(0)

    def wait(self, seconds: float) -> None:
        """Let time pass, and pods end and start."""
        self.world.now += timedelta(seconds=seconds)
        self.world.settle()
        self.world.orphans_die()
        self.world.next_run(timedelta())

    def crash(self, site: str = "c") -> None:
        """Fail a site's script."""
        self.world.end_pod(self.world.script(site), 1, raised("ValueError: x", "lib.py"))
        self.report(**{site: "Lost"})

    def lose_c(self) -> None:
        """Cut off one site, after the others have sent their results."""
        self.report(a="Answered", b="Answered", c="Lost")


def test_a_job_says_for_whom_it_waits_why_and_until_when(world: Any) -> None:
    study = Study(world)
    study.crash()
    assert study.state == "RestartBudgetExhausted", "the others still train"
    study.report(a="Answered", b="Answered")
    message = "waiting until 2030-01-02T00:00:00Z for c (RestartBudgetExhausted: ValueError (no restarts allowed))"
    assert (study.state, study.read("Progressing")) == ("SiteUnavailable", ("SiteUnavailable", message))
    assert (study.reply["gone"], study.with_pods) == ({}, "ab")


def test_a_short_absence_is_no_warning(world: Any) -> None:
    study = Study(world)
    study.lose_c()
    assert world.plan(study.key).again == 300
    study.wait(299)
    assert study.state == "Training"
    study.wait(1)
    assert study.read("Progressing")[1].endswith("for c (started, but not connected)")
    study.report(c="Training")
    assert (study.state, "outage" in study.raw["status"]) == ("Training", False)


def test_the_other_sites_give_up_their_pods_and_get_them_back_with_the_missing_site(world: Any) -> None:
    study = Study(world)
    server = world.live_servers()
    study.lose_c()
    study.wait(599)
    assert (study.with_pods, study.reply["waiting"], world.plan(study.key).again) == ("abc", False, 1)
    study.wait(1)
    assert (study.with_pods, study.reply["waiting"], study.state) == ("c", True, "SiteUnavailable")
    study.wait(20 * 3600)
    study.report(c="Training")
    assert (study.with_pods, study.reply["waiting"], study.state) == ("abc", False, "Training")

    # The returning sites have their own time to start.
    study.completed += 1
    study.report(a="Lost", b="Lost", c="Answered")
    study.wait(299)
    assert (study.with_pods, study.state, world.live_servers()) == ("abc", "Training", server)


def test_a_retry_runs_without_the_released_sites(world: Any) -> None:
    study = Study(world)
    study.report(a="Answered", b="Answered")
    for pause in (60, 120, 240, 480):
        study.crash()
        study.wait(pause)
        study.report(c="Training")
    assert (study.with_pods, study.state) == ("c", "SiteUnavailable")
    study.report(c="Answered")
    assert (study.with_pods, study.state) == ("abc", "Training")


@pytest.mark.parametrize(("workflow", "state"), [("FedAvg", "Waiting"), ("Swarm", "Training")])
def test_a_retry_that_cannot_finish_alone_gets_the_other_sites(world: Any, workflow: str, state: str) -> None:
    [rule] = world.objects[(names.SITE_POLICY.name, "team-a", "default")]["spec"]["rules"]
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": [{**rule, "workflows": [workflow]}]})
    study = Study(world, workflow={"type": workflow, "rounds": 9})
    study.report(a="Answered", b="Answered")
    study.crash()
    study.wait(600)
    assert study.with_pods == "c"
    study.report(c=state)
    assert study.with_pods == "abc"
    study.crash()
    assert study.with_pods == "", "the time of the outage has not begun again"


def test_a_site_that_trains_is_never_released(world: Any) -> None:
    study = Study(world)
    study.report(a="Answered", c="Lost")
    for _ in range(3):
        study.wait(DAY / 2)
        study.report()
    assert (study.with_pods, study.read("Failed")[0]) == ("abc", "NotFinished")


@pytest.mark.parametrize("server", ["runs", "restarts", "cannot start"])
def test_after_a_day_the_job_fails_and_can_be_resumed(world: Any, server: str) -> None:
    study = Study(world)
    study.lose_c()
    study.wait(600)
    if server != "runs":
        world.end_pod(world.pods(SERVER)[0], 137, disrupted=True)
    if server == "restarts":
        study.wait(1)
        study.report("Starting", a="Absent", b="Absent", c="Absent")
        assert (study.with_pods, study.reply["waiting"]) == ("c", True), "which pauses the start deadline"
    for seconds in (DAY - 602, 2):
        assert study.read("Failed")[0] == "NotFinished"
        world.now += timedelta(seconds=seconds)
        world.settle()
    reason, message = study.read("Failed")
    assert reason == "QuorumNotMet"
    assert message.startswith("waited 1 d 00 h (spec.failurePolicy.quorumTimeoutSeconds) for c (started, but not conn")

    world.edit(study.key, resumeAfterAttempt=1)
    study.wait(3600)
    study.wait(0)
    study.report(a="Training", b="Training", c="Training")
    assert (study.state, study.with_pods) == ("Training", "abc")


def test_an_outage_in_the_evaluation_after_an_early_stop_does_not_fail_the_job(world: Any) -> None:
    study = Study(world)
    study.model = FinalModel(digest="0" * 64, size=100)
    study.lose_c()
    study.wait(600)
    world.now += timedelta(seconds=DAY)
    study.lose_c()  # the server completes the job by itself once it has waited that long
    assert study.read("Failed")[0] == "NotFinished"


def test_rounds_that_complete_without_the_site_restart_the_wait(world: Any) -> None:
    study = Study(world, workflow={"rounds": 9, "clientsPerRound": 2})
    study.lose_c()
    for _ in range(5):
        study.wait(500)
        study.completed += 1
        study.report()
    assert study.with_pods == "abc"


def test_a_job_with_a_quorum_waits_only_if_it_lacks_that(world: Any) -> None:
    study = Study(world, workflow={"rounds": 9, "quorum": 2})
    study.lose_c()
    study.wait(600)
    assert (study.state, study.with_pods) == ("Training", "abc")
    study.report(b="Lost")
    study.wait(600)
    assert (study.state, study.with_pods) == ("SiteUnavailable", "bc")


def test_a_suspension_does_not_wait_for_a_round_that_lacks_a_site(world: Any) -> None:
    study = Study(world)
    study.report(a="Answered", c="Lost")
    world.edit(study.key, suspend=True)
    study.wait(0)
    assert study.state == "Suspending"
    study.report(b="Answered")
    assert (study.state, study.with_pods, world.live_servers()) == ("Suspended", "", [])


def test_a_refusal_fails_the_job_at_once_and_names_the_fixes(world: Any) -> None:
    world.add_site("c", namespace="hospital-c")
    world.put(names.SITE_POLICY, "hospital-c", "default", spec={"rules": []})
    key = world.submit(sites=[{"name": name} for name in "abc"])
    world.settle()
    failed = next(each for each in world.status(key)["conditions"] if each["type"] == "Failed")
    assert (failed["reason"], world.jobs(SERVER)) == ("QuorumUnreachable", [])
    assert "remove it from spec.sites or set spec.workflow.quorum" in failed["message"]


# ------------------------------------------------------------------------------------------------ a server that hangs


def test_a_round_may_take_any_time_while_a_site_works_and_the_server_reports(world: Any) -> None:
    study = Study(world)
    for _ in range(10):
        study.wait(DAY)
        study.report()
    study.report(**dict.fromkeys("abc", "Answered"))
    study.wait(3600)
    assert study.read("Failed")[0] == "NotFinished"


@pytest.mark.parametrize("keeps_reporting", [True, False])
def test_a_server_without_activity_fails_its_job(world: Any, keeps_reporting: bool) -> None:
    study = Study(world)
    study.report(**dict.fromkeys("abc", "Answered" if keeps_reporting else "Training"))
    began = world.now
    while study.state != "Failed":
        study.wait(world.plan(study.key).again)
        if keeps_reporting and study.state != "Failed":
            study.report()
    assert (world.now - began).total_seconds() == 3600 + DAY + 600
    assert study.read("Failed")[0] == "ServerFailed"


def test_an_operator_that_has_been_down_awaits_the_next_report(world: Any) -> None:
    study = Study(world)
    study.wait(7 * DAY)
    assert study.state == "RoundOverdue"
    study.completed += 5
    study.report()
    study.wait(3600)
    assert study.state == "Training"
