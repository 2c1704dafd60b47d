"""A job file with several documents is a study: its order, its description, and what options apply to."""

import pytest

from fedjob.api import limits
from fedjob.cli.new.naming import renamed
from fedjob.cluster.control.manifest import one_file, with_code
from fedjob.cluster.control.study_scope import explain_uncovered_types
from fedjob.jobfile import JobFileError, parse_override, validate
from fedjob.jobfile.job_series import SeriesOptions, load_jobs, plan_series
from harness import stepped_study


@pytest.fixture
def jobs():
    return stepped_study.describe_steps("ab")


@pytest.fixture
def read(jobs, tmp_path):
    return lambda *fields: load_jobs(
        stepped_study.write(tmp_path / "job.yaml", jobs), list(map(parse_override, fields))
    )


def test_each_job_gets_the_steps_and_the_description_that_any_of_them_has(jobs, read):
    assert {job.spec.study.title for job in read()} == {"ages"}
    jobs[0]["spec"]["study"] = {"title": "Ages", "ethicsReference": "EC 1"}
    jobs[1]["spec"]["study"] = {"title": "Ages", "purpose": "Why.", "scope": {"maxJobs": 5}}
    first, last = (job.spec.study for job in read())
    assert first == last.model_copy(update={"scope": None})
    assert (first.steps, first.purpose, first.ethics_reference) == (("ages-first", "ages"), "Why.", "EC 1")
    assert last.scope.max_jobs == 5


@pytest.mark.parametrize(
    "change",
    [
        lambda text: f"# A study.\n---\n{text}---\n",
        lambda text: "\ufeff" + text.replace("\n", "\r\n"),
        lambda text: text.replace("---\n", "...\n--- # the second step\n"),
        lambda text: text.replace("---\n", "---\n# nothing here\n---\n"),
    ],
    ids=["markers around", "Windows", "end marker", "empty document"],
)
def test_a_file_as_people_save_it_gives_the_same_jobs(read, tmp_path, change):
    expected = read()
    path = tmp_path / "job.yaml"
    path.write_bytes(change(path.read_text()).encode())
    assert load_jobs(path) == expected


def test_an_error_has_its_line_in_the_whole_file(jobs, read, tmp_path):
    jobs[1]["spec"]["workflow"]["rounds"] = -1
    with pytest.raises(JobFileError) as raised:
        read()
    line = (tmp_path / "job.yaml").read_text().splitlines().index("    rounds: -1") + 1
    assert f"job.yaml:{line}: spec.workflow.rounds" in str(raised.value)


def test_set_changes_the_last_jobs_own_fields_and_the_shared_fields_of_all(read):
    first, last = read("workflow.rounds=7", "trainer.env.LR=0.1", "ages-first:workflow.rounds=1", "study.title=T")
    assert (first.spec.workflow.rounds, last.spec.workflow.rounds) == (1, 7)
    assert [job.spec.trainer.env[0].value for job in (first, last)] == ["0.1", "0.1"]
    with pytest.raises(JobFileError, match="has no job other, expected one of ages-first, ages"):
        read("other:workflow.rounds=1")


def test_a_series_varies_the_last_step_and_runs_the_others_once(read, tmp_path):
    read()
    series = plan_series((tmp_path / "job.yaml").read_text(), "job.yaml", [], SeriesOptions(seeds=2, baseline=True))
    names = ["ages-first", "ages-seed-0", "ages-seed-0-alone", "ages-seed-1", "ages-seed-1-alone"]
    assert ([member.name for member in series.members], series.earlier_steps) == (names, 1)
    assert {job.spec.study.steps for job in series.jobs} == {("ages-first", "ages")}
    assert all(job.spec.inputs for job in series.jobs[1:])


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda jobs: jobs.reverse(), "move that step before this one"),
        (lambda jobs: jobs.append(jobs[0]), "has several jobs named ages-first"),
        (lambda jobs: jobs.extend(jobs * limits.STEPS.value), "expected at most 8"),
        (lambda jobs: jobs[0]["metadata"].update(namespace="other"), "different values of metadata.namespace"),
        (
            lambda jobs: jobs[1]["spec"].update(study={"title": "T", "steps": ["x", "ages"]}),
            "not the jobs of this file",
        ),
        (lambda jobs: [job["spec"].update(study={"title": job["metadata"]["name"]}) for job in jobs], "one study"),
        (lambda jobs: jobs[1]["spec"]["inputs"].append({"fromJob": "pooled"}), "a unique input name"),
        (lambda jobs: jobs.append({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}}), "kind"),
    ],
)
def test_a_study_that_cannot_run_is_rejected(jobs, read, change, why):
    change(jobs)
    with pytest.raises(JobFileError, match=why):
        read()


def test_the_manifest_of_a_study_is_the_same_study(read, tmp_path):
    path = tmp_path / "cluster.yaml"
    path.write_text("---\n".join(one_file(with_code(job, path, (), ()), None) for job in read()))
    assert path.read_text().count("steps:") == 2
    assert load_jobs(path) == read()


@pytest.mark.parametrize("name", ["liver", "no", "x" * 40])
def test_a_new_project_renames_all_steps_and_their_references(read, tmp_path, name):
    read()
    path = tmp_path / "job.yaml"
    path.write_text(renamed(path.read_text(), "job.yaml", name))
    first, last = load_jobs(path)
    assert (first.metadata.name, last.metadata.name) == (f"{name[:34]}-first", name)
    assert last.spec.inputs[0].from_job == first.metadata.name


def test_a_scope_over_workflows_that_send_other_data_gets_a_warning(jobs):
    def explain(*types):
        scope = {"maxJobs": 3, "vary": [{"field": "workflow.type", "values": list(types)}]}
        return explain_uncovered_types(
            validate({**jobs[1], "spec": {**jobs[1]["spec"], "study": {"title": "T", "scope": scope}}})
        )

    assert explain("FedAvg", "FedProx", "FedAvgM") == ""
    assert "the workflow Statistics, CrossSiteEvaluation," in explain("Statistics", "FedAvg", "CrossSiteEvaluation")
