"""Decisions on a study reach all its jobs: people's commands and the operator's verdicts, in any order."""

import random
import re
from dataclasses import dataclass
from datetime import timedelta

import pytest

from fedjob.api import PolicySpec
from fedjob.api.v1alpha1.names import ENDED_ANNOTATION
from fedjob.trust.approvals import answers, proposal
from fedjob.trust.approvals.register import Register, Withdrawal, read_register
from fedjob.trust.approvals.review import summarize
from fedjob.trust.approvals.stored import StoredJob, StoredPolicy
from fedjob.trust.policy.decision import decide
from fedjob_operator.controllers.sitejob.policy import decided_by
from fedjob_operator.controllers.sitejob.studies import apply_approvals
from fedjob_operator.resources.observed import ObservedSite
from fedjob_site.store.fields import merge
from harness.policies import NOW, RULE, SPEC, TRAINER

pytestmark = pytest.mark.security
PINNED = f"{TRAINER['image']}@sha256:{'a' * 64}"
SCOPE = {"maxJobs": 3, "vary": [{"field": "trainer.env.FOLD", "min": 0, "max": 4}], "pinnedImage": PINNED}
TRAINING = {**RULE, "approval": "Manual", "anyEnv": True, "workflows": ["FedAvg"]}
AUTOMATIC = {**RULE, "name": "routine", "anyEnv": True, "workflows": ["Median"]}
POLICY = PolicySpec.model_validate({"rules": [TRAINING, AUTOMATIC]})


def describe(fold="0", script="train()", **fields):
    trainer = {**TRAINER, "files": {"train.py": script}, "env": [{"name": "FOLD", "value": fold}]}
    return {**SPEC, "trainer": trainer, "study": {"title": "Folds", "scope": SCOPE}, **fields}


KINDS = {
    "fold": describe(),
    "other fold": describe("1"),
    "undeclared fold": describe("9"),
    "other code": describe(script="train(2)"),
    "without a scope": describe(study={"title": "folds\n"}),
    "automatic": describe(workflow={"type": "Median", "rounds": 10}, study={"title": "Folds"}),
}


class Site:
    """A site's stored objects, changed only by the functions that its commands and its operator use."""

    def __init__(self):
        self.now = NOW
        self.register = Register(version="1")
        self.jobs = {}

    def tick(self, **duration):
        """Let time pass."""
        self.now += timedelta(**duration or {"seconds": 2.3})

    def get(self, name):
        """Return a SiteJob."""
        return StoredJob(self.jobs[name])

    def submit(self, name, spec):
        """Assign a job."""
        created = self.now.isoformat(timespec="seconds")
        metadata = {"name": name, "uid": name, "generation": 1, "resourceVersion": "1", "creationTimestamp": created}
        self.jobs[name] = {"metadata": metadata, "spec": spec}

    def patch(self, name, patch):
        """Apply a merge patch, as the API server does."""
        changed = merge(self.jobs[name], patch)
        generation = changed["metadata"]["generation"] + (changed["spec"] != self.jobs[name]["spec"])
        self.jobs[name] = merge(changed, {"metadata": {"generation": generation}})

    def reconcile(self, name):
        """Judge a job, and return whether its script may run."""
        job = self.get(name)
        decision = decide(POLICY, job.spec, self.now)
        coverage = apply_approvals(ObservedSite(job.raw, studies=self.register), job.spec, decision, self.now)
        if coverage.counting is not None:
            self.register = read_register(coverage.counting.to_patch())
            return self.reconcile(name)
        accepted = {"type": "Accepted", **coverage.decision.verdict._asdict()}
        status = {"observedGeneration": job.raw["metadata"]["generation"], "conditions": [accepted]}
        reported = {"decidedBy": decided_by(coverage), "withdrawal": coverage.withdrawal}
        self.jobs[name] = {**job.raw, "status": merge(status, reported)}
        return accepted["status"] == "True" and not job.spec.suspend

    def approve(self, name):
        """Approve a job or lift its denial, and return whether that has recorded anything."""
        job = self.get(name)
        try:
            patch = answers.approve(job, self.read_state(name), job.digest, "dpo", lifts_denial=True)
        except answers.JobEndedError:
            return False
        self.patch(name, patch or {})
        return patch is not None

    def deny(self, name):
        """Deny a job."""
        job = self.get(name)
        self.patch(name, answers.deny(job, self.read_state(name), job.digest, "dpo", "a pause") or {})

    def approve_study(self, name):
        """Approve the study that a job stands for."""
        approval = proposal.propose(self.get(name), POLICY, self.register, self.now).approval
        self.register = self.register.add(approval)
        return approval

    def withdraw(self):
        """Withdraw the study."""
        withdrawal = Withdrawal(time=self.now, by="dpo", reason="no consent")
        self.register = self.register.withdraw(self.register.approvals[-1], withdrawal)

    def end(self, name):
        """Let a job fail at the hub."""
        self.patch(name, {"metadata": {"annotations": {ENDED_ANNOTATION: "true"}}, "spec": {"suspend": True}})

    def resume(self, name):
        """Begin a job's next attempt."""
        spec = {"suspend": False, "job": {"attempt": self.get(name).spec.job.attempt + 1}}
        self.patch(name, {"metadata": {"annotations": {ENDED_ANNOTATION: None}}, "spec": spec})

    def read_state(self, name):
        """Return a job's state, as a command reads it."""
        return summarize(self.get(name), StoredPolicy(POLICY), self.now).state


