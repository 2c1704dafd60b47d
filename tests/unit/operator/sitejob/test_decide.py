"""Next step of a site's script: runs, attempts, restarts and results; and the plan for a SiteJob."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.telemetry.site_record import SiteRecord
from fedjob.trust.approvals.register import Register, StudyApproval, Withdrawal
from fedjob.trust.policy.approval import assignment_digest
from fedjob.trust.security.spiffe import Identity, spiffe
from fedjob_operator import names
from fedjob_operator.controllers.common.conditions import State
from fedjob_operator.controllers.federatedjob import decide as hub
from fedjob_operator.controllers.federatedjob.context import Context
from fedjob_operator.controllers.federatedjob.manifests.site_job import site_job as assignment
from fedjob_operator.controllers.federatedjob.persisted import PersistedState
from fedjob_operator.controllers.sitejob import last_words
from fedjob_operator.controllers.sitejob.decide import desired_state
from fedjob_operator.controllers.sitejob.script_run import Script, SiteStep, step
from fedjob_operator.resources import legacy
from fedjob_operator.resources.observed import BatchJob, Certificate, Child, Observed, ObservedSite, Pod
from fedjob_operator.resources.plan import NOTHING, Delete, Plan
from fedjob_operator.resources.trust import Trust
from fedjob_operator.settings import Settings
from harness.script_errors import raised

END = datetime(2030, 1, 1, tzinfo=UTC)
SOON = END + timedelta(seconds=30)
LATER = END + timedelta(hours=1)
TRAINER = {"image": "fedjob-runtime", "command": ["python", "train.py"]}
SECOND = Script(attempt=2, run=4, restarts=2, last="words of before")
FAILED = BatchJob("c4", "uid-c4", 4, "Failed", started_at=END - timedelta(minutes=1), finished_at=END)
WITHHOLDS_WORDS = names.digest('{"withhold_words": true}', 64)  # the restrictions under a policy without limits
RUNNING = replace(FAILED, finished="", finished_at=None, restrictions=WITHHOLDS_WORDS)
MAY_LIVE = State("False", "Restarting", "waiting for pod old to terminate")
NOT_STARTED = State("False", "NotStarted")


def pod(run: int = 4, name: str = "p", **fields: Any) -> Pod:
    return Pod(name, f"uid-{name}", run, **{"phase": "Failed", **fields})


def alive(run: int = 4, **fields: Any) -> Pod:
    return pod(run, "old", phase="Running", **fields)


def seen(*found: BatchJob | Pod, **more: Any) -> ObservedSite:
    jobs = tuple(one for one in found if isinstance(one, BatchJob))
    return ObservedSite({}, jobs=jobs, pods=tuple(one for one in found if isinstance(one, Pod)), **more)


def assigned(**changes: Any) -> SiteJobSpec:
    """Return the second attempt of an assignment with one forgiven restart."""
    return SiteJobSpec.model_validate({
        "trustDomain": "hub.example", "job": {"name": "j", "namespace": "n", "uid": "uid-j", "attempt": 2}, "site": "a", "sites": ["a"],
        "server": {"address": "server:8443", "name": "server"}, "workflow": {"type": "FedAvg", "rounds": 9}, "trainer": TRAINER,
        "restarts": {"allowed": 3, "forgiven": 1}, **changes,
    })  # fmt: skip


def after(script: Script, *found: BatchJob | Pod, now: datetime = LATER, **more: Any) -> SiteStep:
    return step(script, seen(*found), assigned(**more), now)


# ----------------------------------------------------------------------------------------------------------- runs


@pytest.mark.parametrize("script", [Script(), Script(attempt=1, run=3, restarts=2, last="w")])
def test_a_new_attempt_starts_a_new_run_once_the_old_one_has_ended(script: Script) -> None:
    begun = replace(script, attempt=2, run=script.run + 1)
    assert after(script) == SiteStep(begun, NOT_STARTED, start=True)
    assert after(script, alive(9)) == SiteStep(script, MAY_LIVE, again=5.0)


def test_a_missing_job_is_created_once_no_pod_is_alive() -> None:
    assert after(SECOND) == SiteStep(SECOND, NOT_STARTED, start=True, again=5.0)
    assert after(SECOND, replace(FAILED, run=3)) == SiteStep(SECOND, NOT_STARTED, start=True, again=5.0)
    assert after(SECOND, alive(1)) == SiteStep(SECOND, MAY_LIVE, again=5.0)
    leaving = replace(RUNNING, leaving=True)
    assert after(SECOND, leaving) == SiteStep(SECOND, NOT_STARTED, again=5.0)


def test_a_refused_job_is_reported() -> None:
    troubled = seen(last_error="quota")
    assert step(SECOND, troubled, assigned(), LATER).running == State("False", "Forbidden", "quota")
    assert step(SECOND, replace(troubled, jobs=(RUNNING,)), assigned(), LATER).running == NOT_STARTED


def test_a_run_that_lives_says_what_its_own_pods_say() -> None:
    sound = replace(SECOND, restarts=1)
    assert after(sound, RUNNING, alive(ready=True)) == SiteStep(sound, State("True", "Running"))
    assert after(SECOND, RUNNING, alive(3, ready=True)) == SiteStep(SECOND, NOT_STARTED)
    assert after(SECOND, RUNNING, alive()).running == State("False", "Pending", "pod old is starting")
    waiting = after(SECOND, replace(RUNNING, suspended=True), alive(ready=True)).running
    words = f"Kueue has not admitted Job {RUNNING.name}, or has evicted it"
    assert waiting == State("False", "WaitingForQueue", words)


def test_a_run_lasts_until_its_job_is_complete() -> None:
    """The pods of a site do not end at the same time."""
    over = pod(phase="Succeeded", exit_code=0)
    for found in ((over,), (over, alive())):
        assert after(SECOND, RUNNING, *found).running.status == "True"


@pytest.mark.parametrize("reason", ["Restarting", "OOMKilled"])
def test_the_last_crash_is_reported_until_a_round_is_complete(reason: str) -> None:
    told = {"status": {"conditions": [{"type": "Running", "status": "False", "reason": reason, "message": "words"}]}}
    died = State("False", reason, "words")
    for found in ((), (RUNNING,), (RUNNING, alive())):
        assert step(SECOND, replace(seen(*found), site_job=told), assigned(), LATER).running == died
    up = step(SECOND, replace(seen(RUNNING, alive(ready=True)), site_job=told), assigned(), LATER).running
    assert up == State("True", "Running", f"restarted: {SECOND.last}")


def test_a_crashed_pod_has_no_effect_until_its_job_fails() -> None:
    told = {"status": {"conditions": [{"type": "Running", "status": "True", "reason": "Running", "message": "words"}]}}
    found = replace(seen(RUNNING, pod(exit_code=1)), site_job=told)
    assert step(SECOND, found, assigned(), LATER).running == State("True", "Running", "words")


def test_a_script_with_exit_code_0_has_succeeded() -> None:
    succeeded = SiteStep(SECOND, State("False", "Finished"), State("True", "Succeeded"))
    assert after(SECOND, replace(FAILED, finished="Complete"), pod(phase="Succeeded", exit_code=0)) == succeeded


# -------------------------------------------------------------------------------------------------- after a crash


DEAD = pod(exit_code=1, words="ValueError", output=raised("ValueError", "lib.py"))
WORDS = "pod p ended with exit code 1: ValueError"


def test_the_next_run_counts_and_remembers_how_the_last_one_ended() -> None:
    expected = Script(attempt=2, run=5, restarts=3, last=WORDS)
    assert after(SECOND, FAILED, DEAD) == SiteStep(expected, State("False", "Restarting", WORDS), start=True)


def test_forgiven_restarts_do_not_count() -> None:
    for restarts, forgiven, left in ((2, 0, True), (3, 0, False), (3, 1, True), (4, 1, False), (9, 7, True)):
        budget = {"allowed": 3, "forgiven": forgiven}
        found = after(replace(SECOND, restarts=restarts), FAILED, DEAD, restarts=budget, now=SOON)
        assert found.start is left
        if not left:
            why = "ValueError (3 restarts used up)"
            assert found.running == State("False", "RestartBudgetExhausted", why)
            assert found.finished == State("False", "NotFinished")
            assert (found.script.restarts, found.script.last) == (restarts, WORDS)


def test_the_back_off_follows_from_the_counted_restarts() -> None:
    for restarts, forgiven, pause in ((0, 0, 0.1), (1, 0, 0.2), (2, 0, 0.4), (2, 1, 0.2), (9, 9, 0.1)):
        budget = {"allowed": 3, "forgiven": forgiven}
        script = replace(SECOND, restarts=restarts)
        just = after(script, FAILED, DEAD, now=END, restarts=budget)
        assert just == SiteStep(script, State("False", "Restarting", WORDS), again=pytest.approx(pause))
        over = END + timedelta(seconds=pause)
        assert after(script, FAILED, DEAD, now=over, restarts=budget).start


@pytest.mark.parametrize("fate", [{"exit_code": 143}, {"exit_code": 137, "disrupted": True}, {"deleted": True}])
def test_an_end_from_outside_costs_nothing_of_the_budget(fate: dict[str, Any]) -> None:
    spent = replace(SECOND, restarts=4)
    found = after(spent, FAILED, pod(**fate))
    assert found.start
    assert (found.script.run, found.script.restarts) == (5, 4)


def test_no_next_run_while_a_pod_of_any_run_may_be_alive() -> None:
    assert after(SECOND, FAILED, DEAD, alive(1)) == SiteStep(SECOND, MAY_LIVE, again=15.0)


@pytest.mark.parametrize(
    ("action", "reason"), [("FailSite", "SiteFailedByRule"), ("FailJob", "JobFailedByRule"), ("Ignore", "")]
)
def test_failure_rules_for_a_script(action: str, reason: str) -> None:
    rule = {"name": "r", "role": "Client", "action": action, "onExitCodes": {"operator": "In", "values": [1]}}
    found = after(replace(SECOND, restarts=9), FAILED, DEAD, restarts={"allowed": 3, "forgiven": 0, "rules": [rule]})
    fate = f"rule r of failurePolicy: {action}"
    if reason:
        assert (found.running, found.start) == (State("False", "Finished"), False)
        assert found.finished == State("True", reason, f"ValueError ({fate})")
    else:
        assert (found.start, found.script.restarts, found.script.last) == (True, 9, f"{fate}; {WORDS}")


def test_an_oom_killed_script_names_its_memory_limit() -> None:
    killed = pod(exit_code=137, out_of_memory=True)
    for trainer, limit in (
        ({"resources": {"limits": {"memory": "2Gi"}}}, "its limit is 2Gi (spec.trainer.resources.limits.memory)"),
        ({}, "spec.trainer.resources.limits.memory is not set"),
    ):
        found = after(SECOND, FAILED, killed, trainer={**TRAINER, **trainer}).running
        assert found == State("False", "OOMKilled", f"pod p was OOM-killed: {limit}")


def test_the_pods_of_another_run_excuse_nothing() -> None:
    spent = replace(SECOND, restarts=4)
    evicted = pod(3, "before", exit_code=137, disrupted=True)
    assert after(spent, FAILED, DEAD, evicted, now=SOON).running.reason == "RestartBudgetExhausted"


# ----------------------------------------------------------------------------------------------------------- plans


SETTINGS = Settings("system", "fedjob-runtime:1", "me")
TRUST = Trust("issuer", "bundle")
RULE = {"name": "all", "images": [{"repository": "fedjob-runtime"}], "inlineCode": "Allow", "approval": "Automatic"}
POLICY: dict[str, Any] = {"spec": {"rules": [RULE]}}


def site_job(status: dict[str, Any] | None = None, *, attempt: int = 2, suspend: bool = False) -> dict[str, Any]:
    """Return the SiteJob of a job's only site, as created by the hub."""
    body = {
        "workflow": {"type": "FedAvg", "rounds": 9},
        "trainer": {"files": {"train.py": ""}},
        "sites": [{"name": "a"}],
    }
    raw = {
        "apiVersion": names.FEDERATED_JOB.api_version, "kind": "FederatedJob",
        "metadata": {"name": "j", "namespace": "n", "uid": "uid-j"}, "spec": body,
    }  # fmt: skip
    context = Context(Observed(job=raw), hub.read(raw), LATER, SETTINGS, TRUST)
    of = context.make_manifest_input(PersistedState(attempt=attempt))
    made = assignment(of, "a", "n", forgiven=0, suspend=suspend)
    metadata = {**made["metadata"], "uid": "uid-sj", "generation": 3}
    return {**made, "metadata": metadata, "status": status or {}}


