"""The pages and commands of a site show what runs, what has left and who has decided, also while the site is down."""

import sys
from datetime import UTC, datetime, timedelta

import pytest

from fedjob.api.v1alpha1.names import ENDED_ANNOTATION
from fedjob.trust.approvals import history as records
from fedjob.trust.approvals.register import Register
from fedjob_operator.controllers.audit import history
from fedjob_site.home import NAMESPACE
from harness.console import stored_site
from harness.console.visitor import on_loopback
from harness.patience import wait_until
from harness.policies import TRAINER

pytestmark = pytest.mark.security
SCOPE = {"maxJobs": 3, "pinnedImage": f"{TRAINER['image']}@sha256:{'a' * 64}"}
UPDATE = {"purpose": "Update", "bytes": 1024}


@pytest.fixture(scope="module")
def console(tmp_path_factory):
    with stored_site.created(tmp_path_factory.mktemp("site")) as site:
        site.write_studies(Register())
        command = [sys.executable, "-m", "fedjob_site.cli.main", "console", "--home", site.home.path]
        with on_loopback(command) as (visitor, link):
            visitor.get(link)
            yield site, visitor


@pytest.fixture
def site(console):
    return console[0]


@pytest.fixture
def visitor(console):
    return console[1]


def propose(site, visitor, name):
    """Assign a job whose study has its name in its title and ethics reference. Return its page and proposal."""
    study = {"title": f"Title of {name}", "ethicsReference": f"EC/{name}/26", "scope": SCOPE}
    site.assign(name, study=study, trainer={**TRAINER, "files": {"train.py": "print()"}})
    page = visitor.get(f"inbox/{name}")
    return page, next(attributes["value"] for _, attributes in page.elements if attributes.get("name") == "study")


def start_study(site, visitor, name):
    """Approve a study as a colleague, report its job as running, and return the approval."""
    _, digest = propose(site, visitor, name)
    site.run("approve", name, "--digest", digest, "--timeout=0s")
    approval = site.read_studies().approvals[-1]
    spec = site.read(name).raw["spec"]
    site.assign(name, "Accepted", study=spec["study"], trainer=spec["trainer"])
    site.report(name, decidedBy={"rule": "manual", "approved": True, "study": approval.id, "by": approval.by})
    return approval


def await_text(visitor, path, text):
    """Return the text of a page once it has a text, as pages share a reading of the audit log."""
    return wait_until(lambda: text in (found := visitor.get(path).text) and found, pause=0.2)


def test_a_job_is_denied_or_waits_only_once_its_script_has_ended(site, visitor):
    site.assign("ending", "Accepted")
    site.report("ending")
    with site.holding_lock():
        assert "is running at this site" in visitor.get("inbox/ending").text
    assert "By its last report, the study's program was running" in visitor.get("inbox/ending").text

    site.database.patch(site.read("ending").raw, {"spec": {"workflow": {"rounds": 11}}}, "hub")  # not judged yet
    page = visitor.get("inbox/ending").text
    assert ("Still running" in page, "Nothing runs" in page) == (True, False)
    assert "NeedsApproval (may still run)" in site.run("approvals")

    site.assign("ending")
    site.report("ending", "Stopping")
    page, inbox = visitor.get("inbox/ending").text, visitor.get("inbox?search=ending").text
    assert ("Stopping" in page, "Nothing runs" in page) == (True, False)
    assert "Approved or running 1" in inbox
    site.report("ending", "NotStarted")
    assert "Nothing runs" in visitor.get("inbox/ending").text


