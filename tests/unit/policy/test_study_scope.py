"""Which jobs one approval of a study covers, from the series of a job file to the site's verdict."""

import copy
import json
import random
import re
from dataclasses import replace
from datetime import timedelta

import pytest
from pydantic import ValidationError

from fedjob.api import JobSpec, PolicySpec, SiteJobSpec
from fedjob.api import Site as JobSite
from fedjob.api.v1alpha1.site_job import AssignedTrainer
from fedjob.api.v1alpha1.study import Variation
from fedjob.cli.approvals.review_text import render_review
from fedjob.cluster.control.study_scope import count_approvals, declare_scope, list_outliers
from fedjob.jobfile import validate
from fedjob.jobfile.job_series import SeriesOptions, plan_series
from fedjob.trust.approvals import extent, proposal, scope
from fedjob.trust.approvals.register import Register, Withdrawal, read_register
from fedjob.trust.approvals.review import review
from fedjob.trust.approvals.stored import StoredJob, StoredPolicy
from fedjob.trust.policy.decision import decide
from fedjob_operator.controllers.sitejob.studies import apply_approvals
from fedjob_operator.resources import link
from fedjob_operator.resources.observed import ObservedSite
from fedjob_operator.site_link.assignments import keep_accepted
from harness.policies import NOW, RULE, SPEC, TRAINER

pytestmark = pytest.mark.security
PINNED = f"{TRAINER['image']}@sha256:{'a' * 64}"
MANUAL = {**RULE, "approval": "Manual", "anyEnv": True, "workflows": ["FedAvg", "Alone"]}
VARY = [{"field": "trainer.env.FOLD", "values": ["0", "1", "2"]}, {"field": "workflow.seed", "min": 0, "max": 9}]
NOISE = {"unit": "Site", "epsilon": 2, "delta": 1e-5, "clip": 1}


def describe(fold="0", declared=(), **fields):
    trainer = {**TRAINER, "files": {"train.py": "train()"}, "env": [{"name": "FOLD", "value": fold}]}
    study = {"title": "Folds", "scope": {"maxJobs": 3, "vary": VARY, "pinnedImage": PINNED, **dict(declared)}}
    return {**SPEC, "trainer": trainer, "study": study, "submitter": "lead", **fields}


def assign(spec, uid="1"):
    metadata = {"name": f"job-{uid}", "uid": uid, "generation": 1, "creationTimestamp": NOW.isoformat()}
    waiting = {"type": "Accepted", "status": "Unknown", "reason": "NeedsApproval"}
    return StoredJob({"metadata": metadata, "spec": spec, "status": {"observedGeneration": 1, "conditions": [waiting]}})


class Site:
    """A site that has approved the study of an assignment."""

    def __init__(self, spec, **rule):
        self.policy = PolicySpec.model_validate({"rules": [MANUAL | rule]})
        self.now = NOW
        self.register = Register(version="1")
        self.approve(spec)

    def approve(self, spec):
        """Approve a study."""
        self.proposal = proposal.propose(assign(spec), self.policy, self.register, self.now)
        self.register = self.register.add(self.proposal.approval)

    def judge(self, spec, uid="1"):
        """Return the verdict after any count, which passes through the stored form."""
        job = assign(spec, uid)
        seen = ObservedSite(job.raw, studies=self.register)
        coverage = apply_approvals(seen, job.spec, decide(self.policy, job.spec, self.now), self.now)
        if coverage.counting is None:
            return coverage.decision.verdict
        assert coverage.decision.verdict.status != "True", "no job is accepted before it is counted"
        self.register = read_register(coverage.counting.to_patch())
        return self.judge(spec, uid)


def list_leaves(value, path=()):
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield from list_leaves(value[key], (*path, key))
    if path:
        yield path, value