def told(attempt: int = 2, run: int = 4, **found: tuple[str, str]) -> dict[str, Any]:
    """Return a status with these conditions."""
    at = "2030-01-01T00:00:00Z"
    conditions = [
        {"type": k, "status": s, "reason": r, "message": "", "lastTransitionTime": at} for k, (s, r) in found.items()
    ]
    return {"attempt": attempt, "run": run, "restarts": 1, "lastTermination": "w", "conditions": conditions}


def identity() -> str:
    return spiffe(Identity("fedjob.local", "uid-j", "a"))


CERTIFICATE = Certificate(LATER, LATER + timedelta(days=7), (), identity(), TRUST.issuer, TRUST.digest)


def look(raw: dict[str, Any], *found: BatchJob | Pod, now: datetime = LATER, **more: Any) -> Plan:
    """Return the plan for a SiteJob. more: further observed state."""
    base = replace(seen(*found), site_job=raw, policy=POLICY, certificate=CERTIFICATE)
    return desired_state(replace(base, **more), now, SETTINGS, TRUST)


def conditions(plan: Plan) -> dict[str, tuple[str, str]]:
    assert plan.status is not None
    return {c["type"]: (c["status"], c["reason"]) for c in plan.status["conditions"]}


def test_an_accepted_assignment_runs() -> None:
    plan = look(site_job(), certificate=None)
    assert conditions(plan) == {
        "Accepted": ("True", "Accepted"), "Running": ("False", "NotStarted"), "Finished": ("False", "NotFinished"),
        "Ready": ("False", "Starting"), "Stalled": ("False", "NotStalled"),
    }  # fmt: skip
    assert plan.status is not None
    assert {key: plan.status[key] for key in ("observedGeneration", "attempt", "run", "restarts", "lastTermination")} == {
        "observedGeneration": 3, "attempt": 2, "run": 1, "restarts": 0, "lastTermination": "",
    }  # fmt: skip
    assert [(issue.job_uid, issue.site, issue.dns_names) for issue in plan.issue] == [("uid-j", "a", ())]
    assert {m["kind"] for m in plan.apply} == {"ConfigMap", "NetworkPolicy"}
    (made,) = plan.create
    assert made.manifest["metadata"]["labels"][names.RUN_LABEL] == "1"
    assert made.require_no_live_pods is None, "the first run of all"
    assert plan.again == 1.0


