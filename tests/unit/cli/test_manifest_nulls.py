"""A job for a cluster has no null field, which the API server would reject."""

import yaml
from typer.testing import CliRunner

from fedjob.cli.commands import app_for
from fedjob.jobfile.empty_fields import null_paths
from harness.base_folders import write_base


def test_neither_a_base_model_nor_an_explicit_null_leaves_a_null_field(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    spec = {
        "workflow": {"rounds": 1, "stopWhen": None},
        "model": {"base": {"path": str(write_base(tmp_path / "base"))}},
        "trainer": {"command": ["python", "train.py"], "files": {"train.py": ""}},
        "sites": [{"name": "a"}],
    }
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))

    result = CliRunner().invoke(app_for(["manifest"]), ["manifest"], catch_exceptions=False)

    assert result.exit_code == 0, result.stderr
    manifest = yaml.safe_load(result.stdout)
    assert manifest["spec"]["model"]["base"]["digest"]
    assert list(null_paths(manifest)) == []
