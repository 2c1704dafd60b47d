"""The heart example's statistics and folds, approved once at a cluster site and once at a machine, in Chromium."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from e2e.nodes.test_console import install
from fedjob import cluster as clusters
from fedjob_operator import names
from harness.console import browser as browsers
from harness.console.visitor import on_loopback
from harness.kubernetes.cluster import volumes
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.kube import until
from harness.machine.site import SERVICE
from harness.sources import ROOT

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(2400)]
IN_CLUSTER, MACHINE = "cleveland", "hungary"
FEDJOB = sys.executable, "-m", "fedjob.cli.main"
STUDY = {"title": "Heart disease: five folds", "purpose": "Compare a joint model with each hospital's own."}
RULE = {
    "name": "studies",
    "images": [{"repository": "localhost/*"}],
    "inlineCode": "Allow",
    "anyEnv": True,
    "workflows": ["Statistics", "FedAvg", "Alone"],
}


def run(*words):
    return subprocess.check_output([*FEDJOB, *words])


@pytest.fixture
def tables(tmp_path, monkeypatch):
    """Mock rows for two hospitals. The working directory has the example for these two, who are too few for masks."""
    monkeypatch.chdir(shutil.copytree(ROOT / "examples" / "heart", tmp_path / "heart"))
    (folder := tmp_path / "tables").mkdir()
    for seed, site in enumerate((IN_CLUSTER, MACHINE)):
        (folder / f"{site}.csv").write_bytes(run("data", "mock", "schema.json", f"--seed={seed}"))
    documents = list(yaml.safe_load_all(Path("job.yaml").read_text()))
    for document in documents:
        del document["spec"]["sites"][2:], document["spec"]["privacy"]
    del documents[0]["spec"]["workflow"]["options"]["thresholds"]
    Path("job.yaml").write_text(yaml.safe_dump_all(documents))
    Path("last.yaml").write_text(yaml.safe_dump(documents[-1]))
    return folder


@pytest.fixture
def machine(consortium, cluster, hub, images, tables, tmp_path):
    """The machine, after both sites have joined."""
    if not os.environ.get(browsers.TOOLS):
        pytest.skip(f"set {browsers.TOOLS} to what `hack/browser` prints")
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": IN_CLUSTER}})
    values = {
        "site": {"name": IN_CLUSTER},
        "hub": {"register": True, "allowedNamespaces": [TEAM]},
        "data": [{"name": "hospitals", "claim": "tables"}],
        "policy": {"rules": [RULE]},
    }
    install(hub, "fedjob-site", IN_CLUSTER, values, tmp_path, "--install")
    with volumes.held_by(cluster, IN_CLUSTER, "tables", tables), consortium.prepare(MACHINE, "Podman", 9) as site:
        data = [{"name": "hospitals", "path": str(shutil.copytree(tables, site.host.folder / "tables"))}]
        site.join(data=data, policy={"rules": [RULE], "budgets": []})
        site.run("load", site.host.share(*images.archives_of("runtime")), images.pin("runtime"))
        try:
            yield site
        finally:
            hub.run("uninstall", "fedjob-site", "-n", IN_CLUSTER)
            for job in cluster.admin.list(names.FEDERATED_JOB, TEAM):
                if job["metadata"]["name"].startswith("heart"):
                    cluster.admin.delete(names.FEDERATED_JOB, TEAM, job["metadata"]["name"])


@contextlib.contextmanager
def visiting(command, network, folder):
    with on_loopback(command) as (_, link), browsers.launched(folder, network) as browser:
        yield browser, browser.open(link)
        assert browser.faults == []


def test_five_folds_with_baselines_take_one_approval_at_each_site(machine, cluster, images, tables, tmp_path):
    hub = clusters.connect(TEAM, kubeconfig=cluster.kubeconfig)
    fields = {"study": STUDY, "trainer.image": images.pin("runtime")}
    options = {"files": ["*.py", "*.json"], "rounds": 3}
    series = hub.submit_series("job.yaml", vary={"trainer.env.FOLD": range(5)}, baseline=True, set=fields, **options)
    at_cluster = [*FEDJOB, "console", "-n", IN_CLUSTER, "--kubeconfig", cluster.kubeconfig], ()
    at_machine = machine.host.command("fedjob-site", "console"), machine.host.network
    for console in (at_cluster, at_machine):
        with visiting(*console, tmp_path) as (browser, page):
            page.get_by_text("a study with 11 waiting jobs").wait_for()
            browser.inspect(page, "series-inbox")
            page.get_by_role("link", name="Review").click()  # fails if there are several
            browser.inspect(page, "series")
            page.get_by_role("button", name="Approve the study").click()
            page.get_by_text("1 of 1 used for step 1 of 2").wait_for()
            browser.inspect(page, "series-approved")

    series.wait(1500)
    run("run", "job.yaml", f"--data=hospitals={tables}", "--set=trainer.env.FOLD=3", "--set=workflow.rounds=3")
    downloaded = hub.get_job("heart-fold-3").download().folder / "model.safetensors"
    assert downloaded.read_bytes() == Path("runs/heart-series-01/heart-01/model.safetensors").read_bytes()

    fields |= {"study": series.jobs[0].status().resource["spec"]["study"], "trainer.env.FOLD": 0}
    series.jobs[0].cancel()
    machine.host.kill(SERVICE)
    machine.start_service()
    extra = hub.submit("last.yaml", name="heart-extra", set=fields, **options)
    until(
        "both sites to ask",
        lambda: [each.reason for each in extra.status().sites.values()] == 2 * ["NeedsApproval"],
        180,
    )
    [waiting] = json.loads(machine.host.run("fedjob-site", "approvals", "-o", "json").stdout)["jobs"]
    assert "is used up" in waiting["state"]["message"]

    Path("train.py").write_text(Path("train.py").read_text().replace("FOLDS = 5", "FOLDS = 6"))
    hub.submit("last.yaml", name="heart-edited", set=fields, **options)
    with visiting(*at_machine, tmp_path) as (browser, page):
        page.get_by_role("link", name=f"Review {TEAM}/heart-edited").click()
        assert page.locator("pre .Added").all_inner_texts() == ["FOLDS = 6"]
        browser.inspect(page, "series-changed")
        page.go_back()
        page.locator("[aria-labelledby=studies] a").first.click()
        page.fill("#reason", "The study is complete.")
        page.click("#withdraw")
        page.get_by_text("Withdrawn by").wait_for()
    until("the audit entry", lambda: "Withdrawn" in machine.run("audit", "show", "--event", "study"), 60)