def test_a_later_run_requires_that_no_other_pod_is_alive() -> None:
    (made,) = look(site_job(told())).create
    assert made.require_no_live_pods == {
        names.UID_LABEL: "uid-j",
        names.ROLE_LABEL: names.CLIENT,
        names.SITE_LABEL: "a",
    }
    assert made.manifest["metadata"]["labels"][names.RUN_LABEL] == "4"


def test_a_valid_certificate_is_checked_when_due() -> None:
    plan = look(site_job(told()), RUNNING, alive(ready=True))
    assert plan.issue == ()
    assert plan.again == pytest.approx(7 * 86_400 * 2 / 3, rel=0.16)
    assert plan.status is not None
    assert plan.status["certificateNotAfter"] == "2030-01-08T01:00:00Z"
    pausing = look(site_job(told()), FAILED, DEAD, now=END)
    assert pausing.again == pytest.approx(0.2), "what comes first"


@pytest.mark.parametrize(
    "present",
    [
        None,
        replace(CERTIFICATE, identity=spiffe(Identity("fedjob.local", "uid-j", "b"))),
        replace(CERTIFICATE, identity=spiffe(Identity("fedjob.local", "uid-k", "a"))),
        replace(CERTIFICATE, not_after=LATER),
    ],
)
def test_a_foreign_certificate_is_replaced_for_an_assigned_site(present: Certificate | None) -> None:
    raw = site_job(told())
    assert len(look(raw, RUNNING, certificate=present).issue) == 1
    foreign = look(raw, RUNNING, certificate=present, unsigned=("NotAssigned", "no job"))
    assert (len(foreign.issue), foreign.apply, foreign.create) == (1, (), ()), "the request is repeated"
    assert conditions(foreign) == {
        "Accepted": ("False", "NotAssigned"), "Running": ("False", "NotStarted"), "Finished": ("False", "NotFinished"),
        "Ready": ("False", "NotAccepted"), "Stalled": ("False", "NotStalled"),
    }  # fmt: skip


