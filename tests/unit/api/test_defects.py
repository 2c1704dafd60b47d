"""Defects fail a job unless it accepts them, and the failure's own entries are enough to accept them."""

import numpy as np
import pytest
import yaml

import fedjob
from fedjob import testing
from fedjob.api import Acceptance, FedAvg, FederatedJob, PolicySpec, Privacy, Swarm
from fedjob.api.defects import Defect, explain, find_unaccepted, is_accepted
from fedjob.api.result import JobResult
from fedjob.client import _current
from fedjob.errors import JobFailed
from fedjob.jobfile.changes import changes, explain_refusals, repeated
from fedjob.server.rounds.dispatcher import _notice
from fedjob.server.rounds.membership import JOB_OVER
from fedjob.trust.approvals.outbound import describe_outbound
from fedjob.trust.policy import limits
from fedjob.trust.policy.approval import assignment_digest
from fedjob.trust.policy.assignment import DEFAULT_HUB, DEFAULT_IMAGE, imagined

NOISED = {
    "model": {"initial": {"path": "model.safetensors"}},
    "privacy": {"differential": {"unit": "Site", "epsilon": 2, "clip": 1}},
}


def job_with(*accept, **fields):
    spec = {"workflow": {"rounds": 3}, "trainer": {"command": ["train"]}, "sites": [{"name": "a"}, {"name": "b"}]}
    document = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "study"}}
    return FederatedJob.model_validate(
        document | {"spec": spec | fields | ({"accept": list(accept)} if accept else {})}
    )


def assignment_of(job, site):
    return imagined(job, site, "team", DEFAULT_HUB, DEFAULT_IMAGE)


def read_proposal(failure):
    lines = failure.message.partition("add to spec: ")[2]
    return [Acceptance(**entry) for entry in yaml.safe_load(lines)["accept"]]


@pytest.mark.parametrize(
    "defects",
    [
        [Defect("ModelNotLoaded", "not loaded")],
        [Defect("SitesDiffer", "units", "c", ("no", "1e3", "Na+, mmol: {x}", "größe"))],
        [Defect("SitesDiffer", "units", "123", ("age",)), Defect("SitesDiffer", "codes", "b", ("sex",))],
        [Defect("SitesDiffer", "units", "c", ("two\nlines",))],
        [Defect("TensorsNotExchanged", "lost", names=("head.weight", "layers[0]"))],
        [Defect("TensorsNotExchanged", "lost", names=tuple(f"layer{n}" for n in range(100)))],
        [Defect("DeltaTooLarge", "large", f"site-{n}") for n in range(100)],
    ],
)
def test_the_entries_in_a_failure_accept_its_defects(defects):
    accept = read_proposal(explain(defects, None))
    assert job_with(*accept).spec.accept == tuple(accept)
    assert not any(is_accepted(None, defect) for defect in defects)
    assert all(is_accepted(accept, defect) for defect in defects)


def test_a_narrow_entry_accepts_nothing_else():
    accept = [Acceptance(reason="SitesDiffer", site="c", column="age")]
    assert not is_accepted(accept, Defect("SitesDiffer", "", "b", ("age",)))
    assert not is_accepted(accept, Defect("SitesDiffer", "", "c"))
    assert not is_accepted(accept, Defect("ModelNotLoaded", "", "c"))
    assert find_unaccepted(accept, Defect("SitesDiffer", "", "c", ("age", "sex"))).names == ("sex",)


def test_a_proposed_tensor_matches_no_other():
    accept = read_proposal(explain([Defect("NegativeVariance", "negative", names=("a*?",))], None))
    assert is_accepted(accept, Defect("NegativeVariance", "", names=("a*?",)))
    assert not is_accepted(accept, Defect("NegativeVariance", "", names=("abc",)))


def test_an_entry_cannot_be_narrowed_by_what_its_defect_lacks():
    with pytest.raises(ValueError, match="does not concern a column"):
        job_with({"reason": "ModelNotLoaded", "column": "age"})


def test_a_site_approves_only_the_entries_that_concern_it():
    job = job_with({"reason": "SitesDiffer", "site": "a", "column": "age"})
    assert assignment_digest(assignment_of(job, "a")) != assignment_digest(assignment_of(job_with(), "a"))
    assert assignment_digest(assignment_of(job, "b")) == assignment_digest(assignment_of(job_with(), "b"))
    statements = {each.subject: each.text for each in describe_outbound(assignment_of(job, "a"), None).statements}
    assert statements["Accepted defects"].startswith("SitesDiffer (site a, column age): ")