def test_a_study_cannot_vary_its_query():
    approved = describe(data="omop", query="SELECT age FROM person")
    site = Site(describe())
    database = {"name": "omop", "database": {"url": "postgresql://db/omop"}}
    site.policy = PolicySpec.model_validate({"rules": [MANUAL], "data": [database], "storage": {}})
    site.approve(approved)
    assert site.judge(approved).status == "True"
    assert site.judge(approved | {"query": "SELECT name FROM person"}, "2").reason == "NeedsApproval"
    with pytest.raises(ValidationError):
        Variation.model_validate({"field": "query", "values": ["SELECT 1"]})


@pytest.mark.integration
def test_only_declared_changes_stay_covered():
    approved = describe(data="scans", examples=100, privacy={"secureAggregation": "Masks", "differential": NOISE})
    parsed = SiteJobSpec.model_validate(approved)
    whole = parsed.model_dump(mode="json") | {"evaluators": None}
    register = Site(describe()).register
    register = register._update(register.approvals[0], template=scope.dump(proposal.reduce(parsed)))
    declared = {("trainer", "env", 0, "value"): ("0", "1", "2"), ("workflow", "seed"): range(10)}
    # These name one job, or change while it runs.
    free = {*scope.UNCOMPARED, "suspend", "authorities", "approval", "restarts.forgiven"} - {"job"}
    free |= {"job.name", "job.uid", "job.attempt", "job.earlierRounds"}
    others = [
        None,
        True,
        False,
        1,
        3,
        10,
        0.5,
        "1",
        "3",
        "x",
        "None",
        "Send",
        "Diff",
        "FedProx",
        "Alone",
        "1Gi",
        ["z"],
        [],
    ]
    others += [{}, {"cpu": "1"}, "a.b.c", {"decision": "Approved", "digest": "0" * 64}]
    draw = random.Random(0)
    changed_fields = set()
    for path, value in list_leaves(whole):
        near = [value + draw.randint(1, 20)] if type(value) in (int, float) else []
        near += [value[:-1] + draw.choice("bcdef0123"), f"{value} "] if isinstance(value, str) else []
        for other in [*near, *others]:
            changed = holder = copy.deepcopy(whole)
            for step in path[:-1]:
                holder = holder[step]
            holder[path[-1]] = other
            try:
                job = SiteJobSpec.model_validate(changed)
            except ValidationError:
                continue
            if job != parsed:
                changed_fields.add(path[0])
                is_free = path[0] in free or ".".join(map(str, path)) in free
                is_covered = bool(register.select(job, job.submitter, None))
                assert is_covered == (is_free or other in declared.get(path, ())), (path, other)
    assert changed_fields == set(whole)


@pytest.mark.parametrize(
    "text", ["0.2", "-1", "nan", "inf", "0.05 ", "0.05\n", "0_0", "٠", "0.1;x", "", "0.100000000000000001"]
)
def test_a_range_takes_only_plain_numbers_within_it(text):
    variation = Variation(field="trainer.env.LR", min=0, max=0.1)
    assert all(scope.allows(variation, each) for each in ("0", "0.1", "1e-3", ".05", 0.1, 0))
    assert not scope.allows(variation, text)


@pytest.mark.parametrize(("option", "values"), [("minCount", [10, 3]), ("thresholds", ["PerSite", "Pooled"])])
def test_a_study_cannot_vary_a_threshold(option, values):
    def describe_fit(value):
        options = {"family": "Linear", "outcome": "y", "predictors": [{"name": "x"}], option: value}
        vary = [{"field": f"workflow.options.{option}", "values": list(map(str, values))}]
        fields = {"workflow": {"type": "Regression", "options": options}, "privacy": {"secureAggregation": "Masks"}}
        return SiteJobSpec.model_validate(describe(declared={"vary": vary}, **fields))

    approved, weaker = map(describe_fit, values)
    assert scope.covers(approved, approved)
    assert not scope.covers(approved, weaker)