@pytest.mark.parametrize(
    "present",
    [
        replace(CERTIFICATE, names=("x",)),
        replace(CERTIFICATE, issuer="x"),
        replace(CERTIFICATE, bundle="x"),
        replace(CERTIFICATE, not_before=LATER - timedelta(days=700)),
    ],
)
def test_nothing_waits_for_a_renewal(present: Certificate) -> None:
    for unsigned in (None, ("HubUnreachable", "away")):
        plan = look(
            site_job(told()), FAILED, DEAD, certificate=present, unsigned=unsigned, now=END + timedelta(hours=2)
        )
        assert [issue.renews for issue in plan.issue] == [True]
        assert len(plan.create) == 1, "the next run starts"


def test_a_site_whose_hub_is_away_waits_for_its_first_certificate() -> None:
    plan = look(site_job(), certificate=None, unsigned=("HubUnreachable", "away"))
    assert (len(plan.issue), plan.create, plan.again) == (1, (), 1.0)
    assert conditions(plan)["Accepted"] == ("True", "Accepted")
    assert conditions(plan)["Running"] == ("False", "HubUnreachable")


def test_a_site_with_a_certificate_continues_without_its_job() -> None:
    plan = look(site_job(told()), RUNNING, alive(ready=True), unsigned=("NotAssigned", "no job"))
    assert conditions(plan)["Running"] == ("True", "Running")