@dataclass
class Consent:
    """What people have decided on one job, kept apart from the product's own records."""

    kind: str
    is_approved: bool = False
    is_denied: bool = False


class Story:
    """Random steps at a site, beside a plain account of the decisions that are in force."""

    def __init__(self, seed):
        self.draw = random.Random(seed)
        self.site = Site()
        self.consents = {}
        self.studies = []  # in force: the script that was reviewed, the end, and the jobs that have run under it
        self.is_withdrawn = False
        self.steps = []

    def take_step(self):
        """Let a person, the hub or the clock do something."""
        site, draw = self.site, self.draw
        name = draw.choice([*self.consents] or [None])
        steps = ["submit", "approve", "approve", "deny", "study", "study", "withdraw", "wait", "end", "resume"]
        step = draw.choice(steps) if name else "submit"
        site.tick()
        if step == "submit":
            name = f"job-{len(self.consents)}"
            self.consents[name] = Consent(draw.choice([*KINDS]))
            site.submit(name, KINDS[self.consents[name].kind])
        elif step == "approve" and site.approve(name):
            self.consents[name].is_approved, self.consents[name].is_denied = True, False
        elif step == "deny":
            site.deny(name)
            self.consents[name].is_approved, self.consents[name].is_denied = False, True
        elif step == "study":
            self.approve_study(name)
        elif step == "withdraw" and not all(each.withdrawal for each in site.register.approvals):
            site.withdraw()
            self.is_withdrawn = True
            self.end_study()
        elif step == "wait":
            site.tick(days=draw.choice([5, 20, 40]))
        elif step in ("end", "resume"):
            getattr(site, step)(name)
        self.studies, before = [each for each in self.studies if each[1] > site.now], self.studies
        if before and not self.studies:
            self.end_study()
        self.steps.append((step, name))

    def approve_study(self, name):
        """Approve the study that a job stands for, if it does."""
        try:
            approval = self.site.approve_study(name)
        except proposal.NoProposalError:
            return
        self.studies.append((self.consents[name].kind == "other code", approval.until, set()))

    def end_study(self):
        """Note that all approvals of the study have ended, and with them those of single jobs."""
        self.studies = []
        for consent in self.consents.values():
            consent.is_approved = False

    def check(self, name):
        """Reconcile a job, and return the decision under which it runs; None if it does not."""
        consent = self.consents[name]
        was_accepted = self.site.get(name).condition("Accepted").get("status") == "True"
        is_revoked = was_accepted and self.site.register.has_revoked(self.site.get(name), self.site.now)
        if not self.site.reconcile(name):
            return None
        assert not consent.is_denied, self.steps
        if consent.kind == "automatic" and not self.is_withdrawn:
            return "rule"
        if consent.kind in ("fold", "other fold", "undeclared fold", "other code") and self.studies:
            assert self.site.get(name).study_approval, ("the image is not pinned", self.steps)
        if consent.is_approved:
            return "job"
        assert consent.kind in ("fold", "other fold", "other code"), self.steps
        places = [jobs for is_other, _, jobs in self.studies if is_other == (consent.kind == "other code")]
        assert places, self.steps
        assert not is_revoked or self.site.get(name).study_approval
        places[0].add(name)
        assert len(set().union(*places)) <= SCOPE["maxJobs"] * len(places), self.steps
        return "study"


@pytest.mark.integration
def test_no_job_runs_without_a_decision_that_is_in_force():
    found = []
    for seed in range(60):
        story = Story(seed)
        for _ in range(30):
            story.take_step()
            is_operator_down = story.draw.random() < 0.3
            found += [] if is_operator_down else [story.check(name) for name in story.consents]
    assert all(found.count(each) > 100 for each in ("rule", "job", "study", None))


