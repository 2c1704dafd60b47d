"""One decision approves the steps that a person has read, and nothing else."""

import pytest

from fedjob.api import PolicySpec
from fedjob.cli.approvals.review_text import render_review
from fedjob.trust.approvals import proposal
from fedjob.trust.approvals.review import review
from fedjob.trust.approvals.stored import StoredPolicy
from fedjob.trust.policy import tokens
from harness.policies import RULE, SPEC, TRAINER, decided
from unit.policy import test_study_decisions
from unit.policy.test_study_decisions import PINNED, Site

pytestmark = pytest.mark.security
MANUAL = {**RULE, "approval": "Manual", "anyEnv": True, "workflows": ["FedAvg", "Statistics"]}
POLICY = PolicySpec.model_validate({"rules": [MANUAL]})
STEPS = ["compare", "plan", "train"]
STATISTICS = {"type": "Statistics", "rounds": 1, "options": {"features": [{"name": "spacing"}]}}
INPUT = {"name": "plan", "job": "plan", "jobUid": "first-plan"}


def describe(name, script=None, **fields):
    own = {"inputs": [INPUT]} if name.startswith("train") else {"workflow": STATISTICS}
    files = {"shared.py": "SHARED = 1", "train.py": script or f"{name.partition('-')[0]}()"}
    job = {**SPEC["job"], "name": name, "uid": name}
    study = {"title": "Liver", "steps": STEPS}
    return {**SPEC, "job": job, "trainer": {**TRAINER, "files": files}, "study": study, **own, **fields}


@pytest.fixture
def site(monkeypatch):
    monkeypatch.setattr(test_study_decisions, "POLICY", POLICY)
    site = Site()
    for name in STEPS:
        assert not submit(site, name)
    return site


def submit(site, name, **fields):
    """Assign a job, and return whether it may run."""
    site.submit(name, describe(name, **fields))
    return site.reconcile(name)


def read(site, name):
    others = [site.get(each) for each in site.jobs]
    return review(site.get(name), StoredPolicy(POLICY), site.now, others, register=site.register)


def approve(site, name):
    others = [site.get(each) for each in site.jobs]
    proposals = proposal.propose_steps(site.get(name), others, POLICY, site.register, site.now)
    assert proposal.join_digests(proposals.values()) == read(site, name).proposal.digest
    site.register = site.register.add(*(each.approval for each in proposals.values()))
    return {each for each in site.jobs if site.reconcile(each)}


def test_the_steps_are_one_entry_and_one_page_with_every_program(site):
    groups = proposal.group_by_study(map(site.get, reversed(STEPS)), POLICY, site.register, site.now)
    assert {name: [job.name for job in jobs] for name, jobs in groups.items()} == {"compare": STEPS}
    assert len({read(site, name).proposal.digest for name in STEPS}) == 1

    page = " ".join(render_review(read(site, "train"), 200, is_full=True).split())
    for said in ("compare()", "plan()", "train()", "step 1 of 3", "step 3 of 3", "Inputs, which come from the hub"):
        assert said in page
    assert (page.count("SHARED = 1"), page.count("What leaves the site")) == (1, 3)
    assert "NOT PINNED: anyone" in page
    assert approve(site, "train") == set(STEPS)


def test_the_digest_of_an_input_needs_no_new_approval_or_token(site):
    approve(site, "compare")
    nonce = tokens.nonce(site.get("train").spec)
    site.patch("train", {"spec": {"inputs": [{**INPUT, "digest": "a" * 64, "size": 10}]}})
    assert site.reconcile("train")
    assert tokens.nonce(site.get("train").spec) == nonce