def test_a_finished_site_runs_again_only_in_the_next_attempt() -> None:
    ended = told(Finished=("True", "Succeeded"))
    assert look(site_job(ended)) == NOTHING
    plan = look(site_job(ended, attempt=3))
    assert conditions(plan)["Finished"] == ("False", "NotFinished")
    assert [made.manifest["metadata"]["labels"][names.RUN_LABEL] for made in plan.create] == ["5"]


def test_a_finished_site_reports_a_record_that_arrives_late() -> None:
    ended = told(Finished=("True", "Succeeded"))
    plan = look(site_job(ended), pod(phase="Succeeded", exit_code=0, record=SiteRecord(rounds=9)))
    assert conditions(plan)["Finished"] == ("True", "Succeeded")
    assert plan.status is not None
    assert (plan.status["progress"]["rounds"], plan.create) == (9, ())


def test_a_short_approval_of_a_finished_script_is_bound_to_the_full_digest() -> None:
    manual = {"spec": {"rules": [{**RULE, "approval": "Manual"}]}}
    written_by_0_1 = {**told(Accepted=("True", "Accepted"), Finished=("True", "Succeeded")), "observedGeneration": 3}
    raw = site_job(written_by_0_1)
    spec = SiteJobSpec.model_validate(raw["spec"])
    raw["spec"]["approval"] = {"decision": "Approved", "digest": legacy._short_digest(raw["spec"], spec)}

    plan = look(raw, policy=manual)
    assert conditions(plan)["Accepted"][0] == "True"
    assert conditions(plan)["Finished"] == ("True", "Succeeded")
    assert plan.status is not None
    assert (plan.status["approvedDigest"], plan.create) == (assignment_digest(spec), ())
    assert look({**raw, "status": plan.status}, policy=manual) == NOTHING


def test_a_script_that_ends_as_it_is_suspended_has_finished() -> None:
    complete = replace(FAILED, finished="Complete")
    plan = look(site_job(told(), suspend=True), complete, pod(phase="Succeeded", exit_code=0))
    assert conditions(plan)["Finished"] == ("True", "Succeeded")
    assert conditions(plan)["Running"] == ("False", "Finished")


def test_an_assignment_without_a_valid_identity_is_refused() -> None:
    raw = site_job(told())
    raw["spec"]["job"]["uid"] = "uid-"
    plan = look(raw, RUNNING, alive(ready=True))
    assert conditions(plan)["Accepted"] == ("False", "Refused")
    assert plan.status is not None
    assert plan.status["conditions"][0]["message"].startswith("spec.job.uid: ")
    assert (plan.delete, plan.issue) == ((Delete("Job", "n", "c4", "uid-c4"),), ())


def test_a_pod_under_earlier_restrictions_does_not_get_the_new_configuration() -> None:
    earlier = replace(RUNNING, restrictions="of another policy")
    plan = look(site_job(told()), earlier, alive(ready=True))
    assert conditions(plan)["Accepted"] == ("True", "Accepted")
    assert plan.delete == (Delete("Job", "n", "c4", "uid-c4"),)
    assert {manifest["kind"] for manifest in plan.apply} == {"NetworkPolicy"}
    without_pod = look(site_job(told()), earlier)
    assert {manifest["kind"] for manifest in without_pod.apply} == {"ConfigMap", "NetworkPolicy"}


