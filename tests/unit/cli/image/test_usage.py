"""Options and output of `fedjob image build`, without an engine."""

import pytest
import yaml
from typer.testing import CliRunner

from fedjob.api import PolicySpec
from fedjob.cli.commands import app
from fedjob.cli.image import usage
from fedjob.cli.image.engine import build_failure
from fedjob.cluster.control.manifest import addressed
from fedjob.jobfile import load, parse_override
from harness.job_source import parsed

BASE, DIGEST = "registry.example.com/fedjob-runtime:1", "sha256:" + "1" * 64
JOB = """apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: digits}
spec:
  workflow: {rounds: 1}
  trainer:
    command: [python, train.py, "1e-3"]
    env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: tracking, key: token}}}]
  sites: [{name: a, data: scans, args: [--fold, "1"]}, {name: b}]
"""


def dry_run(folder, *words, image="registry.example.com/digits"):
    return CliRunner().invoke(app, ["image", "build", str(folder / "job.yaml"), image, "--dry-run", *words])


def test_a_dry_run_lists_the_files_and_only_requirements_change_the_layer_of_packages(project):
    def containerfile(files):
        done = dry_run(project(files), "--base", BASE)
        assert "left out  patients.csv: may be data" in done.stderr
        return done.stdout

    first = containerfile({"job.yaml": JOB, "train.py": "", "patients.csv": "", "requirements.txt": "a"})
    assert first.startswith(f"FROM {BASE}\n")
    assert containerfile({"train.py": "x = 1"}) == first != containerfile({"requirements.txt": "b"})


@pytest.mark.parametrize(("tag", "gpus", "warns"), [("0.6.0", 1, True), ("0.6.0-cuda", 1, False), ("0.6.0", 0, False)])
def test_a_gpu_job_on_the_image_for_cpus_is_told_the_right_base(project, tag, gpus, warns):
    base = f"registry.example.com/fedjob-runtime:{tag}"
    job = JOB.replace("  trainer:\n", f"  trainer:\n    resources: {{limits: {{nvidia.com/gpu: {gpus}}}}}\n")
    done = dry_run(project({"job.yaml": job, "train.py": ""}), "--base", base)
    assert done.exit_code == 0
    assert (f"add --base {base}-cuda" in done.stderr) == warns


@pytest.mark.parametrize(
    ("image", "words", "files", "said"),
    [
        ("team/digits", ["--base", BASE], {}, "IMAGE: got team/digits, expected REGISTRY/"),
        (BASE, ["--base", "fedjob-runtime:1"], {}, "--base: got fedjob-runtime:1, expected REGISTRY/"),
        (BASE, ["--base", BASE, "--platform", "linux/amd64,linux/arm64"], {}, "expected one platform"),
        (BASE, ["--base", BASE], {".dockerignore": "*.py"}, "train.py is left out (ignored); add --include train.py"),
    ],
)
def test_mistakes_are_refused_before_the_build(project, image, words, files, said):
    done = dry_run(project({"job.yaml": JOB, "train.py": "", **files}), *words, image=image)
    assert (done.exit_code, done.stdout) == (2, "")
    assert said in done.stderr


def test_the_printed_rule_is_valid_and_has_all_that_the_job_needs(project):
    job = load(project({"job.yaml": JOB}) / "job.yaml")
    trainer = usage.trainer_fields(job, f"registry.example.com/digits@{DIGEST}", ["train.py"])
    printed = usage.text("job.yaml", trainer, usage.rule(job, trainer, "team-a"), []).split("\n\n")[2]
    [rule] = PolicySpec.model_validate({"rules": yaml.safe_load(printed)}).rules
    assert rule.commands == (("python", "train.py", "1e-3", "--fold", "1"), ("python", "train.py", "1e-3"))
    assert (rule.env, rule.secrets, rule.data, rule.images[0].digests) == (
        ("TOKEN",),
        ("tracking",),
        ("scans",),
        (DIGEST,),
    )
    assert (rule.inline_code, rule.approval) == ("Deny", "Manual")


def test_a_custom_workflow_travels_in_the_job_and_the_script_stays_in_the_image(project):
    path = (
        project({"job.yaml": JOB.replace("rounds: 1", "rounds: 1, type: Custom, file: flow.py"), "flow.py": ""})
        / "job.yaml"
    )
    job = load(path)
    trainer = usage.trainer_fields(job, f"registry.example.com/digits@{DIGEST}", ["train.py", "flow.py"])
    _, image, _, command, _, file = usage.submit_options(job, trainer)
    sent = addressed(parsed(path, [file], [parse_override(image), parse_override(command)]), None, "a")["spec"][
        "trainer"
    ]
    assert (sent["command"], list(sent["files"])) == (["python", "/app/train.py", "1e-3"], ["flow.py"])
    assert {"inlineCode": "Allow", "workflows": ["Custom"]}.items() <= usage.rule(job, trainer, "").items()


def test_a_foreign_platform_without_emulation_is_explained():
    assert "QEMU" in build_failure("docker", ["#5 0.2 exec /bin/sh: exec format error", "ERROR"], [], BASE)
