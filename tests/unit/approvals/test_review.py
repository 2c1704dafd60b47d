"""What an approver is told of a job, and which decisions can be recorded."""

import base64
import json
import zlib

import pytest

from fedjob.api.limits import COMPARED_LINES, DENIAL_REASON
from fedjob.api.v1alpha1.disclosure import RESULTS
from fedjob.api.v1alpha1.names import ASSIGNMENT_ANNOTATION, ENDED_ANNOTATION, REVIEWED_ANNOTATION
from fedjob.api.v1alpha1.traits import Sends
from fedjob.trust.approvals import answers
from fedjob.trust.approvals.changes import ChangedSetting, DiffLine, encode_copy
from fedjob.trust.approvals.stored import StoredPolicy, UnreadableError, choose
from harness.approvals import MANUAL, changed_after_approval, judged, reviewed, stored_job, stored_policy
from harness.policies import RULE, SPEC, TRAINER

UNKNOWN_POLICY = StoredPolicy(why_unknown="forbidden")
ENDED = {ENDED_ANNOTATION: "true"}
NOISED = {"data": "ct", "privacy": {"differential": {"unit": "Site", "epsilon": 3}}}
BUDGET = {
    "pods": {"stateClaim": "state"},
    "budgets": [{"name": "patients", "epsilon": 8}],
    "data": [{"name": "ct", "claim": "scans", "budget": "patients"}],
}
SPENT = {"observedGeneration": 1, "budgets": [{"name": "patients", "epsilon": 8, "spent": 2.5}]}
QUOTED = {"name": "patients", "cost": 3, "total": 4.1, "charged": False}


def with_files(**files):
    return {"trainer": {**TRAINER, "files": files}}


def decided(decision, **fields):
    return stored_job(approval={"decision": decision, "digest": stored_job().digest}, **fields)


def approve(job, policy=None, *, lifts_denial=False):
    return answers.approve(job, reviewed(job, policy).state, job.digest, "alice", lifts_denial=lifts_denial)


def test_a_status_of_an_earlier_spec_is_ignored():
    stale = judged("Accepted", generation=0, budget=QUOTED, signedBy={"name": "ann", "issuer": "staff"})
    found = reviewed(stored_job(status=stale, submitter="bob", **NOISED), stored_policy(SPENT, **BUDGET))
    assert (found.state.reason, found.state.is_confirmed) == ("NeedsApproval", False)
    assert (found.submitter.name, found.submitter.is_verified) == ("bob", False)
    assert (found.cost.spent, found.cost.total, found.cost.is_charged) == (2.5, None, None)
    assert found.cost.epsilon == pytest.approx(3, abs=0.01)


@pytest.mark.parametrize(
    "status", [None, {**SPENT, "observedGeneration": 0}, {**SPENT, "budgets": [{"name": "patients", "epsilon": 8}]}]
)
def test_spending_that_the_operator_has_not_reported_is_unknown(status):
    assert reviewed(stored_job(**NOISED), stored_policy(status, **BUDGET)).cost.spent is None


def test_without_the_policy_only_what_is_certain_is_claimed():
    plain = reviewed(stored_job(), UNKNOWN_POLICY)
    assert (plain.state.reason, plain.outbound.sends_metrics, plain.outbound.sends_script_log) == (
        "Unknown",
        None,
        None,
    )
    noised = reviewed(stored_job(status=judged("NeedsApproval", budget=QUOTED), **NOISED), UNKNOWN_POLICY)
    assert (noised.outbound.sends_metrics, noised.outbound.sends_script_log) == (False, False)
    assert (noised.cost.epsilon, noised.cost.total, noised.cost.limit, noised.cost.spent) == (3, 4.1, None, None)