def test_each_version_of_each_job_takes_one_place():
    site = Site(describe())
    for fold, uid in [("0", "1"), ("0", "1"), ("1", "1"), ("1", "2")]:
        assert site.judge(describe(fold), uid).reason == "Accepted"
    assert "is used up (maxJobs: 3)" in site.judge(describe("1"), "3").message
    assert site.judge(describe("1"), "2").reason == "Accepted"


def test_an_approval_ends_also_for_counted_jobs_and_its_digest_cannot_be_replayed():
    site = Site(describe())
    first = site.proposal
    site.now += timedelta(days=30)
    assert site.judge(describe()).reason == "Accepted"
    site.now += timedelta(days=1)
    assert "expired on 2030-01-31" in site.judge(describe()).message

    site.now = NOW
    site.register = site.register.withdraw(first.approval, Withdrawal(time=NOW, by="dpo", reason="no consent"))
    assert "withdrawn by dpo; reason: no consent" in site.judge(describe()).message
    assert "withdrawn" in proposal.propose(assign(describe(examples=5)), site.policy, site.register, NOW).earlier
    site.approve(describe())
    assert site.proposal.digest != first.digest
    assert site.judge(describe()).reason == "Accepted"


def test_a_withdrawal_ends_every_version_of_a_study_but_not_that_of_another_team():
    site = Site(describe())
    of_others = describe(job={**SPEC["job"], "namespace": "team-b"})
    site.approve(of_others)
    site.approve(describe(examples=5))
    assert site.proposal.earlier == "stays in force, with 3 of its jobs unused"
    site.register = site.register.withdraw(site.proposal.approval, Withdrawal(time=NOW, by=None, reason="no"))
    assert [site.judge(each).reason for each in (describe(), of_others)] == ["NeedsApproval", "Accepted"]


def test_the_policy_and_a_denial_outrank_the_study():
    site = Site(describe(), checks=[{"expression": "job.workflow.seed < 5", "message": "no"}])
    assert site.judge(describe(workflow={"rounds": 10, "seed": 7})).reason == "Refused"
    assert site.judge(describe(approval={"decision": "Denied", "digest": "0" * 64})).reason == "NeedsApproval"
    site.policy = PolicySpec.model_validate({"rules": [MANUAL | {"studyApproval": "Forbid"}]})
    assert site.judge(describe()).reason == "NeedsApproval"
    assert site.register.approvals[0].jobs == ()


@pytest.mark.parametrize(
    ("spec", "rule", "why"),
    [
        (describe("7"), {}, "FOLD is outside"),
        (describe(declared={"pinnedImage": None}), {}, "no digest"),
        (describe(declared={"pinnedImage": f"other.{PINNED}"}), {}, "no digest"),
        (describe(declared={"validUntil": "2029-01-01T00:00:00Z"}), {}, "has passed"),
        (describe(declared={"validUntil": "2031-02-30T00:00:00Z"}), {}, "does not exist"),
        (describe(), {"studyApproval": "Forbid"}, "for each job"),
    ],
)
def test_some_jobs_cannot_stand_for_a_study(spec, rule, why):
    with pytest.raises(proposal.NoProposalError, match=why):
        Site(spec, **rule)


def test_the_terms_have_the_greatest_epsilon_and_what_a_baseline_reveals():
    declared = {"vary": [{"field": scope.EPSILON, "values": ["2", "5"]}], "baseline": True}
    spec = describe(declared=declared, privacy={"secureAggregation": "Masks", "differential": NOISE})
    approval = Site(describe()).proposal.approval.model_copy(update={"template": spec})
    terms = proposal.describe(approval, None, NOW)
    assert (terms.epsilon, terms.delta) == (15, pytest.approx(3e-5))
    assert "reads this site's own results (no secure aggregation)" in [each.text for each in terms.baseline]


