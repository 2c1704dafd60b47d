"""What a site on a cluster shows of a study and of an outage, with the real operator."""

# ruff: noqa: F811
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS
from e2e.control_plane.operator.cli.test_approvals import PATIENT, site  # noqa: F401 - a fixture
from e2e.control_plane.operator.cli.test_study_approval import IMAGE, PINNED, approve_study
from e2e.control_plane.operator.conftest import SYSTEM, sites_of
from fedjob.telemetry.site_record import SiteRecord
from fedjob.trust.approvals import history, register
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.console.visitor import on_loopback
from harness.kubernetes import fake_kubelet
from harness.kubernetes.control_plane import ADMIN
from harness.kubernetes.kube import MERGE, until

pytestmark = [pytest.mark.security, pytest.mark.timeout(CLI_SECONDS)]
STUDY = {"title": "Folds", "ethicsReference": "EC 17/26", "scope": {"maxJobs": 2, "pinnedImage": PINNED}}


def open_console(site):
    return on_loopback([site.cli, "console", "--kubeconfig", site.plane.kubeconfig(ADMIN), "-n", site.namespace])


def test_the_story_of_a_study_outlives_its_jobs_and_the_register(site, shared_operator):
    site.submit(study=STUDY, trainer={"image": IMAGE, "files": {"train.py": "print()"}})
    study = approve_study(site, "digits")
    site.admin.delete(names.FEDERATED_JOB, site.namespace, "digits")
    until("the job to go", lambda: not site.site_job())
    site.run("deny", study, "--reason=no consent", "--yes", PATIENT)
    until("the record", lambda: site.admin.get(names.CONFIG_MAP, site.namespace, f"{history.PREFIX}{study}-withdrawn"))

    def list_entries():
        shown = site.run("audit", "show", "--study=ec 17/26", "--event=study", "-o", "json").stdout
        return [(each["reason"], each["ethicsReference"]) for each in map(json.loads, shown.splitlines())]

    until("the entries", lambda: list_entries() == [("Approved", "EC 17/26"), ("Withdrawn", "EC 17/26")])
    site.admin.delete(names.CONFIG_MAP, site.namespace, register.NAME)
    newest, *_ = json.loads(site.run("approvals", "--history", "ec 17/26", "-o", "json").stdout)["studies"]
    assert [newest[each] for each in ("decision", "by", "reason", "study")] == ["Withdrawn", "limited", "no consent", study]  # fmt: skip
    terms = json.loads(site.run("approvals", study, "-o", "json").stdout)
    assert (terms["state"], terms["usedJobs"], terms["maxJobs"]) == ("Withdrawn", 1, 2)

    with open_console(site) as (visitor, link):
        assert "Ended approvals" not in visitor.get(link).text
        assert "Reason: no consent" in visitor.get("inbox?search=17/26").text
        assert visitor.get("catalog").status == 200  # the namespace has no job, but is also a team's

    for name in sites_of(site.namespace):
        site.admin.delete(names.FEDERATED_SITE, SYSTEM, name)
    until("the catalogs to go", lambda: not site.admin.list(names.SITE_CATALOG, site.namespace))
    with open_console(site) as (visitor, link):
        visitor.get(link)
        assert [visitor.get(path).status for path in ("inbox", "studies")] == [200, 404]


def test_a_stop_without_the_operator_keeps_its_time_and_the_last_counts(site, start_operator):
    operator = start_operator()
    site.submit()
    site.run("approve", "digits", "--digest", site.view()["digest"], PATIENT)
    site.kubelet.run(SERVER, 1)
    [pod] = site.kubelet.run(CLIENT, 1)
    fake_kubelet.bind(site.admin, pod, "node")  # a deleted pod then stays until it is buried
    until("the script to run", lambda: site.view()["state"]["isRunning"])
    until("its namespace", lambda: "operatorNamespace" in site.admin.get(names.SITE_POLICY, site.namespace, "default").get("status", {}))  # fmt: skip

    with open_console(site) as (visitor, link), ThreadPoolExecutor() as threads:
        assert "does not respond" not in visitor.get(link).text
        operator.stop()
        until("the outage", lambda: "This site does not respond" in visitor.get().text)
        path = f"inbox/{site.site_job()['metadata']['name']}"
        stopping = threads.submit(visitor.submit, visitor.get(path).find_form("Denied"), reason="No consent")
        until("the deletion", lambda: "deletionTimestamp" in site.admin.list(names.POD, site.namespace, "fedjob.dev/role=client")[0]["metadata"])  # fmt: skip
        ended = {"terminated": {"exitCode": 143, "message": SiteRecord(33, 4096).line()}}
        container = {"name": CLIENT, "state": ended, "image": IMAGE, "imageID": "", "ready": False, "restartCount": 0}
        status = f"{names.POD.path(site.namespace, pod['metadata']['name'])}/status"
        site.admin.call("PATCH", status, {"status": {"phase": "Failed", "containerStatuses": [container]}}, MERGE)
        page = stopping.result().text
        assert ("model updates in at least 33 rounds" in page, "Possibly more" in page) == (True, True)
        until("the pod to go", lambda: site.kubelet.bury() or not site.kubelet.pods(CLIENT))

        start_operator()
        until("the operator", lambda: site.site_job()["status"].get("progress", {}).get("rounds") == 33)
        until("the end", lambda: "The site recorded its end" in visitor.get(path).text)
        until("the record", lambda: "Stopped" in visitor.get("history").text)
    record, _ = json.loads(site.run("approvals", "--history", "-o", "json").stdout)["records"]
    assert record["time"][:19] == site.view()["sent"]["stopped"][:19]