@pytest.mark.parametrize(
    ("exchange", "privacy", "expected"),
    [
        ({}, {}, (True, False, False)),
        ({"lastWords": "Full"}, {}, (True, True, False)),
        ({"lastWords": "Location", "scriptLog": "Send"}, {}, (True, False, False)),
        ({"scriptLog": "Send"}, {}, (True, True, True)),
        ({"scriptLog": "Send"}, {"secureAggregation": "Masks"}, (True, False, False)),
        ({"metrics": "Withhold"}, {}, (False, False, False)),
        ({"lastWords": "ExitCode"}, {}, (True, False, False)),
        ({}, NOISED["privacy"], (False, False, False)),
        ({"lastWords": "Full"}, {**NOISED["privacy"], "metrics": "Send"}, (True, True, False)),
    ],
)
def test_side_channels_follow_the_policy_and_the_job(exchange, privacy, expected):
    found = reviewed(stored_job(privacy=privacy), stored_policy(limits={"exchange": exchange})).outbound
    assert (found.sends_metrics, found.sends_error_messages, found.sends_script_log) == expected


def test_every_type_of_result_is_described():
    assert RESULTS.keys() == set(Sends) - {Sends.UNKNOWN}


@pytest.mark.parametrize(
    ("workflow", "subject", "said"),
    [
        ({}, "Recipients", "the team team-a get the trained model"),
        ({}, "Test records", "the label and the predicted score of every test record"),
        ({"type": "Alone"}, "Reveals", "the hub holds this site's own model"),
        ({"type": "Swarm", "options": {"publish": False, "evaluate": True}}, "Recipients", "without the model"),
        (
            {"type": "Regression", "options": {"family": "Linear", "outcome": "y", "predictors": [{"name": "x"}]}},
            "Reveals",
            "a single person",
        ),
    ],
)
def test_the_review_says_who_gets_what(workflow, subject, said):
    statements = reviewed(stored_job(workflow={"rounds": 1, **workflow})).outbound.statements
    assert said in {each.subject: each.text for each in statements}[subject]


@pytest.mark.parametrize(
    ("image", "is_pinned"),
    [("a/b:1", False), ("a/b@sha256:12", False), (f"a/b:1@sha256:{'0' * 64}", True), (f"a@sha256:{'0' * 64}/b", False)],
)
def test_only_a_whole_digest_pins_an_image(image, is_pinned):
    assert reviewed(stored_job(trainer={**TRAINER, "image": image})).code.is_pinned == is_pinned


def test_changes_since_an_approval():
    before = {**with_files(a="1\n2\n", b="same", c=""), "token": "t"}
    after = {**with_files(a="1\n3\n", b="same", d="new"), "workflow": {"rounds": 11}}
    changes = reviewed(changed_after_approval(before, after)).changes
    assert changes.settings == (ChangedSetting("workflow.rounds", 10, 11), ChangedSetting("token", "t", None))
    assert [(each.name, each.change) for each in changes.files] == [("a", "Changed"), ("c", "Removed"), ("d", "Added")]
    assert changes.files[0].lines[1:] == (DiffLine("Removed", 2, "2\n"), DiffLine("Added", 2, "3\n"))


@pytest.mark.parametrize(
    ("before", "after"),
    [({"a": 1}, {"a": True}), ({"a": None}, {}), ({"a": {"b": 1}}, {"a.b": 1}), ({"a": [{}]}, {"a": []})],
)
def test_similar_options_count_as_a_change(before, after):
    policy = stored_policy(rules=[{**MANUAL, "workflows": ["Custom"]}])
    custom = {"type": "Custom", "rounds": 1, "file": "a.py"}
    old = stored_job(workflow={**custom, "customOptions": before})
    patch = approve(old, policy)
    new = stored_job(annotations=patch["metadata"]["annotations"], workflow={**custom, "customOptions": after}, **patch["spec"])  # fmt: skip
    assert reviewed(new, policy).changes.settings


def test_a_long_file_is_listed_without_a_comparison():
    long = "x\n" * COMPARED_LINES.value
    (file,) = reviewed(changed_after_approval(with_files(a=long), with_files(a=f"{long}y"))).changes.files
    assert (file.change, file.lines) == ("Changed", None)


