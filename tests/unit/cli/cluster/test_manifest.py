"""The object that is submitted for a job file: the user's own fields and the code, but never data."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from fedjob.cluster.control.manifest import addressed, code_text, left_behind, omissions, one_file
from fedjob.cluster.errors import JobRejected
from fedjob.jobfile import JobFileError, Override, load, loads, validate
from harness.job_source import parsed

JOB = """apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: digits}
spec:
  workflow: {rounds: 10}
  trainer: {command: [python, train.py, --config, config.json, --cohort, patients.csv]}
  sites: [{name: a}, {name: b}]
"""
TREE = {
    "train.py": "import net",
    "net.py": "x = 1",
    "lib/layers.py": "y = 2",
    "config.json": "{}",
    "patients.csv": "name,age",
    "runs/digits-01/trainer/train.py": "old",
    ".git/hook.py": "no",
    "__pycache__/train.py": "no",
    "env/pyvenv.cfg": "",
    "env/lib/site.py": "no",
}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A job file's folder with code, data and tool output."""
    for name, text in TREE.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "job.yaml").write_text(JOB)
    return tmp_path


def sent(
    folder: Path, before: str = "", after: str = "", patterns: tuple[str, ...] = (), **asked: Any
) -> dict[str, Any]:
    """Return the object for the job file after a replacement in it."""
    (folder / "job.yaml").write_text(JOB.replace(before, after) if before else JOB)
    return addressed(parsed(folder / "job.yaml", patterns), asked.get("namespace"), "from-context")


def test_code_is_included_and_possible_data_is_not(folder: Path) -> None:
    files = sent(folder)["spec"]["trainer"]["files"]
    assert files == {name: TREE[name] for name in ("train.py", "net.py", "lib/layers.py", "config.json")}


def test_fields_that_are_set_are_sent_and_the_file_stays(folder: Path) -> None:
    overrides = [Override("workflow.rounds", "3"), Override("trainer.env.LR", "0.05")]
    spec = addressed(parsed(folder / "job.yaml", (), overrides), None, "team-a")["spec"]
    assert spec["workflow"] == {"rounds": 3}
    assert spec["trainer"]["env"] == [{"name": "LR", "value": "0.05"}]
    assert (folder / "job.yaml").read_text() == JOB


def test_a_configuration_that_one_sites_arguments_name_is_included(folder: Path) -> None:
    (folder / "b.yaml").write_text("lr: 1")
    assert "b.yaml" in sent(folder, "{name: b}", "{name: b, args: [--config, b.yaml]}")["spec"]["trainer"]["files"]


def test_with_patterns_only_matching_files_are_included(folder: Path) -> None:
    files = sent(folder, patterns=("*.csv", "train.py"))["spec"]["trainer"]["files"]
    assert set(files) == {"patients.csv", "train.py"}


def test_only_fields_set_by_the_user_are_sent(folder: Path) -> None:
    document = sent(folder)
    assert document["spec"].keys() == {"workflow", "trainer", "sites"}
    assert document["spec"]["workflow"] == {"rounds": 10}
    assert document["metadata"] == {"name": "digits", "namespace": "from-context"}
    assert validate(document).spec.trainer.files


@pytest.mark.parametrize(
    ("before", "after", "code"),
    [
        ("{command:", "{image: registry.example/digits:1, command:", "from image registry.example/digits:1"),
        (
            "{command: [python, train.py, --config, config.json, --cohort, patients.csv]}",
            "{files: {train.py: pass}}",
            "train.py (0.0 KiB)",
        ),
    ],
)
def test_a_job_that_already_has_its_code_is_not_changed(folder: Path, before: str, after: str, code: str) -> None:
    document = sent(folder, before, after)
    assert document["spec"]["trainer"].get("files", {}) in ({}, {"train.py": "pass"})
    assert code_text(document) == code


def test_the_manifest_holds_job_code_and_image_and_loads_unchanged(folder: Path) -> None:
    (folder / "net.py").write_text(
        '"""é \\t"""\n\nx = 1  # a line that is longer than the width of the printed page, ' + "x" * 99 + "\n"
    )
    source = parsed(folder / "job.yaml", ())
    path = folder / "elsewhere" / "cluster.yaml"
    path.parent.mkdir()
    path.write_text(one_file(source, "registry.example/digits:1"))
    job = load(path)
    assert job.spec.trainer.files == source.code
    assert job.spec.trainer.files["net.py"] == (folder / "net.py").read_text()
    assert job.spec.trainer.image == "registry.example/digits:1"
    assert "namespace" not in job.metadata.model_fields_set, "the namespace comes from kubectl -n"
    assert addressed(parsed(path, ()), None, "n")["spec"]["trainer"]["files"] == source.code
    with pytest.raises(JobFileError, match=r'spec\.trainer\.image: got "no image"'):
        one_file(source, "no image")


@pytest.mark.parametrize(
    "text",
    [
        "a\r\nb\r\n",
        "a\rb",
        "\ufeffa\n",
        "  a\n b \n\n",
        "---\na\n...\n",
        "\n\n",
        "",
        "a\x85b\u2028c\n",
        "\ta\n",
        "x = 'é\U0001f642'",
    ],
)
def test_files_survive_the_manifest_byte_for_byte(folder: Path, text: str) -> None:
    (folder / "net.py").write_bytes(text.encode())
    source = parsed(folder / "job.yaml", ())
    assert source.code["net.py"] == text
    assert loads(one_file(source, None)).spec.trainer.files["net.py"] == text