TABLE = {"type": "Statistics", "rounds": 1, "options": {"features": [{"name": "age"}]}}
FIT = {"type": "Regression", "options": {"family": "Linear", "outcome": "y", "predictors": [{"name": "x"}]}}


def show(spec, policy):
    found = review(assign(spec), StoredPolicy(policy), NOW, register=Register(version="1"))
    return " ".join(render_review(found, 120, is_full=False).split())


@pytest.mark.parametrize("workflow", [TABLE, FIT], ids=["Statistics", "Regression"])
@pytest.mark.parametrize("vary", [VARY, None], ids=["variables", "names"])
def test_jobs_that_can_be_subtracted_share_an_approval_only_if_the_rule_allows_it(workflow, vary):
    spec = describe(declared={"vary": vary}, workflow=workflow)
    site = Site(spec, workflows=[workflow["type"]], studyApproval="AllowDifferencing")
    assert site.judge(spec).reason == "Accepted"
    assert "subtracting their results gives that record's values" in show(spec, site.policy)

    site.policy = PolicySpec.model_validate({"rules": [MANUAL | {"workflows": [workflow["type"]]}]})
    assert site.judge(spec).reason == "NeedsApproval"
    assert "Approval only for this job: the difference between" in show(spec, site.policy)


def limit_budget(**budget):
    policy = {
        "rules": [MANUAL | {"data": ["scans"]}],
        "data": [{"name": "scans", "claim": "scans", "budget": "ct"}],
        "budgets": [{"name": "ct", "epsilon": 8, **budget}],
        "pods": {"stateClaim": "state"},
    }
    return PolicySpec.model_validate(policy)


def test_a_study_is_compared_with_the_budget_at_the_delta_that_the_site_charges():
    spec = describe(declared={"maxJobs": 1}, privacy={"differential": NOISE | {"epsilon": 3}}, data="scans")
    policy = limit_budget(delta=1e-7)
    charged = decide(policy, assign(spec).spec, NOW).quote.cost
    assert 3.5 < charged <= extent.sum_charges(assign(spec).spec, policy) < charged + 0.001


@pytest.mark.parametrize(
    ("rounds", "most"),
    [({"values": ["3", "5e1"]}, "50"), ({"min": 1, "max": 1e12}, "100,000"), ({"values": ["3", "1e999"]}, "100,000")],
)
def test_the_review_describes_the_strongest_job_of_a_study(rounds, most):
    vary = [{"field": scope.EPSILON, "values": ["1", "6"]}, {"field": "workflow.rounds", **rounds}]
    fields = {"privacy": {"differential": NOISE | {"epsilon": 1}}, "workflow": {"rounds": 3}, "data": "scans"}
    spec = describe(declared={"vary": vary, "maxJobs": 4, "baseline": True}, **fields)
    page = show(spec, limit_budget())
    assert f"FedAvg, up to {most} rounds" in page
    assert f"in each of {most} rounds" in page
    assert "Baselines any of the jobs may train on this site's data alone" in page
    assert "ε 6 at δ 1e-05 over the whole job" in page
    assert "at most ε 24 at δ 4e-05, with up to ε 6 for each job" in page
    assert "up to ε 24 at δ 1e-05, or 3 times the site's budget ct, which allows ε 8" in page
    assert not re.search(r"\b3 rounds|ε 1\b", page)


def test_the_terms_name_every_field_of_a_job_that_never_reaches_a_site():
    named = {
        "the initial model": {"initial", "masterWeights", "rounding", "best", "operatingPoint"},
        "the hub's server": {"server"},
        "of the other sites": {"required"},
        "whether the sites get the final model": set(),
        "deadlines and the handling of failures": {
            *("failurePolicy", "startWhen", "startDeadlineSeconds", "activeDeadlineSeconds", "resumeAfterAttempt"),
            *("ttlSecondsAfterFinished", "cleanPodPolicy"),
        },
        "where the results go": {"tracking", "trackedParameters"},
    }
    parts = JobSpec, JobSpec.model_fields["model"].annotation, JobSite
    written = {field.alias for part in parts for field in part.model_fields.values()}
    assigned = {field.alias for part in (SiteJobSpec, AssignedTrainer) for field in part.model_fields.values()}
    renamed = {"model", "name", "args", "evaluateOnly", "deliver"}
    assert written - (assigned - {"server"}) - renamed == set().union(*named.values())
    unfixed = "; ".join(scope.list_unfixed(SiteJobSpec.model_validate(describe())))
    assert [words for words in named if words not in unfixed] == []