def test_a_study_that_expires_while_the_site_is_down_is_still_running(site, visitor):
    approval = start_study(site, visitor, "expiring")
    expired = approval.model_copy(update={"until": datetime.now(UTC) - timedelta(seconds=1)})
    site.write_studies(Register((expired,)))
    for path in ("inbox/expiring", f"inbox/studies/{approval.id}", "inbox?search=expiring"):
        assert "Still running" in visitor.get(path).text
    assert "Revoked (may still run)" in site.run("approvals")
    assert "may still run: team-a/expiring" in site.run("approvals", approval.id)
    listed = visitor.get("history?search=EC/expiring").text
    assert ("Expired" in listed, "1 job may still run" in listed) == (True, True)
    site.database.remove(site.read("expiring").raw)


def test_the_counts_come_from_the_audit_log_and_show_what_left_after_a_withdrawal(site, visitor):
    approval = start_study(site, visitor, "counted")
    site.report("counted", progress={"rounds": 19, "bytesSent": 19 * 1024})
    site.add_client_entries("counted", *({**UPDATE, "round": number} for number in range(31)))
    study = f"inbox/studies/{approval.id}"
    withdrawn = visitor.submit(visitor.get(study).forms[-1], reason="No consent")
    assert "the console has stopped the program" in withdrawn.text
    assert "Stopping" in visitor.get("inbox/counted").text

    site.add_client_entries("counted", {**UPDATE, "round": 31}, {**UPDATE, "round": 32})
    for path in ("inbox/counted", study):
        page = await_text(visitor, path, "model updates in 33 rounds")
        assert "A model update: 2 transfers, 2.00 KiB" in page.partition("Sent after that")[2]
    for name in ("counted", approval.id):
        shown = site.run("approvals", name)
        assert "updates in 33 rounds" in shown
        assert "Afterwards Update: 2 transfers" in shown
    site.database.remove(site.read("counted").raw)


def test_what_left_after_a_denial_counts_from_the_click(site, visitor):
    start_study(site, visitor, "stopped")
    site.add_client_entries("stopped", {**UPDATE, "round": 0})
    page = visitor.get("inbox/stopped")
    assert "The approval of its study stays in force, unless you withdraw it" in page.text
    assert "The approval of its study stays in force." in visitor.submit(page.find_form("Denied"), reason="No").text
    await_text(visitor, "inbox/stopped", "Sent after that The audit log has no transfer")
    site.add_client_entries("stopped", {"purpose": "LocalModel", "bytes": 2048})
    page = await_text(visitor, "inbox/stopped", "Sent after that 2.00 KiB")
    assert "model update" not in page.partition("Sent after that")[2].partition("By the audit log")[0]


def test_an_ethics_reference_finds_a_study_without_jobs_also_after_the_register_has_dropped_it(site, visitor):
    approval = start_study(site, visitor, "gone")
    site.database.remove(site.read("gone").raw)
    site.run("deny", approval.id, "--reason=The trial has closed", "--yes", "--timeout=0s", person="officer")
    withdrawn = site.read_studies().find(approval.id)

    def check_story():
        for path in ("history", "inbox"):
            page = visitor.get(path, params={"search": "ec/GONE"})
            assert all(said in page.text for said in ("colleague", "officer", "Reason: The trial has closed"))
            assert f"{visitor.base}inbox/studies/{approval.id}" in page.list_links()
        assert "0 of 3 used" in visitor.get(f"inbox/studies/{approval.id}").text
        listed = site.run("approvals", "--history", "ec/gone")
        assert all(said in listed for said in ("Approved", "Withdrawn", "The trial has closed", approval.id))
        assert 'Reason "The trial has closed"' in site.run("approvals", approval.id)

    check_story()
    for record in records.describe_study(withdrawn, datetime.now(UTC)):  # as the operator does
        site.database.create(history.study_manifest(NAMESPACE, record, withdrawn, None))
    site.write_studies(Register())
    check_story()