@pytest.mark.parametrize(
    "value",
    [
        "1e3",
        "0o17",
        "0x1F",
        "1_000",
        "no",
        "~",
        "007",
        "2026-01-01",
        "12:30",
        " a ",
        "#",
        "$(A)",
        "null",
        "-",
        "pa$$word",
    ],
)
def test_environment_variables_stay_strings_in_the_manifest(folder: Path, value: str) -> None:
    job = JOB.replace("{command:", f"{{env: [{{name: V, value: {json.dumps(value)}}}], command:")
    (folder / "job.yaml").write_text(job)
    written = one_file(parsed(folder / "job.yaml", ()), None)
    assert loads(written).spec.trainer.env[0].value == value


@pytest.mark.parametrize("value", ["y", "Y", "n", "N", "1_0e3", "0O17"])
def test_text_that_only_kubectl_reads_as_a_boolean_or_number_is_quoted(folder: Path, value: str) -> None:
    job = JOB.replace("{command:", f"{{env: [{{name: V, value: {json.dumps(value)}}}], command:")
    (folder / "job.yaml").write_text(job)
    assert f"value: '{value}'" in one_file(parsed(folder / "job.yaml", ()), None)


def test_a_script_left_behind_because_of_an_image_is_named(folder: Path) -> None:
    assert left_behind(parsed(folder / "job.yaml", ())) == ""
    (folder / "job.yaml").write_text(JOB.replace("{command:", "{image: digits, command:"))
    assert left_behind(parsed(folder / "job.yaml", ())) == "train.py"
    assert left_behind(parsed(folder / "job.yaml", ("*.py",))) == ""
    (folder / "job.yaml").write_text(
        JOB.replace("{command: [python, train.py", "{image: digits, command: [python, /app/train.py")
    )
    (folder / "config.json").unlink()
    assert left_behind(parsed(folder / "job.yaml", ())) == ""


@pytest.mark.parametrize(
    ("written", "asked", "namespace"),
    [("", None, "from-context"), ("", "n", "n"), (", namespace: m", None, "m"), (", namespace: m", "m", "m")],
)
def test_the_namespace_comes_from_the_file_the_command_line_or_the_context(
    folder: Path, written: str, asked: str | None, namespace: str
) -> None:
    document = sent(folder, "name: digits}", f"name: digits{written}}}", namespace=asked)
    assert document["metadata"]["namespace"] == namespace


@pytest.mark.parametrize(
    ("before", "after", "options", "message"),
    [
        pytest.param("name: digits}", "name: digits, namespace: m}", {"namespace": "n"},
                     r"metadata\.namespace: m conflicts with -n n", id="two namespaces"),
        pytest.param("train.py", "trian.py", {}, r"spec\.trainer\.command: trian\.py is not in ", id="no such script"),
        pytest.param("", "", {"patterns": ("*.txt",)}, r"--files \*\.txt: matches no file in ", id="no such file"),
        pytest.param("", "", {"patterns": ("../*",)}, r"--files \.\./\*: expected a path relative to", id="outside"),
    ],
)  # fmt: skip
def test_a_job_that_a_cluster_cannot_run_is_refused_with_exit_code_2(
    folder: Path, before: str, after: str, options: dict[str, Any], message: str
) -> None:
    with pytest.raises(JobRejected, match=message) as refused:
        sent(folder, before, after, **options)
    assert refused.value.exit_code == 2
    assert "\n" not in str(refused.value)


def test_too_much_code_is_refused_with_its_size(folder: Path) -> None:
    (folder / "big.py").write_text("#" * 262_144)
    with pytest.raises(
        JobRejected, match=r"\(5 files, 2621\d\d bytes; limit: 64 files, 262144 bytes\); select files with --files"
    ):
        sent(folder)


def test_an_unsupported_file_is_one_line(folder: Path) -> None:
    (folder / "my net.py").write_text("")
    with pytest.raises(JobFileError, match="a relative path"):
        sent(folder)
    (folder / "my net.py").unlink()
    (folder / "net.py").write_bytes(b"\xff\xfe")
    with pytest.raises(JobRejected, match=r"net\.py: cannot be included"):
        sent(folder)


def test_files_that_are_not_sent_are_named_without_noise_and_within_a_bound(folder: Path) -> None:
    for name in ("conf/defaults.json", "README.md", ".env", *(f"scans/{n}.dcm" for n in range(50))):
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text("{}")
    [line] = omissions(parsed(folder / "job.yaml", ()))
    assert "not sent: scans/ (50 files), patients.csv, conf/defaults.json;" in line
    for n in range(50):
        (folder / f"table-{n}.csv").touch()
    source = parsed(folder / "job.yaml", (), include=["conf/*.json"])
    assert {"train.py", "lib/layers.py", "conf/defaults.json"} <= source.code.keys()
    [line] = omissions(source)
    assert "and 42 more" in line
    assert "defaults" not in line


def test_the_files_of_the_initial_model_are_not_named_as_they_are_uploaded(folder: Path) -> None:
    (folder / "adapter").mkdir()
    (folder / "adapter/adapter_config.json").write_text("{}")
    [line] = omissions(parsed(folder / "job.yaml", ()))
    assert "adapter_config.json" in line
    (folder / "job.yaml").write_text(JOB + "  model: {initial: {path: adapter}}\n")
    [line] = omissions(parsed(folder / "job.yaml", ()))
    assert "adapter_config.json" not in line


def test_requirements_that_nothing_installs_are_named_with_the_fix(folder: Path) -> None:
    (folder / "patients.csv").unlink()
    (folder / "pyproject.toml").write_text("[tool.ruff]")
    source = parsed(folder / "job.yaml", ())
    assert not list(omissions(source))
    (folder / "requirements.txt").write_text("monai")
    [line] = omissions(source)
    assert "requirements.txt are not installed" in line
    assert f"fedjob image build {folder / 'job.yaml'}" in line
    assert not list(omissions(source, "registry.example.com/own:1"))