def test_a_copy_counts_only_with_the_digest_of_the_decision():
    after = with_files(a="steal()")
    job = changed_after_approval(with_files(a="train()"), after)
    forged = encode_copy(stored_job(**after, serverLostSeconds=5).spec)
    oversized = base64.b64encode(zlib.compress(json.dumps("x" * 2**21).encode())).decode()
    for copy in (forged, oversized, "", "not base64 ü", "AAAA"):
        other = stored_job(annotations={REVIEWED_ANNOTATION: copy}, approval=job.raw["spec"]["approval"], **after)
        assert reviewed(other).changes is None


def test_a_job_that_is_too_large_to_copy_can_still_be_denied():
    job = stored_job(**with_files(**dict.fromkeys("abcde", "x" * 250_000)))
    patch = answers.deny(job, reviewed(job).state, job.digest, "ü" * 300, "no")
    assert patch["metadata"]["annotations"][REVIEWED_ANNOTATION] is None
    assert len(patch["spec"]["approval"]["by"].encode()) <= 253


def test_another_digest_decides_nothing():
    job = stored_job()
    with pytest.raises(answers.JobChangedError):
        answers.approve(job, reviewed(job).state, "0" * 64, "alice", lifts_denial=True)
    with pytest.raises(answers.JobChangedError):
        answers.deny(job, reviewed(job).state, "0" * 64, "alice", "no")


@pytest.mark.parametrize(
    ("job", "policy", "error"),
    [
        (stored_job(), stored_policy(rules=[]), answers.JobRefusedError),
        (stored_job(), stored_policy(suspend=True), answers.JobRefusedError),
        (stored_job(), StoredPolicy(), answers.JobRefusedError),
        (stored_job(status=judged("LedgerNotReady")), None, answers.JobRefusedError),
        (decided("Denied"), stored_policy(rules=[]), answers.JobRefusedError),
        (stored_job(annotations=ENDED), None, answers.JobEndedError),
        (stored_job(annotations={ASSIGNMENT_ANNOTATION: ""}), None, answers.JobEndedError),
        (decided("Denied"), None, answers.JobDeniedError),
        (decided("Denied", serverLostSeconds=5), stored_policy(rules=[RULE]), answers.JobDeniedError),
        (decided("Denied", serverLostSeconds=5), UNKNOWN_POLICY, answers.JobDeniedError),
    ],
)
def test_approvals_that_are_not_recorded(job, policy, error):
    with pytest.raises(error):
        approve(job, policy)


def test_approvals_that_change_nothing():
    assert approve(decided("Approved")) is None
    assert approve(stored_job(), stored_policy(rules=[RULE])) is None
    of_0_1 = {"decision": "Approved", "digest": "0" * 16}
    assert approve(stored_job(approval=of_0_1, status={"approvedDigest": stored_job().digest})) is None


def test_approvals_that_are_recorded():
    assert approve(decided("Denied", annotations=ENDED), lifts_denial=True)
    assert approve(decided("Denied", serverLostSeconds=5)), "it has changed since its denial, and waits again"
    assert approve(stored_job(status=judged("Accepted"))), "the operator has not seen that the rule is Manual"


@pytest.mark.parametrize("reason", ["", " ", "a\nb", "\x1b[2J", "ü" * (DENIAL_REASON.value // 2 + 1)])
def test_a_reason_that_the_hub_would_not_get_whole_is_rejected(reason):
    with pytest.raises(ValueError, match="expected"):
        answers.check_reason(reason)


def test_names_of_jobs():
    def job(name, namespace, job_name="digits", **fields):
        return stored_job(name=name, job={**SPEC["job"], "namespace": namespace, "name": job_name}, **fields)

    old, a, b = job("old", "a", annotations=ENDED, data="x"), job("fj-a", "a"), job("fj-b", "b")
    jobs = [old, a, b, job("imitator", "b", "fj-a")]
    assert choose(jobs, "digits") == [a, b]
    assert choose(jobs, "a/digits") == choose(jobs, "fj-a") == choose(jobs, "digits", a.digest) == [a]
    assert choose(jobs, "digits", old.digest) == choose([old], "digits") == [old]


def test_a_job_of_a_later_version_has_no_digest():
    with pytest.raises(UnreadableError, match=r"spec\.study: .*version of the site's operator"):
        reviewed(stored_job(study="x"))
