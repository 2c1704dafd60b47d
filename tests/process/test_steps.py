"""The steps of a study in a local run: their inputs, a failure with its resume, and the export."""

import json
import shutil
import subprocess
import sys

import pytest
import yaml
from safetensors.numpy import load_file

import fedjob
from fedjob.errors import ConfigError
from fedjob.pretrained.inputs import InputBundle
from harness import stepped_study

SITES = ["north", "south", "west"]
SERIES = "runs/ages-series-01"


def call(folder, *words):
    done = subprocess.run([sys.executable, "-m", "fedjob.cli.main", *words], cwd=folder, capture_output=True, text=True, check=False)  # fmt: skip
    return done.returncode, done.stdout, done.stderr


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    """A complete study, which has failed once in each step."""
    folder = tmp_path_factory.mktemp("study")
    jobs = stepped_study.describe_steps(SITES, failurePolicy={"siteRestarts": 0, "onQuorumLost": "Fail"})
    for number, job in enumerate(jobs):
        files = job["spec"]["trainer"]["files"]
        files["train.py"] = f"open({str(folder / str(number))!r})\n{files['train.py']}"
    stepped_study.write(folder / "job.yaml", jobs)

    code, _, said = call(folder, "run")
    assert (code, "the study has stopped at ages-first" in said) == (1, True)
    assert not list((folder / SERIES).glob("ages-0*"))
    (folder / "0").touch()
    assert call(folder, "run", "--resume")[0] == 1
    (folder / "1").touch()
    code, printed, said = call(folder, "run", "--resume", "-o", "json")
    assert (code, "ages-first is complete" in said, len(json.loads(printed)["runs"])) == (0, True, 2)
    return folder


@pytest.fixture
def folder(study, tmp_path):
    return shutil.copytree(study, tmp_path / "study", symlinks=True)


def test_a_step_gets_the_pooled_results_and_no_figure_of_a_site(study):
    run = study / SERIES / "ages-01"
    assert load_file(run / "model.safetensors")["w"] == pytest.approx([stepped_study.compute_mean(SITES)])
    assert "north" in (study / SERIES / "ages-first-01/statistics.json").read_text()
    delivered = "".join(path.read_text() for path in (run / "inputs/pooled").iterdir())
    assert not any(site in delivered for site in SITES)
    histogram = json.loads((run / "inputs/pooled/statistics.json").read_text())["age"]["histogram"]
    assert (histogram["counts"], histogram["quantiles"]["0.5"]) == ([], pytest.approx(50, abs=5))  # some are suppressed


@pytest.mark.nightly
def test_an_export_has_the_verified_inputs_and_the_files_of_a_converter(folder):
    run = f"{SERIES}/ages-01"
    scripts = {"adds": "(folder / 'mean.txt').write_text('50')", "fails": "1 / 0", "spoils": "(folder / 'model.safetensors').write_text('')"}  # fmt: skip
    for name, line in scripts.items():
        (folder / f"{name}.py").write_text(
            f"import pathlib, sys\nprint('noise')\nfolder = pathlib.Path(sys.argv[1])\n{line}"
        )
    for name, why in (("fails", "has failed with exit code 1"), ("spoils", "has written or removed model.safetensors")):
        code, _, said = call(folder, "export", run, "./model", "--convert", f"{name}.py")
        assert (code, why in said, (folder / "model").exists()) == (2, True, False)

    assert call(folder, "export", run, "./model", "--convert", "adds.py")[:2] == (0, "model\n")
    [pinned] = json.loads((folder / "model/lineage.json").read_text())["inputs"]
    assert pinned["digest"] == InputBundle.of_directory(folder / "model/inputs/pooled").compute_digests().base
    assert "the results of job ages-first" in (folder / "model/README.md").read_text()
    assert (folder / "model/mean.txt").read_text() == "50"

    (folder / run / "inputs/pooled/statistics.json").write_text("{}")
    code, _, said = call(folder, "export", run, "./other")
    assert (code, "has changed since the job took it" in said) == (2, True)


def test_a_later_job_finds_the_model_and_the_inputs_of_a_study(folder):
    job = stepped_study.describe_steps(["external"])[1]
    job["metadata"]["name"] = "validation"
    job["spec"] |= {"workflow": {"rounds": 0}, "model": {"initial": {"fromJob": "ages"}}}
    run = fedjob.run(stepped_study.write(folder / "validation.yaml", [job]), runs=folder / "runs")
    assert run.metrics["error"] == pytest.approx(0, abs=1e-9)

    seen = job | {"spec": job["spec"] | {"sites": [{"name": SITES[0]}]}}
    with pytest.raises(ConfigError, match=f"trained its model on the rows of {SITES[0]}"):
        fedjob.run(stepped_study.write(folder / "validation.yaml", [seen]), runs=folder / "runs")

    job["spec"]["inputs"][0]["fromJob"] = "missing"
    with pytest.raises(ConfigError, match=r"spec.inputs: missing: .* has no run of this job"):
        fedjob.run(stepped_study.write(folder / "validation.yaml", [job]), runs=folder / "runs")


def test_a_job_takes_no_input_from_an_older_run_if_the_latest_has_failed(folder):
    first, last = stepped_study.describe_steps(SITES[:1], failurePolicy={"siteRestarts": 0, "onQuorumLost": "Fail"})
    first["spec"]["trainer"]["files"]["train.py"] = "1 / 0"
    with pytest.raises(fedjob.JobFailed):
        fedjob.run(stepped_study.write(folder / "job.yaml", [first, last]), runs=folder / "runs")
    with pytest.raises(ConfigError, match=r"its latest run, .*ages-series-02/ages-first-01, is not complete"):
        fedjob.run(stepped_study.write(folder / "job.yaml", [last]), runs=folder / "runs")


@pytest.mark.nightly
def test_a_step_that_must_stay_connected_does_so_with_per_task(tmp_path):
    stepped_study.write(tmp_path / "job.yaml", stepped_study.describe_steps(SITES[:1]))
    assert call(tmp_path, "run", "--per-task")[0] == 0
    code, _, said = call(tmp_path, "export", SERIES, "./model")
    assert (code, f"name one, such as {SERIES}/ages-01" in said) == (2, True)


def test_a_step_runs_again_only_without_the_later_ones(folder):
    shutil.rmtree(folder / SERIES / "ages-first-01")
    code, _, said = call(folder, "run", "--resume")
    assert (code, f"delete {SERIES}/ages-01 too" in said) == (2, True)
    with pytest.raises(ConfigError, match="ages-first has to run again"):
        fedjob.run(folder / "job.yaml", runs=folder / "runs", resume=True)


def test_a_model_that_is_kept_from_sites_is_no_input(folder):
    stored = folder / SERIES / "ages-01/job.yaml"
    document = yaml.safe_load(stored.read_text())
    document["spec"].setdefault("model", {})["deliver"] = False
    stored.write_text(yaml.safe_dump(document))
    job = stepped_study.describe_steps(["external"], "other")[1]
    job["spec"]["inputs"] = [{"fromJob": "ages"}]
    with pytest.raises(ConfigError, match="keeps its model from sites"):
        fedjob.run(stepped_study.write(folder / "other.yaml", [job]), runs=folder / "runs")


@pytest.mark.parametrize("name", ["run.py", "statistics.json/x", "../statistics.json"])
def test_a_site_accepts_no_other_file_as_an_input(name):
    with pytest.raises(ConfigError, match="expected only"):
        InputBundle.lay_out({name: 1})