def test_a_job_whose_pods_are_refused_is_replaced_only_if_its_manifest_has_changed() -> None:
    (wanted,) = look(site_job(told())).create
    digest = wanted.manifest["metadata"]["annotations"][names.HASH_ANNOTATION]
    refused = replace(RUNNING, unborn=True, refused="exceeded quota: small", digest=digest)
    unchanged = look(site_job(told()), refused)
    assert (conditions(unchanged)["Running"], unchanged.delete) == (("False", "QuotaExceeded"), ())
    changed = look(site_job(told()), replace(refused, digest="of another manifest"))
    assert changed.delete == (Delete("Job", "n", "c4", "uid-c4"),)


def test_a_suspension_deletes_running_jobs_and_keeps_finished_ones() -> None:
    over = replace(FAILED, name="c3", uid="uid-c3", run=3)
    leaving = replace(RUNNING, name="c2", uid="uid-c2", run=2, leaving=True)
    plan = look(site_job(told(), suspend=True), RUNNING, over, leaving, alive(ready=True))
    assert plan.delete == (Delete("Job", "n", "c4", "uid-c4"),)
    assert conditions(plan)["Running"] == ("False", "Suspended")
    assert (plan.create, plan.apply, plan.issue, plan.again) == ((), (), (), None)


@pytest.mark.parametrize(
    ("policy", "accepted"),
    [
        (None, ("Unknown", "NoPolicy")),
        ({"spec": {"rules": [RULE], "suspend": True}}, ("False", "SiteSuspended")),
        ({"spec": {"rules": []}}, ("False", "Refused")),
        ({"spec": {"rules": [{**RULE, "approval": "Manual"}]}}, ("Unknown", "NeedsApproval")),
    ],
)
@pytest.mark.parametrize("suspend", [False, True])
def test_without_acceptance_running_jobs_are_deleted(policy: Any, accepted: tuple[str, str], suspend: bool) -> None:
    plan = look(site_job(told(), suspend=suspend), RUNNING, alive(ready=True), policy=policy, certificate=None)
    assert plan.delete == (Delete("Job", "n", "c4", "uid-c4"),)
    assert (plan.create, plan.apply, plan.issue) == ((), (), ())
    assert conditions(plan)["Accepted"] == accepted
    assert conditions(plan)["Running"] == ("False", "Stopping")


NEWER = "Extra inputs are not permitted"
FOREIGN_KEY = {"name": "T", "valueFrom": {"secretKeyRef": {"name": "fj-j-a", "key": "tls.key"}}}
AUTHORITY = {"name": "T", "valueFrom": {"secretKeyRef": {"name": "fedjob-authority", "key": "tls.key"}}}


@pytest.mark.parametrize(
    ("policy", "trainer", "why"),
    [
        ({"novelty": 1}, {}, f"SitePolicy: spec.novelty: {NEWER}; use an operator and CustomResourceDefinitions of the same version"),
        ({"rules": [{**RULE, "novelty": 1}]}, {}, f"SitePolicy: spec.rules[0].novelty: {NEWER}; use an operator and CustomRes"),
        ({"rules": [{**RULE, "inline_code": "Allow"}]}, {}, f"SitePolicy: spec.rules[0].inline_code: {NEWER}"),
        ({"rules": [{**RULE, "images": [{"repository": "*/fedjob-runtime"}]}]}, {}, "SitePolicy: spec.rules[0].images[0].repository: "),
        ({"rules": [{**RULE, "secrets": ["fj-j-a"]}]}, {}, "SitePolicy: spec.rules[0]: secrets.0: expected an object not owned by fedjob"),
        ({}, {"novelty": 1}, f"assignment: spec.trainer.novelty: {NEWER}; run the same operator version at the hub and the site"),
        ({}, {"shared_memory": "1Gi"}, f"assignment: spec.trainer.shared_memory: {NEWER}; run the same operator"),
        ({}, {"env": [FOREIGN_KEY]}, "assignment: spec.trainer.env[0].valueFrom.secretKeyRef: name: expected an object not owned"),
        ({}, {"env": [AUTHORITY]}, "assignment: spec.trainer.env[0].valueFrom.secretKeyRef: name: expected an object not owned"),
    ],
)  # fmt: skip
@pytest.mark.parametrize("status", [{}, told()])
def test_nothing_runs_with_a_field_that_this_version_does_not_know(
    policy: dict[str, Any], trainer: dict[str, Any], why: str, status: dict[str, Any]
) -> None:
    """The hub, the site and the CRDs may have different versions. Ignoring a field could ignore a restriction."""
    raw = site_job(status)
    raw = {**raw, "spec": {**raw["spec"], "trainer": {**raw["spec"]["trainer"], **trainer}}}
    plan = look(raw, RUNNING, alive(ready=True), policy={"spec": {**POLICY["spec"], **policy}}, certificate=None)
    assert plan.delete == (Delete("Job", "n", "c4", "uid-c4"),)
    assert (plan.create, plan.apply, plan.issue) == ((), (), ())
    assert plan.status is not None
    accepted = plan.status["conditions"][0]
    assert (accepted["type"], accepted["status"], accepted["reason"]) == ("Accepted", "False", "Refused")
    assert accepted["message"].startswith(f"cannot evaluate the {why}")
    assert conditions(plan)["Running"] == ("False", "Stopping")


