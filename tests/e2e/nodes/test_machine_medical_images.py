"""The guide to medical images as written, with a hub, three cluster sites and a Podman site."""

import contextlib
import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import numpy as np
import pandas as pd
import pytest
import yaml

from e2e.nodes.test_console import install
from fedjob_operator import names
from harness.kubernetes import pages
from harness.kubernetes.cluster import volumes
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.kube import until
from harness.machine import team_images

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(5400)]
GUIDE = "guides/data-scientist/medical-images.md"
MACHINE, EXTERNAL = "site-3", "site-4"
IN_CLUSTER = ("site-1", "site-2", EXTERNAL)
STEPS = ("liver-compare", "liver-plan", "liver")


@pytest.fixture
def machine(consortium, images):
    pytest.importorskip("nnunetv2")
    team_images.require_buildah(images)
    with consortium.prepare(MACHINE, "Podman", 7) as site:
        yield site


@contextlib.contextmanager
def open_site(cluster, hub, name, settings, project):
    """Install a site in the hub's cluster, with its own scans."""
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
    values = {
        "site": {"name": name},
        "hub": {"register": True, "allowedNamespaces": [TEAM]},
        **settings,
    }
    install(hub, "fedjob-site", name, values, project.parent, "--install")
    with volumes.held_by(cluster, name, "scans", project / "scans" / name):
        try:
            yield
        finally:
            hub.run("uninstall", "fedjob-site", "-n", name)


def count_requests(cluster):
    jobs = [job for job in cluster.admin.list(names.FEDERATED_JOB, TEAM) if job["metadata"]["name"] in STEPS]
    sites = [site for job in jobs for site in job.get("status", {}).get("sites", ())]
    return sum(site.get("reason") == "NeedsApproval" for site in sites)


def test_four_unlike_sites_approve_once_and_nnunet_predicts_alone(cluster, hub, machine, tmp_path):
    from nnunetv2.evaluation.evaluate_predictions import compute_metrics
    from nnunetv2.imageio.simpleitk_reader_writer import SimpleITKIO

    project = tmp_path / "liver"
    with contextlib.ExitStack() as stack:
        registry = stack.enter_context(team_images.serve_registry(cluster, machine))
        shell = partial(team_images.run_commands, cluster, registry, folder=project)
        prepare = re.sub(r"(pip install|fedjob run) .*\n", "", pages.blocks_under(GUIDE, "Run a study")[0])
        shell(prepare, folder=tmp_path)
        build, submit = pages.blocks_under(GUIDE, "Run it on a cluster")[0].splitlines()
        digest = re.search(r"/team/liver@(sha256:[0-9a-f]{64})", shell(build))[1]

        [values] = pages.blocks_under(GUIDE, "Run it on a cluster", "yaml")
        settings = yaml.safe_load(values.replace("registry.example.com", registry).replace("sha256:…", digest))
        for name in IN_CLUSTER:
            stack.enter_context(open_site(cluster, hub, name, settings, project))
        scans = shutil.copytree(project / "scans" / MACHINE, machine.host.folder / "scans")
        machine.join(data=[{"name": "scans", "path": str(scans)}], policy=settings["policy"] | {"budgets": []})

        pool = stack.enter_context(ThreadPoolExecutor())
        for name in STEPS:
            stack.callback(Submitted(cluster, name).delete)
        watching = pool.submit(shell, submit.replace("sha256:…", digest))
        until("all steps to ask", lambda: count_requests(cluster) == 4 + 3 + 4, 300)
        deciders = [partial(lambda name, *words: machine.run_at_hub(*words, "-n", name), each) for each in IN_CLUSTER]
        for decide in (*deciders, machine.run):
            shown = json.loads(decide("approvals", "liver", "-o", "json"))
            decide("approve", "liver", "--digest", shown["studyApproval"]["digest"], "--timeout=60s")
        assert "warning" not in watching.result(3000).lower()

        export, predict = pages.blocks_under(GUIDE, "Predict without fedjob")
        shell(export.replace("runs/liver-series-01/liver-01", f"liver -n {TEAM}"))
        shell(f"fedjob download liver -n {TEAM} --all -o results")

    (tmp_path / "without").mkdir()
    (tmp_path / "without/fedjob.py").write_text("raise ImportError")
    shell(f"export PYTHONPATH={tmp_path}/without\n{predict}")
    reported = pd.read_csv(project / "results/tables.csv").set_index(["scope", "class"]).loc["external", "mean"]
    labels = (project / "scans" / EXTERNAL / "labelsTr").iterdir()
    cases = [compute_metrics(str(path), f"{project}/predicted/{path.name}", SimpleITKIO(), [1, 2]) for path in labels]
    for label, name in enumerate(("organ", "lesion"), start=1):
        dice = np.nanmean([case["metrics"][label]["Dice"] for case in cases])
        assert dice > 0.8
        assert reported[name] == pytest.approx(dice, abs=1e-6)