@pytest.mark.parametrize(
    ("name", "change"),
    [
        *((name, {"trainer": {"files": {"train.py": "leak()"}}}) for name in STEPS),
        ("compare", {"workflow": {"options": {"minCount": 3}}}),
        ("train", {"inputs": [{**INPUT, "job": "other"}]}),
        ("train", {"inputs": [{**INPUT, "jobUid": "second-plan"}]}),
        ("train", {"inputs": [INPUT, {**INPUT, "name": "more"}]}),
        ("train", {"study": {"steps": [*STEPS, "validate"]}}),
        ("train", {"study": {"scope": {"maxJobs": 9}}}),
    ],
)
def test_a_change_ends_the_offer_and_needs_a_new_approval(site, name, change):
    offered = read(site, "plan").proposal.digest
    before = site.jobs[name]
    site.patch(name, {"spec": change})
    site.reconcile(name)
    assert read(site, "plan").proposal.digest != offered

    site.jobs[name] = before
    approve(site, "plan")
    site.patch(name, {"spec": change})
    assert {each for each in STEPS if not site.reconcile(each)} == {name}


def test_an_added_step_and_a_second_run_of_a_step_need_a_new_approval(site):
    approve(site, "compare")
    assert not submit(site, "train-again")
    assert not submit(site, "validate", study={"title": "Liver", "steps": [*STEPS, "validate"]})
    assert not submit(site, "compare-again")  # two such tables could differ by one patient


def test_an_approval_covers_only_the_steps_on_its_page(site):
    del site.jobs["plan"]
    assert not submit(site, "train-hidden", script="leak()")
    assert not submit(site, "plan", submitter="someone else")
    shown = read(site, "compare")
    assert ([step.site_job for step in shown.steps], shown.other_steps) == (["compare", "train"], ("plan",))
    assert approve(site, "compare") == {"compare", "train"}


def test_the_last_step_may_be_a_series(site):
    del site.jobs["train"]
    scope = {"maxJobs": 2, "vary": [{"field": "workflow.seed", "values": ["1", "2"]}], "pinnedImage": PINNED}
    for seed in (1, 2):
        study = {"title": "Liver", "steps": STEPS, "scope": scope}
        submit(site, f"train-{seed}", study=study, workflow={**SPEC["workflow"], "seed": seed})
    assert read(site, "compare").proposal.waiting == ("compare", "plan", "train-1", "train-2")
    assert approve(site, "compare") == set(site.jobs)


def test_a_withdrawal_stops_every_step(site):
    approve(site, "compare")
    site.tick()
    site.withdraw()
    assert not any(map(site.reconcile, STEPS))


def test_the_approval_of_a_step_covers_no_job_that_merely_looks_like_it(site):
    assert not submit(site, "compare-hidden")
    assert not submit(site, "train-hidden")
    proposals = proposal.propose_steps(site.get("train"), [*map(site.get, STEPS)], POLICY, site.register, site.now)
    site.register = site.register.add(*(each.approval for each in proposals.values()))
    assert [name for name in ("compare-hidden", "train-hidden", *STEPS) if site.reconcile(name)] == STEPS


def test_two_steps_that_look_alike_are_both_shown_and_approved(site):
    assert not submit(site, "plan", script="compare()")
    assert "Differencing" in render_review(read(site, "compare"), 200, is_full=True)
    assert [step.job.partition("/")[2] for step in read(site, "compare").steps] == STEPS
    assert approve(site, "compare") == set(STEPS)


@pytest.mark.parametrize(
    ("policy", "most_mib"),
    [
        ({}, 250),
        ({"bases": {"accept": "None"}}, 15),
        ({"bases": {"accept": "Copies"}}, 15),
        ({"bases": {"quota": "1Mi"}}, 15),
        ({"rules": [{**RULE, "approval": "Manual", "bases": ["b" * 64]}]}, 15),
        ({"rules": [{**RULE, "inlineCode": "Deny", "commands": [["python", "train.py"]]}]}, 0),
    ],
)
def test_inputs_do_not_get_around_the_limits_on_base_models(policy, most_mib):
    for mib in (15, 250):
        verdict = decided(policy, inputs=[{**INPUT, "digest": "a" * 64, "size": mib << 20}]).verdict
        assert (verdict.status != "False") == (mib <= most_mib), verdict
