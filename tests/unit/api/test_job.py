"""FederatedJob: the defaults of a short job, and the rules between fields."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob.jobfile import JobFileError, cluster_only, loads, reason, validate

HERE = Path(__file__).parents[1] / "jobfile"
TEN_LINES = (HERE / "ten-lines.yaml").read_text()


def full_document() -> dict[str, Any]:
    return yaml.safe_load((HERE / "full.yaml").read_text())  # type: ignore[no-any-return]


def change(path: str, value: Any) -> dict[str, Any]:
    """Return the full document with another value at a path such as `spec/sites/0/name`."""
    document: Any = full_document()
    *parents, last = [int(step) if step.isdigit() else step for step in path.split("/")]
    place = document
    for step in parents:
        place = place[step]
    place[last] = value
    return document  # type: ignore[no-any-return]


def problem(document: dict[str, Any]) -> str:
    with pytest.raises(JobFileError) as error:
        validate(document)
    return str(error.value)


def test_a_job_of_ten_lines_gets_defaults_for_all_other_fields() -> None:
    assert len(TEN_LINES.splitlines()) <= 10
    job = loads(TEN_LINES)
    assert job.metadata.namespace == "default"
    assert (job.spec.workflow.type, job.spec.workflow.rounds, job.spec.workflow.close) == ("FedAvg", 10, "Deadline")
    assert (job.spec.effective_quorum, job.spec.required_sites) == (2, ())
    assert job.spec.trainer.command == ("python", "train.py")
    assert [site.name for site in job.spec.sites] == ["hospital-a", "hospital-b"]
    assert job.spec.server.storage.size == "20Gi"


def test_a_job_is_immutable() -> None:
    job = loads(TEN_LINES)
    with pytest.raises(ValueError, match="frozen"):
        job.spec.workflow.rounds = 3


@pytest.mark.parametrize(
    ("sites", "required", "asked", "quorum"),
    [(1, 0, 0, 1), (2, 0, 0, 2), (3, 0, 0, 2), (10, 0, 0, 6), (10, 0, 3, 2), (10, 3, 4, 3), (4, 4, 0, 4)],
)
def test_the_default_quorum_is_a_majority_of_the_sampled_sites_and_includes_required_ones(
    sites: int, required: int, asked: int, quorum: int
) -> None:
    entries = [{"name": f"s{number}", "required": number < required} for number in range(sites)]
    workflow = {"rounds": 1, "clientsPerRound": asked}
    job = validate(change("spec", {**full_document()["spec"], "sites": entries, "workflow": workflow}))
    assert job.spec.effective_quorum == quorum
    assert job.with_quorum(quorum).spec.workflow.quorum == quorum


def test_a_job_that_carries_train_py_needs_no_command() -> None:
    job = loads(TEN_LINES.replace("{command: [python, train.py]}", "{files: {train.py: pass}}"))
    assert job.spec.trainer.command == ("python", "train.py")


@pytest.mark.parametrize(
    ("document", "message"),
    [
        pytest.param(
            change("spec/workflow/quorum", 3),
            "spec.workflow.quorum: got 3, expected at most 2, the number of sites",
            id="a quorum is at most the number of sites",
        ),
        pytest.param(
            change("spec/sites/1", {"name": "hospital-b", "required": True}),
            "spec.workflow.quorum: got 1, expected at least 2, the number of required sites",
            id="a quorum includes every required site",
        ),
        pytest.param(
            change("spec/workflow/clientsPerRound", 3),
            "spec.workflow.clientsPerRound: got 3, expected at most 2, the number of sites, or 0 for all",
            id="a round samples at most all sites",
        ),
        pytest.param(
            change("spec/workflow", {"rounds": 1, "quorum": 2, "clientsPerRound": 1}),
            "spec.workflow.clientsPerRound: got 1, expected at least 2, the quorum, or 0 for all",
            id="a round samples at least a quorum",
        ),
        pytest.param(
            change("spec/workflow", {"rounds": 1, "quorum": 2, "close": "Quorum"}),
            'spec.workflow.close: got "Quorum", expected Deadline; Quorum requires a quorum below the number '
            "of sampled sites, and both are 2",
            id="closing at the quorum requires more sampled sites than the quorum",
        ),
        pytest.param(
            change("spec/workflow/stopWhen", {"metric": "loss"}),
            "spec.workflow.stopWhen.value: missing, expected value, patienceRounds or both",
            id="a stop condition has a value or a patience",
        ),
        pytest.param(
            change("spec/trainer/command", ["bash", "train.sh"]),
            'spec.trainer.command[0]: got "bash", expected python or python3, because torchrun starts the command '
            "when processesPerNode is above 1",
            id="several processes need a command that torchrun can start",
        ),
        pytest.param(
            change("spec/trainer", {"command": ["bash"], "nodes": 2}),
            'spec.trainer.command[0]: got "bash", expected python or python3, because torchrun starts the command '
            "when nodes is above 1",
            id="several nodes need a command that torchrun can start",
        ),
        pytest.param(
            change("spec/scheduling/tolerations", [{"value": "a"}]),
            'spec.scheduling.tolerations[0].operator: got "Equal", expected Exists, because key is not set',
            id="a toleration of every taint cannot have a value",
        ),
        pytest.param(
            change("spec/scheduling/tolerations", [{"key": "a", "operator": "Exists", "value": "b"}]),
            'spec.scheduling.tolerations[0].value: got "b", expected no value, because operator is Exists',
            id="a toleration of every value cannot have one",
        ),
        pytest.param(
            change("spec/trainer", {"files": {"main.py": ""}}),
            "spec.trainer.command: missing, expected a list of 1 to 64 strings, or train.py in files",
            id="a trainer without train.py needs a command",
        ),
        pytest.param(
            change("spec/trainer/files", {"train.py": "é" * 100_000, "b": "x" * 62_145}),
            'spec.trainer.files: got "262145 bytes", expected at most 262144 bytes in total; put larger code '
            "in the image",
            id="files are bounded by their bytes, not by their characters",
        ),
        pytest.param(
            change("spec/trainer/files", {"train.py": "", "lib": "", "lib/net.py": ""}),
            'spec.trainer.files["lib/net.py"]: got "lib/net.py", expected a path outside lib, which is a file',
            id="a file is not a folder",
        ),
        pytest.param(
            change("spec/trainer/files", {"train.py": "", "../net.py": ""}),
            'spec.trainer.files["../net.py"]: got "../net.py", expected a relative path of letters, digits, '
            "'_', '-', '.' and '/', without '..' (at most 253 characters)",
            id="a file stays in its folder",
        ),
        pytest.param(
            change("spec/trainer/env", [{"name": "FEDJOB_DATA", "value": ""}]),
            'spec.trainer.env[0].name: got "FEDJOB_DATA", expected a name without the reserved prefix FEDJOB_',
            id="reserved variables cannot be set",
        ),
        pytest.param(
            change("spec/sites/0/env", [{"name": "A", "value": ""}, {"name": "A", "value": ""}]),
            'spec.sites[0].env[1].name: got "A", expected a unique variable name; env[0] already has this one',
            id="a variable is set once",
        ),
        pytest.param(
            change("spec/sites/1/name", "hospital-a"),
            'spec.sites[1].name: got "hospital-a", expected a unique site name; sites[0] already has this one',
            id="a site is listed once",
        ),
        pytest.param(
            change("spec/sites/1/name", "server"),
            'spec.sites[1].name: got "server", expected a name other than server, which is reserved '
            "for the job's server",
            id="a site cannot take the server's name",
        ),
        pytest.param(
            change("spec/model/initial", {"path": "a.safetensors", "object": "a:b"}),
            'spec.model.initial.path: got "a.safetensors", expected exactly one of path, fromJob and object',
            id="the initial model has one source",
        ),
        pytest.param(
            change("spec/sites", [{"name": "a", "dataVersion": "v3"}]),
            'spec.sites[0].dataVersion: got "v3", expected a version only together with data',
            id="a version needs its data",
        ),
        pytest.param(
            change("spec/model/initial", {"object": "a:b", "digest": "a" * 64}),
            f'spec.model.initial.digest: got "{"a" * 60}…", expected a digest only with path or fromJob',
            id="code has no digest",
        ),
        pytest.param(
            change("spec/model/initial", {"fromJob": "digits"}),
            'spec.model.initial.fromJob: got "digits", expected the name of an earlier job; give this one another '
            "metadata.name",
            id="a job does not start from itself",
        ),
        pytest.param(
            change("spec/model/initial", {}),
            "spec.model.initial.path: missing, expected exactly one of path, fromJob and object",
            id="the initial model needs a source",
        ),
        pytest.param(
            change("spec/failurePolicy/rules", [{"name": "r", "action": "FailJob"}]),
            "spec.failurePolicy.rules[0].onExitCodes: missing, expected exactly one of onExitCodes and onReasons",
            id="a rule needs something to match",
        ),
        pytest.param(
            change(
                "spec/failurePolicy/rules",
                [{"name": "r", "role": "Server", "onReasons": ["OOMKilled"], "action": "FailSite"}],
            ),
            'spec.failurePolicy.rules[0].action: got "FailSite", expected Restart, Ignore or FailJob, '
            "because role is Server",
            id="FailSite does not apply to the server",
        ),
        pytest.param(
            change("spec/failurePolicy/rules", [{"name": "r", "onReasons": ["OOMKilled"], "action": "Restart"}] * 2),
            'spec.failurePolicy.rules[1].name: got "r", expected a unique rule name; rules[0] already has this one',
            id="the name of a rule is unique",
        ),
        pytest.param(
            change("spec/tracking", [{"type": "MLflow"}, {"type": "MLflow", "project": "b"}]),
            'spec.tracking[1].type: got "MLflow", expected each type once; tracking[0] already has this one',
            id="the type of a tracker is unique",
        ),
        pytest.param(
            change("spec/tracking", [{"type": "WandB", "project": "/Shared/digits"}]),
            """spec.tracking[0].project: got "/Shared/digits", expected a name without '/', because only MLflow takes a path""",
            id="only the experiment of MLflow can be a path",
        ),
        pytest.param(
            change("spec/quota", {}),
            "spec.quota: unknown field, expected one of workflow, trainer, sites, model, inputs, server, "
            "failurePolicy, startWhen, startDeadlineSeconds, activeDeadlineSeconds, suspend, resumeAfterAttempt, ttlSecondsAfterFinished, "
            "cleanPodPolicy, scheduling, privacy, accept, tracking, trackedParameters, submitter, study",
            id="an unknown field is rejected",
        ),
    ],
)
def test_a_broken_rule_is_reported_on_one_line(document: dict[str, Any], message: str) -> None:
    assert problem(document) == f"job: {message}"


@pytest.mark.parametrize("name", ["a/../b", "..", ".", "/etc/passwd", "a//b", "a/", "", "a b", "..a"])
def test_a_path_outside_the_folder_is_rejected(name: str) -> None:
    assert "expected a relative path" in problem(change("spec/trainer/files", {name: "", "train.py": ""}))


def test_fields_without_effect_in_a_local_run_are_listed() -> None:
    assert cluster_only(loads(TEN_LINES)) == []
    paths = cluster_only(validate(full_document()))
    assert paths == [
        "metadata.namespace",
        "metadata.labels",
        "metadata.annotations",
        "spec.trainer.image",
        "spec.trainer.resources",
        "spec.sites[0].resources",
        "spec.server.resources",
        "spec.server.scheduling",
        "spec.server.storage",
        "spec.server.exposure",
        "spec.trainer.nodes",
        "spec.trainer.sharedMemory",
        "spec.failurePolicy.rules[1].onReasons",
        "spec.startWhen",
        "spec.suspend",
        "spec.resumeAfterAttempt",
        "spec.ttlSecondsAfterFinished",
        "spec.cleanPodPolicy",
        "spec.scheduling",
        "spec.tracking[0].destination",
    ]
    assert all(reason(path) for path in paths)


@pytest.mark.parametrize(("sites", "asked", "quorum"), [(2, 0, 1), (5, 2, 1), (3, 0, 2), (4, 0, 3)])
def test_closing_at_the_default_quorum_is_valid_from_two_sampled_sites(sites: int, asked: int, quorum: int) -> None:
    document = yaml.safe_load(TEN_LINES)
    document["spec"]["sites"] = [{"name": f"s{i}"} for i in range(sites)]
    document["spec"]["workflow"] |= {"close": "Quorum", "clientsPerRound": asked}
    assert validate(document).spec.effective_quorum == quorum
