"""The console and the stored report against a real API server and operator."""

import asyncio
import json
import os
import sys
from dataclasses import replace

import pytest

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS
from e2e.control_plane.operator.cli.test_permissions import create_account, grant, may, write_kubeconfig
from e2e.control_plane.operator.conftest import sites_of
from e2e.control_plane.operator.test_acceptance import MANUAL, WAIT, accepted, decide
from e2e.control_plane.operator.test_reports import keys, report_of, running, server_secret  # noqa: F401 - fixtures
from fedjob.api.limits import STORED_REPORT
from fedjob.local.ports import reserve_port
from fedjob.server import hub_reporter
from fedjob.server.report_publisher import ReportPublisher
from fedjob.telemetry.records import STATUS_FILE, JobRef, read_status
from fedjob_operator import names
from harness.console import provider as providers
from harness.console.visitor import Visitor, is_listening, on_loopback, started
from harness.kubernetes.control_plane import ADMIN
from harness.kubernetes.kube import until
from harness.reports import write_run

pytestmark = [pytest.mark.security, pytest.mark.timeout(CLI_SECONDS)]


def test_a_user_approves_on_loopback_with_the_permissions_that_the_command_names(
    plane, admin, fedjob, cli, start_operator, submit, namespace, tmp_path
):
    decide(admin, namespace, rules=[MANUAL])
    start_operator()
    kubeconfig = write_kubeconfig(plane, create_account(admin, namespace, "officer"), tmp_path / "officer")
    words = "console", "--kubeconfig", kubeconfig, "-n", namespace
    [remedy] = [line for line in fedjob(*words, where=False, code=3).stderr.splitlines() if "to approve jobs" in line]
    grant(plane, remedy, tmp_path)

    with on_loopback([cli, *words]) as (visitor, link):
        assert "No job needs your decision" in visitor.get(link).text
        submit(study={"title": "Heart failure"}, failurePolicy=WAIT, sites=[{"name": sites_of(namespace)[0]}])
        path = until("the job", lambda: [each for each in visitor.get().list_links() if "/inbox/" in each])[0]
        until("its verdict", lambda: accepted(admin.list(names.SITE_JOB, namespace)[0]))
        user = f"system:serviceaccount:{namespace}:officer"
        assert f"Approved by {user}" in visitor.submit(visitor.get(path).find_form("Approved")).text
        until("the operator", lambda: accepted(admin.list(names.SITE_JOB, namespace)[0])["reason"] == "Accepted")
        until("the audit log", lambda: f"Approved by {user}" in visitor.get("audit").text)
        assert visitor.get("studies").status == 404

        admin.delete(names.FEDERATED_JOB, namespace, "digits")
        until("the job to go", lambda: "Heart failure" not in visitor.get().text)


def test_a_stored_report_reaches_the_viewers_of_its_namespace_without_access_to_pods(
    plane, admin, fedjob, running, keys, submit, namespace, tmp_path  # noqa: F811
):  # fmt: skip
    operator, job = running
    run = write_run(tmp_path / "run")
    status = replace(read_status(run / STATUS_FILE), job=JobRef(job.name, job.raw["metadata"]["uid"], 1))
    hub, tls = report_of(operator, job), keys(namespace, server_secret(job))
    assert hub_reporter.push(hub, tls, replace(status, sites=())).stores_reports
    asyncio.run(ReportPublisher(hub, tls, run, is_wanted=True).publish_end(status))

    kubeconfig = write_kubeconfig(plane, create_account(admin, namespace, "lead"), tmp_path / "lead")
    words = "report", job.name, "--kubeconfig", kubeconfig, "-n", namespace
    grant(plane, fedjob(*words, where=False, code=3).stderr, tmp_path)
    fedjob(*words, where=False)
    assert "train_loss" in (tmp_path / "digits.html").read_text()
    user = f"system:serviceaccount:{namespace}:lead"
    assert not any(
        may(admin, user, namespace, verb, "", kind) for verb in ("get", "create") for kind in ("pods", "pods/exec")
    )

    with providers.serving(tmp_path) as provider:
        settings = provider.describe_client(reserve_port()) | {"viewers": {"ours": [namespace], "theirs": ["default"]}}
        command = [sys.executable, "-m", "fedjob_console", "hub", json.dumps(settings)]
        with started(command, env={**os.environ, "KUBECONFIG": str(plane.kubeconfig(ADMIN))}):
            ours, theirs = (Visitor(settings["url"], provider.ca) for _ in range(2))
            until("the console", lambda: is_listening(ours))
            path = f"studies/{namespace}/digits"
            provider.claims = {"groups": ["ours"]}
            assert f"{namespace}/digits" in ours.get().text
            assert "Chart of accuracy" in ours.get(path).response.text
            assert "train_loss" in ours.get(f"{path}/report").response.text
            provider.claims = {"groups": ["theirs"], "sub": "2"}
            assert "There is no study yet" in theirs.get().text
            assert [theirs.get(each).status for each in (path, f"{path}/report", "inbox")] == [404] * 3

    # Only the job's own server may write its report, within bounds, and the report goes with the job.
    other = submit("other")
    until("the other's Secret", lambda: admin.get(names.SECRET, namespace, server_secret(other)))
    of_site = keys(namespace, names.site_job(job.name, job.raw["metadata"]["uid"], sites_of(namespace)[0]))
    before = admin.get(names.JOB_REPORT, namespace, job.name)["spec"]

    def put(folder, records):
        hub_reporter.put(hub, folder, json.dumps({**before, "records": records}).encode(), "report")

    for folder, records, code in (
        (keys(namespace, server_secret(other)), "x", 404), (of_site, "x", 403), (tls, "x" * (STORED_REPORT.value + 1), 400),
    ):  # fmt: skip
        with pytest.raises(ValueError, match=str(code)):
            put(folder, records)
    assert admin.get(names.JOB_REPORT, namespace, job.name)["spec"] == before
    with pytest.raises(ConnectionError, match="429"):
        [put(tls, "x" * STORED_REPORT.value) for _ in range(5)]
    admin.delete(names.FEDERATED_JOB, namespace, job.name)
    until("the report to go", lambda: admin.get(names.JOB_REPORT, namespace, job.name) is None)