def test_an_unknown_field_does_not_hide_a_denial_or_a_withdrawal() -> None:
    accepted, newer = told(Accepted=("True", "Accepted")), {"spec": {**POLICY["spec"], "novelty": 1}}
    denied = site_job(accepted)
    denied["spec"]["approval"] = {"decision": "Denied", "digest": "0" * 64}
    assert look(denied, RUNNING, alive(ready=True), policy=newer).delete

    of_study = site_job({**accepted, "decidedBy": {"study": "study-1"}})
    terms = {"by": None, "submitter": None, "issuer": None, "template": {}, "title": "", "digest": "", "max_jobs": 2}
    approval = StudyApproval(id="study-1", time=END, until=LATER + timedelta(days=1), **terms)
    withdrawn = approval.model_copy(update={"withdrawal": Withdrawal(time=END, by=None, reason="")})
    assert not look(of_study, RUNNING, policy=newer, studies=Register((approval,))).delete
    assert look(of_study, RUNNING, policy=newer, studies=Register((withdrawn,))).delete


def test_an_accepted_run_survives_a_field_that_this_version_does_not_know() -> None:
    """An upgrade installs new CustomResourceDefinitions, whose defaults appear in old objects, before the operator."""
    accepted, newer = told(Accepted=("True", "Accepted")), {"spec": {**POLICY["spec"], "novelty": 1}}
    assert look(site_job(accepted), RUNNING, alive(ready=True), policy=newer) == NOTHING
    suspended = {"spec": {**newer["spec"], "suspend": True}}
    for raw, job, policy in (
        (site_job(accepted), RUNNING, suspended),
        (site_job(accepted, suspend=True), RUNNING, newer),
        (site_job(accepted, attempt=3), RUNNING, newer),
        (site_job(accepted), FAILED, newer),
    ):
        plan = look(raw, job, policy=policy)
        assert conditions(plan)["Accepted"] == ("False", "Refused")
        assert plan.delete == ((Delete("Job", "n", "c4", "uid-c4"),) if job is RUNNING else ())


def test_finished_is_kept_without_pods() -> None:
    ended = told(Finished=("True", "RestartBudgetExhausted"))
    for policy in (POLICY, None):
        plan = look(site_job(ended, suspend=True), policy=policy)
        assert conditions(plan)["Finished"] == ("True", "RestartBudgetExhausted")
    going = told(Finished=("False", "NotFinished"))
    assert conditions(look(site_job(going, suspend=True)))["Finished"] == ("False", "NotFinished")


def test_jobs_of_old_runs_and_attempts_are_deleted() -> None:
    jobs = {
        "before": replace(FAILED, name="before", uid="b", run=3),
        "old": replace(FAILED, name="old", uid="o", run=2),
        "active": replace(RUNNING, name="active", uid="a", run=5),
        "leaving": replace(RUNNING, name="leaving", uid="l", run=1, leaving=True),
    }
    plan = look(site_job(told()), RUNNING, alive(ready=True), *jobs.values())
    assert {target.name for target in plan.delete} == {"old", "active"}
    next_attempt = look(site_job(told(), attempt=3), RUNNING, alive(ready=True), jobs["before"])
    assert {target.name for target in next_attempt.delete} == {"c4"}, "the attempt of before is over"
    assert next_attempt.create == ()