def test_a_weaker_protection_needs_the_sites_policy():
    assignment = assignment_of(job_with({"reason": "ProbesSkipped"}, {"reason": "ModelNotLoaded"}), "a")
    [objection] = limits.objections(PolicySpec(), assignment)
    assert "ProbesSkipped weakens a protection" in str(objection)
    allowing = PolicySpec.model_validate({"limits": {"exchange": {"accept": ["ProbesSkipped"]}}})
    assert list(limits.objections(allowing, assignment)) == []


def test_a_run_can_gain_an_entry_but_not_lose_one():
    accepting = job_with({"reason": "ModelNotLoaded"})
    assert explain_refusals(changes(job_with(), accepting, 2)) == ""
    assert explain_refusals(changes(accepting, job_with(), 0)) == ""
    assert "keep the entry" in explain_refusals(changes(accepting, job_with(), 2))


def test_a_run_can_widen_an_entry_but_not_narrow_it():
    narrow = job_with({"reason": "TensorsNotExchanged", "site": "a", "tensor": "head.bias"})
    wide = job_with({"reason": "TensorsNotExchanged", "tensor": "head.*"})
    assert explain_refusals(changes(narrow, wide, 2)) == ""
    assert "keep the entry" in explain_refusals(changes(wide, narrow, 2))


def test_no_update_of_the_first_round_outlasts_its_entry():
    entry = {"reason": "InputsDiffer"}
    assert repeated(changes(job_with(entry), job_with(), 0), job_with().spec, failed=True) == "OpenRound"
    noised = job_with(entry, **NOISED), job_with(**NOISED)
    assert "keep the entry" in explain_refusals(changes(*noised, 0))


def test_a_site_rejects_a_large_delta_that_the_hub_has_let_pass():
    def objections(delta):
        privacy = {"differential": {"unit": "Record", "epsilon": 2, "delta": delta}}
        job = job_with(**NOISED | {"privacy": privacy, "sites": [{"name": "a", "examples": 1000}]})
        return [str(each) for each in limits.objections(PolicySpec(), assignment_of(job, "a"))]

    assert "DeltaTooLarge" in str(objections(1e-3))
    assert "DeltaTooLarge" not in str(objections(1e-4))


def test_no_site_learns_the_details_of_a_defect():
    result = JobResult("Failed", "SitesDiffer", "the median dose is 4711 at c")
    told = _notice(result, JOB_OVER).end
    assert (told.reason, "4711" in told.message) == ("SitesDiffer", False)


def run_with_defect_at_b(workflow, in_round, **options):
    def main():
        fedjob.init({"w": np.zeros(2, np.float32)})
        while (model := fedjob.receive()) is not None:
            if fedjob.get_site_name() == "b" and model.current_round == in_round:
                _current().report_defect(Defect("TensorsNotExchanged", "the head is lost", names=("head.bias",)))
            fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + 1}, metrics={"loss": 1}))

    return testing.run(workflow, None, dict.fromkeys("abc", testing.Script(main)), **options)


@pytest.mark.parametrize("in_round", [0, 1, 2])
@pytest.mark.parametrize(
    ("kind", "privacy"), [(FedAvg, Privacy()), (FedAvg, Privacy(secure_aggregation="Masks")), (Swarm, Privacy())]
)
def test_a_defect_at_one_site_fails_the_job_until_it_is_accepted(kind, privacy, in_round):
    workflow = kind(rounds=2, options={"evaluate": True})
    with pytest.raises(JobFailed, match="TensorsNotExchanged: b: ") as failure:
        run_with_defect_at_b(workflow, in_round, privacy=privacy)
    result = run_with_defect_at_b(workflow, in_round, privacy=privacy, accept=read_proposal(failure.value))
    assert result.params["w"].tolist() == pytest.approx([2, 2], abs=1e-3)
    assert not result.warnings


def test_a_loop_without_metrics_passes_the_final_evaluation():
    def train(model):
        return fedjob.FLModel(params={"w": model.params["w"] + 1})

    result = testing.run(FedAvg(rounds=2, options={"evaluate": True}), {"w": np.zeros(1)}, {"a": train})
    assert (result.history[-1].kind, result.history[-1].contributors) == ("Evaluate", ("a",))
    assert result.params["w"].tolist() == [2]
