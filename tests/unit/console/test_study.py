"""spec.study: approvals cover it, and stored approvals and tokens without it stay valid."""

import pytest

from fedjob.api import SiteJobSpec
from fedjob.cli.approvals.review_text import render_review
from fedjob.trust.approvals.review import review
from fedjob.trust.policy import tokens
from fedjob.trust.policy.approval import assignment_digest
from fedjob_operator.resources import link
from fedjob_operator.site_link import assignments
from harness.approvals import changed_after_approval, stored_job, stored_policy
from harness.policies import NOW, SPEC, TRAINER

STUDY = {"title": "Heart failure", "purpose": "Predict readmission", "ethicsReference": "EC 17/26"}
PLAIN, DESCRIBED = SiteJobSpec.model_validate(SPEC), SiteJobSpec.model_validate(SPEC | {"study": STUDY})


def test_the_digest_covers_each_field_of_a_study():
    studies = [None, STUDY, *({**STUDY, name: "other"} for name in STUDY)]
    assert len({assignment_digest(SiteJobSpec.model_validate(SPEC | {"study": each})) for each in studies}) == 5


def test_a_site_gets_the_study_and_a_token_does_not_cover_it():
    assert link.assignment("a", 64 * "0", DESCRIBED).spec["study"] == STUDY
    assert tokens.nonce(DESCRIBED) == tokens.nonce(PLAIN)


@pytest.mark.parametrize(
    ("accepted", "changes", "has_study"),
    [("True", {}, False), ("Unknown", {}, True), ("False", {}, True), ("True", {"workflow": {"rounds": 11}}, True)],
)
def test_an_upgraded_site_keeps_the_digest_of_a_job_that_it_has_accepted(accepted, changes, has_study):
    before = {"spec": SPEC, "status": {"conditions": [{"type": "Accepted", "status": accepted, "reason": "Any"}]}}
    sent = {"spec": SPEC | {"study": STUDY, "suspend": True} | changes}
    stored = assignments.keep_accepted(sent, before)["spec"]
    assert ("study" in stored, stored["suspend"]) == (has_study, True)


def test_a_job_is_compared_with_the_version_of_its_precedent_that_was_approved():
    def with_code(text):
        return {"trainer": {**TRAINER, "files": {"train.py": text}}}

    edited = changed_after_approval(with_code("approved\n"), with_code("never approved\n"))
    job = stored_job(name="new", job={**SPEC["job"], "uid": "other"}, study=STUDY, **with_code("never approved\n"))
    found = review(job, stored_policy(), NOW, [stored_job(name="undecided"), edited, job])
    [file] = found.precedent.changes.files
    assert [(line.change, line.text) for line in file.lines] == [
        ("Removed", "approved\n"),
        ("Added", "never approved\n"),
    ]
    assert {each.path for each in found.precedent.changes.settings} == {f"study.{name}" for name in STUDY}
    page = render_review(found, 100, is_full=False)
    assert all(text in page for text in ("Differences from the last approved job", *STUDY.values()))