def start(kind):
    """Return a site with an approved study, and a job of a kind that runs with its own approval if it needs one."""
    site = Site()
    for name, spec in (("first", KINDS["fold"]), ("job", KINDS[kind])):
        site.submit(name, spec)
        site.reconcile(name)
    site.approve("job")
    site.tick()
    site.approve_study("first")
    assert site.reconcile("job")
    site.tick()
    return site


@pytest.mark.parametrize("kind", KINDS)
def test_a_withdrawal_stops_a_job_until_a_person_approves_it_again(kind):
    site = start(kind)
    site.withdraw()
    assert site.register.has_revoked(site.get("job"), site.now)
    assert not site.reconcile("job")
    assert site.read_state("job").message.startswith("the study's approval was withdrawn by dpo; reason: no consent")
    assert site.register.find_withdrawal(site.get("job")).by == "dpo"
    assert site.read_state("job").decided is None

    assert site.approve("job")
    assert site.reconcile("job")
    assert not site.register.has_revoked(site.get("job"), site.now)


@pytest.mark.parametrize("kind", KINDS)
def test_the_end_date_stops_every_job_that_needs_an_approval(kind):
    site = start(kind)
    site.tick(days=31)
    assert site.reconcile("job") == (kind == "automatic")


def test_lifting_a_denial_does_not_undo_a_withdrawal_that_came_in_between():
    site = start("fold")
    site.deny("job")
    site.reconcile("job")
    site.withdraw()
    site.approve("job")
    assert not site.reconcile("job")


def test_the_approval_in_the_operators_message_works_with_kubectl():
    site = start("fold")
    site.withdraw()
    site.reconcile("job")
    digest, after = re.search(r'digest: (\w+), after: "(.+?)"', site.read_state("job").message).groups()
    site.patch("job", {"spec": {"approval": {"decision": "Approved", "digest": digest, "after": after}}})
    assert site.reconcile("job")


@pytest.mark.parametrize("is_withdrawn", [True, False])
def test_a_program_can_approve_a_new_job_after_an_expiry_but_not_after_a_withdrawal(is_withdrawn):
    site = start("fold")
    if is_withdrawn:
        site.withdraw()
    site.tick(days=31)
    site.submit("later", KINDS["fold"])
    assert not site.reconcile("later")
    site.patch("later", {"spec": {"approval": {"decision": "Approved", "digest": site.get("later").digest}}})
    assert site.reconcile("later") != is_withdrawn


def test_an_approval_that_was_prepared_before_a_withdrawal_does_not_undo_it():
    site = start("fold")
    site.withdraw()
    site.reconcile("job")
    with pytest.raises(answers.StudyEndedError):
        answers.approve(site.get("job"), site.read_state("job"), site.get("job").digest, "bot", lifts_denial=False)


def test_a_job_that_was_approved_after_a_withdrawal_can_be_paused():
    site = start("fold")
    site.withdraw()
    for decide_on in (site.approve, site.deny, site.approve):
        site.reconcile("job")
        decide_on("job")
    assert site.reconcile("job")


def test_the_end_date_of_a_renewed_study_stops_only_the_jobs_that_it_has_counted():
    site = start("without a scope")
    site.reconcile("first")
    site.deny("first")
    site.reconcile("first")
    site.approve("first")
    site.tick(days=29)
    site.submit("renewed", KINDS["other code"])
    site.reconcile("renewed")
    site.approve_study("renewed")
    site.tick(days=2)
    assert [site.reconcile(name) for name in ("first", "job", "renewed")] == [False, True, True]


@pytest.mark.parametrize("change", ["title", "register", "approval of other jobs"])
def test_an_automatic_job_stays_stopped_after_a_withdrawal(change):
    site = start("automatic")
    site.withdraw()
    site.tick()
    assert not site.reconcile("job")
    assert not site.reconcile("first")
    if change == "title":
        site.patch("job", {"spec": {"study": {"title": "Folds, again"}}})
    elif change == "register":
        site.register = Register(version="2")
    else:
        site.approve_study("first")
    assert not site.reconcile("job")


@pytest.mark.parametrize("is_withdrawn", [True, False])
def test_a_lost_register_revives_no_job(is_withdrawn):
    site = start("fold")
    if is_withdrawn:
        site.withdraw()
        site.reconcile("job")
    site.register = Register(version="2")
    assert not site.reconcile("job")
    site.tick()
    assert not site.reconcile("job")


@pytest.mark.parametrize("other", [{"study": {"title": "Scans"}}, {"job": {**SPEC["job"], "namespace": "team-b"}}])
def test_a_withdrawal_leaves_other_studies_alone(other):
    site = start("fold")
    site.submit("other", describe(**other))
    site.reconcile("other")
    site.approve("other")
    site.tick()
    site.withdraw()
    assert site.reconcile("other")