def test_a_site_can_restrict_messages_to_exit_codes() -> None:
    silent = {"spec": {**POLICY["spec"], "limits": {"exchange": {"lastWords": "ExitCode"}}}}
    for policy, words in ((POLICY, WORDS), (silent, "pod p ended with exit code 1")):
        plan = look(site_job(told()), FAILED, DEAD, policy=policy)
        assert plan.status is not None
        assert plan.status["lastTermination"] == words
    waiting = alive(problem="ImagePull", words="no such image")
    plan = look(site_job(told()), RUNNING, waiting, policy=silent)
    assert plan.status is not None
    assert plan.status["conditions"][1]["message"] == "pod old: no such image", "what the cluster says is told"


@pytest.mark.security
def test_under_differential_privacy_last_words_leave_only_with_the_metrics() -> None:
    for metrics, words in ((None, ""), ("Send", DEAD.words)):
        privacy = {"differential": {"unit": "Site", "epsilon": 3}, "metrics": metrics}
        assert last_words.as_told(seen(DEAD), assigned(privacy=privacy), PolicySpec()).pods[0].words == words


def test_an_unchanged_site_job_causes_no_writes() -> None:
    raw = site_job(told())
    first = look(raw, RUNNING, alive(ready=True))
    assert [m["kind"] for m in first.apply] == ["ConfigMap", "NetworkPolicy"]
    assert first.status is not None
    hashes = [m["metadata"]["annotations"][names.HASH_ANNOTATION] for m in first.apply]
    children = tuple(
        Child(m["kind"], "n", m["metadata"]["name"], "u", mark, owned=True)
        for m, mark in zip(first.apply, hashes, strict=True)
    )
    settled = look({**raw, "status": first.status}, RUNNING, alive(ready=True), children=children)
    assert settled == Plan(again=settled.again)
    by_hand = (replace(children[0], drifted=True), children[1])
    drifted = look({**raw, "status": first.status}, RUNNING, alive(ready=True), children=by_hand)
    assert [m["kind"] for m in drifted.apply] == ["ConfigMap"]


def test_problems_are_events() -> None:
    exhausted = look(site_job({**told(), "restarts": 3}), replace(FAILED, finished_at=LATER), DEAD)
    assert [(e.reason, e.warning) for e in exhausted.events] == [("RestartBudgetExhausted", True)]
    started = look(site_job(told(Running=("False", "NotStarted"))), RUNNING, alive(ready=True))
    assert [(e.reason, e.warning) for e in started.events] == [("Running", False)]


def test_the_status_keeps_the_expiry_of_an_unread_certificate() -> None:
    raw = site_job({**told(), "certificateNotAfter": "2030-01-05T00:00:00Z"}, suspend=True)
    for present, says in ((None, "2030-01-05T00:00:00Z"), (CERTIFICATE, "2030-01-08T01:00:00Z")):
        plan = look(raw, certificate=present)
        assert plan.status is not None
        assert plan.status["certificateNotAfter"] == says


def test_a_site_job_in_deletion_is_left_alone() -> None:
    raw = site_job(told())
    raw["metadata"]["deletionTimestamp"] = "2030-01-01T00:00:00Z"
    assert look(raw, RUNNING, policy=None) == NOTHING


def test_pod_settings_of_the_policy_are_applied() -> None:
    spec = {
        **POLICY["spec"],
        "caBundle": {"configMap": "company"},
        "pods": {"runtimeClassName": "gvisor"},
        "metrics": {"scrapeFrom": ["monitoring"]},
        "data": [{"name": "xrays", "claim": "x-2030"}],
    }
    raw = site_job(told())
    raw = {**raw, "spec": {**raw["spec"], "data": "xrays"}}
    plan = look(raw, policy={"spec": spec})
    (made,) = plan.create
    pod_spec = made.manifest["spec"]["template"]["spec"]
    assert pod_spec["runtimeClassName"] == "gvisor"
    claims = [v["persistentVolumeClaim"]["claimName"] for v in pod_spec["volumes"] if "persistentVolumeClaim" in v]
    assert claims == ["x-2030"]
    assert "company" in str(pod_spec["volumes"])
    assert names.METRICS_LABEL in made.manifest["spec"]["template"]["metadata"]["labels"]
    (network,) = [m for m in plan.apply if m["kind"] == "NetworkPolicy"]
    assert "monitoring" in str(network["spec"]["ingress"])
    bare = look(site_job(told()))
    assert not any(word in str(bare.create) for word in ("gvisor", "company", names.METRICS_LABEL))
