"""The regression guide and a pooled Table 1, with two sites in the hub's cluster and one on a machine."""

import runpy
import shutil
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import yaml

from fedjob_operator import names
from harness.kubernetes import pages
from harness.kubernetes.cluster import volumes
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.kube import until
from harness.regression import assert_pooled, fit_pooled, table_of
from harness.statistics_jobs import assert_equals_pandas

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1800)]
GUIDE = "guides/data-scientist/workflows/regression.md"
MACHINE = "hospital-p"  # in place of the guide's third site
POLICY = names.SITE_POLICY, TEAM, "default"
RULE = {
    "name": "papers",
    "images": [{"repository": "localhost/*"}],
    "inlineCode": "Allow",
    "workflows": ["Regression", "Statistics"],
    "approval": "Automatic",
}
POOLING = "--set=privacy.secureAggregation=Masks", "--set=workflow.options.thresholds=Pooled"
TABLE_ONE = {
    "features": [{"name": "age", "median": True}, {"name": "time", "median": True}],
    "groupBy": {"name": "status", "categories": [0, 1]},
    "thresholds": "Pooled",
}


@pytest.fixture(scope="module")
def tables(tmp_path_factory):
    """Each site's rows. The working directory has the guide's files."""
    blocks = [block for language in ("python", "yaml") for block in pages.blocks_under(GUIDE, "Fit a model", language)]
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path_factory.mktemp("paper"))
        for name, block in zip(("prepare.py", "regress.py", "job.yaml"), blocks, strict=True):
            Path(name).write_text(block.replace("hospital-c", MACHINE))
        runpy.run_path("prepare.py")
        yield {path.stem: pd.read_csv(path) for path in Path("data").iterdir()}


@pytest.fixture(scope="module")
def machine(consortium, cluster, images, tables):
    """The machine, after all sites have got their data."""
    before = cluster.admin.get(*POLICY)["spec"]
    cluster.admin.patch(*POLICY, {"spec": {"rules": [RULE], "data": [{"name": "patients", "claim": "patients"}]}})
    with (
        volumes.held_by(cluster, TEAM, "patients", Path("data").absolute()),
        consortium.prepare(MACHINE, "Podman", 8) as site,
    ):
        try:
            shutil.copytree("data", site.host.folder / "lung")
            site.join(**describe_settings(site, {}))
            site.run("load", site.host.share(*images.archives_of("runtime")), images.runtime)
            yield site
        finally:
            for name in ("mortality", "pooled", "table-one"):
                if cluster.admin.get(names.FEDERATED_JOB, TEAM, name):
                    Submitted(cluster, name).delete()
            cluster.admin.patch(*POLICY, {"spec": {"rules": before["rules"], "data": before["data"], "limits": None}})


def describe_settings(machine, limits):
    data = [{"name": "patients", "path": str(machine.host.folder / "lung")}]
    return {"data": data, "policy": {"rules": [RULE], "budgets": [], "limits": limits}}


def set_limits(machine, **exchange):
    """Give all sites these limits."""
    machine.hub.admin.patch(*POLICY, {"spec": {"limits": {"exchange": {"minCount": None, **exchange}}}})
    machine.run("apply", machine.write_settings(**describe_settings(machine, {"exchange": exchange})))


def await_refusals(job, words):
    def count_refusals():
        return sum(words in str(site) for site in job.raw["status"].get("sites", ()))

    until("all sites to refuse", lambda: count_refusals() == 3, 180)
    assert not job.pods("client")


def check_fit(job, machine, tables):
    options = yaml.safe_load(Path("job.yaml").read_text())["spec"]["workflow"]["options"]
    job.complete()
    assert_pooled(table_of(job.records()), tables, options)

    machine.run_at_hub("download", job.name, "-n", TEAM)
    [plot] = Path().glob(f"**/{job.name}*/forest.svg")
    assert "female" in plot.read_text()
    assert "0.56 (0.40–0.79)" in plot.with_name("estimates.csv").read_text()
    covariance = pd.read_csv(plot.with_name("covariance.csv"), index_col=0)
    np.testing.assert_allclose(np.sqrt(np.diag(covariance)), fit_pooled(tables, options).bse, rtol=1e-6)


def test_the_guide_gives_the_pooled_cox_model(machine, cluster, tables):
    machine.run_at_hub("submit", "job.yaml", "-n", TEAM)
    check_fit(Submitted(cluster, "mortality"), machine, tables)


def test_pooled_thresholds_need_consent(machine, cluster, tables):
    manifest = yaml.safe_load(machine.run_at_hub("manifest", "job.yaml", "--set=metadata.name=pooled", *POOLING))
    manifest["metadata"]["namespace"] = TEAM
    del manifest["spec"]["workflow"]["rounds"]
    job = Submitted(cluster, "pooled")
    cluster.apply(manifest)
    await_refusals(job, "limits.exchange.pooledThresholds")
    job.delete()

    set_limits(machine, pooledThresholds="Allow")
    cluster.apply(manifest)
    check_fit(job, machine, tables)
    assert "Complete" in machine.run_at_hub("status", job.name, "-n", TEAM)


def test_a_pooled_table_one_needs_the_threshold_of_its_sites(machine, cluster, tables):
    manifest = yaml.safe_load(Path("job.yaml").read_text())
    manifest["metadata"] = {"name": "table-one", "namespace": TEAM}
    manifest["spec"] |= {
        "workflow": {"type": "Statistics", "rounds": 2, "options": TABLE_ONE},
        "privacy": {"secureAggregation": "Masks"},
        "trainer": {"files": {"train.py": Path("regress.py").read_text().replace("fit_regression", "send_statistics")}},
    }
    job = Submitted(cluster, "table-one")
    set_limits(machine, pooledThresholds="Forbid", minCount=11)
    cluster.apply(manifest)
    await_refusals(job, "limits.exchange.pooledThresholds")
    await_refusals(job, "set it to 11 or more")
    job.delete()

    set_limits(machine, pooledThresholds="Allow", minCount=10)
    cluster.apply(manifest)
    job.complete()
    table = table_of(job.records())
    numbers = pd.DataFrame(table.columns, table.rows)
    text = pd.DataFrame(table.text, table.rows)
    assert not numbers.filter(like="partial").any(axis=None)
    assert_equals_pandas(numbers, text, TABLE_ONE, pd.concat(tables.values()))


def test_a_rehearsal_without_a_policy_allows_pooling(machine):
    for name in ("job.yaml", "regress.py"):
        machine.host.write(f"paper/{name}", Path(name).read_text())
    data = f"--data=patients={machine.host.folder / 'lung'}"
    ended = machine.host.run("fedjob", "run", "paper/job.yaml", data, "--as-site", *POOLING, seconds=400)
    assert "0.56 (0.40–0.79)" in ended.stdout + ended.stderr