def test_a_full_register_drops_only_ended_approvals_and_a_damaged_one_approves_nothing():
    large = Site(describe()).proposal.approval.model_copy(update={"title": "x" * 300_000})
    full = Register((large, large), "1")
    assert full.add(large) is None
    later = large.model_copy(update={"time": large.until})
    assert full.add(later).approvals == (large, later)
    stored = json.loads(json.dumps(full.to_patch()).replace('format\\":1', 'format\\":2'))
    assert replace(read_register(stored), problem="") == Register(version="1")


def test_a_job_that_was_stored_without_its_scope_keeps_its_approval():
    new = link.assignment("a", "0" * 64, SiteJobSpec.model_validate(describe())).spec
    old = {**new, "study": {"title": "Folds"}}
    approved = {"spec": {**old, "approval": {"decision": "Approved", "digest": "0" * 64}}}
    assert keep_accepted({"spec": new}, approved)["spec"]["study"] == old["study"]
    assert "scope" in keep_accepted({"spec": new}, {"spec": old})["spec"]["study"]


@pytest.mark.parametrize(
    ("fields", "vary", "approvals"),
    [
        ({}, "trainer.env.FOLD=0,1,2", 1),
        ({}, "sites.b.env.FOLD=0,1", 1),
        ({}, "trainer.command[2]=--lr=1,--lr=2", 1),
        ({}, "workflow.rounds=2,4", 1),
        ({}, "workflow.type=FedAvg,FedProx,FedAvgM", 1),
        ({}, "workflow.type=FedAvg,Median", 2),
        ({}, "sites.a.data=scans,genomes", 2),
        ({}, "privacy.secureAggregation=None,Masks", 2),
        ({"privacy": {"secureAggregation": "Masks"}}, "trainer.env.FOLD=0,1", 1),
        (
            {"privacy": {"differential": NOISE, "metrics": "Send"}, "model": {"initial": {"object": "net:make"}}},
            "privacy.differential.epsilon=1,2.5",
            1,
        ),
        ({"workflow": {"type": "FedProx", "rounds": 2}}, "workflow.options.mu=0.01,0.00001,1", 1),
        ({"workflow": {"type": "Swarm", "rounds": 2}}, "trainer.env.FOLD=0,1", 1),
        ({"sites": [{"name": "x", "evaluateOnly": True}, {"name": "a"}, {"name": "b"}]}, "trainer.env.FOLD=0,1", 1),
    ],
)
def test_a_series_declares_what_it_varies(fields, vary, approvals):
    trainer = {"command": ["python", "train.py", "--lr=1"]}
    spec = {"workflow": {"rounds": 2}, "trainer": trainer, "sites": [{"name": name} for name in "abcde"], **fields}
    document = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "x"}, "spec": spec}
    series = plan_series(json.dumps(document), "job.json", (), SeriesOptions([vary], seeds=2, baseline=True))
    jobs = [member.job for member in series.members]
    documents = [job.model_dump(mode="json", exclude_unset=True) for job in jobs]
    study = {"title": "x", "scope": declare_scope(jobs)}
    scoped = [validate(each | {"spec": each["spec"] | {"study": study}}) for each in documents]
    assert not list_outliers(scoped)
    assert count_approvals(scoped, PINNED) == approvals
    assert count_approvals(scoped, TRAINER["image"]) == len(jobs)