def test_the_id_of_one_step_finds_the_transfers_of_all_steps(site):
    decision = {"event": "decision", "reason": "Accepted", "title": "Spleen", "namespace": "team-a"}
    site.write_audit_log(
        {**decision, "job": "compare", "jobUID": "first", "study": "study-a"},
        {**decision, "job": "train", "jobUID": "second", "study": "study-b"},
        {**decision, "job": "foreign", "jobUID": "third", "study": "study-c", "namespace": "team-b"},
    )
    site.add_client_entries("second", {**UPDATE, "round": 77})
    shown = site.run("audit", "show", "--study", "study-a")
    assert ("round=77" in shown, "foreign" in shown) == (True, False)


def test_an_ethics_reference_finds_entries_of_a_study_that_lack_it_and_an_undecided_job(site, visitor):
    study = {"event": "study", "study": "study-1", "title": "Lungs"}
    terms = {"digest": "d", "maxJobs": 3, "until": "2030-01-01T00:00:00Z"}
    site.write_audit_log(
        {"job": "new", "jobUID": "1", "reason": "NeedsApproval", "ethicsReference": "EC/undecided/26", "digest": "d"},
        {"job": "other", "jobUID": "2", "reason": "Accepted", "approver": "nobody", "ethicsReference": "EC/other"},
        {**study, **terms, "reason": "Approved", "approver": "anna"},
        {**study, "reason": "Withdrawn", "approver": "ben", "message": "No consent"},
    )
    site.add_client_entries("1", *({**UPDATE, "round": number} for number in range(30)))  # more than a page
    page = await_text(visitor, "audit?search=ec/undecided", "1 to 25 of 33")
    assert "began to wait for an approval" in visitor.get("audit?search=ec/undecided&page=2").text
    assert "approved by anna, for up to 3 jobs until 2030-01-01" in page
    assert "withdrawn by ben. Reason: No consent" in page
    shown = site.run("audit", "show", "--study", "ec/undecided")
    assert ("approver=ben" in shown, "nobody" in shown + page) == (True, False)

    propose(site, visitor, "undecided")
    assert "in the inbox: 1 matching job" in visitor.get("history?search=ec/undecided").text
    assert "wait for a decision: team-a/undecided" in site.run("approvals", "--history", "ec/undecided")


def test_a_search_of_the_inbox_finds_an_approved_study_by_its_job(site, visitor):
    start_study(site, visitor, "found")
    for search in ("team-a/found", "EC/found", "title  of found"):
        assert "Approved studies 1" in visitor.get("inbox", params={"search": search}).text


def test_a_second_approver_is_told_of_the_first_decision(site, visitor):
    page, digest = propose(site, visitor, "shared")
    site.run("approve", "shared", "--digest", digest, "--timeout=0s")
    for decision in ("Approved", "Denied"):
        late = visitor.submit(page.find_form(decision), study=digest, reason="Too late")
        assert (late.status, "the study was approved by colleague" in late.text) == (409, True)

    study = site.read_studies().approvals[-1].id
    form = visitor.get(f"inbox/studies/{study}").forms[-1]
    site.run("deny", study, "--reason=First", "--yes", "--timeout=0s")
    assert "will not read it: Second" in visitor.submit(form, reason="Second").text

    site.assign("twice")
    form = visitor.get("inbox/twice").find_form("Denied")
    assert [visitor.submit(form, reason="First").status for _ in range(2)] == [200, 200]  # a double click
    assert "will not read it: Second" in visitor.submit(form, reason="Second").text
    assert "your reason was not recorded" in site.run("deny", "twice", "--reason=Third", "--yes", "--timeout=0s")


def test_an_ended_job_that_a_resume_would_start_can_be_denied(site, visitor):
    job = site.assign("failed", "Accepted")
    site.database.patch(job.raw, {"metadata": {"annotations": {ENDED_ANNOTATION: "true"}}}, "hub")
    assert "To deny:" in site.run("approvals", "failed")
    denied = visitor.submit(visitor.get("inbox/failed").find_form("Denied"), reason="Do not resume")
    assert ("Do not resume" in denied.text, "stopped the program" in denied.text) == (True, False)
