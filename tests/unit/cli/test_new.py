"""`fedjob new`: names, targets, and folders as templates. tests/examples/test_templates.py runs what it creates."""

from __future__ import annotations

import os
import shutil
import stat
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from fedjob.cli.commands import app
from fedjob.cli.image import requirements
from fedjob.cli.new.catalog import FOLDER, TEMPLATES
from fedjob.cli.new.create import create
from fedjob.cli.new.naming import renamed
from fedjob.errors import ConfigError
from fedjob.jobfile import JobFileError, load, loads
from fedjob.jobfile.steps import split_jobs

JOB = """# the metadata of old
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  labels: {name: old}
  name: old # stays old
spec:
  workflow: {rounds: 1}
  trainer: {command: [python, old.py]}
  sites: [{name: old}]
"""


@pytest.fixture(autouse=True)
def _here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))


def write(files: dict[str, str | bytes]) -> None:
    for name, content in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(content if isinstance(content, bytes) else content.encode())


def tree(folder: str = ".") -> dict[str, bytes | None]:
    return {str(p.relative_to(folder)): p.read_bytes() if p.is_file() else None for p in Path(folder).rglob("*")}


def test_the_command_lists_creates_and_refuses():
    listed, made, again, bare = (CliRunner().invoke(app, ["new", *words]) for words in (["--list"], ["a"], ["a"], []))
    names = [line.split()[0] for line in listed.stdout.splitlines()]
    frameworks = ["pytorch", "lightning", "huggingface", "monai", "nnunet", "keras", "jax", "sklearn"]
    assert names == [*frameworks, "statistics", "custom-workflow"]
    assert {path.name for path in FOLDER.iterdir()} == {*names, "common", "imaging", "shared"}
    assert (made.exit_code, made.stdout.partition("Next:")[2]) == (0, "\n  cd a\n  fedjob run job.yaml\n")
    assert (again.exit_code, bare.exit_code) == (2, 2)
    assert "a: this folder is not empty" in again.stderr


@pytest.mark.parametrize("template", TEMPLATES)
def test_a_built_in_template_is_short_and_has_the_name_and_requirements(template):
    create("heart", template)
    for path in Path("heart").glob("*.yaml"):
        *earlier, last = (loads(text, path.name).metadata.name for text in split_jobs(path.read_text(), path.name))
        assert last == "heart"
        assert all(name.startswith("heart-") for name in earlier)
    packages = requirements.collected(Path("heart").resolve(), [], [])
    listed = [line.split()[0] for line in Path("heart/requirements.txt").read_text().splitlines()]
    assert (packages.lines, packages.notes) == (listed, [])
    assert "runs/" in Path("heart/.gitignore").read_text().split()
    lengths = [path.read_text().count("\n") for path in Path("heart").iterdir()]
    assert max(lengths) < 200
    assert sum(lengths) < (1120 if TEMPLATES[template].family == "imaging" else 350)  # over half is for data


@pytest.mark.parametrize(
    ("name", "folder", "job"),
    [
        ("projects/heart/", "projects/heart", "heart"),
        ("~/heart", "home/heart", "heart"),
        ("My_Project", "My_Project", "my-project"),
        ("Größe & Müller v1.2", "Größe & Müller v1.2", "grosse-muller-v1-2"),
        ("2026", "2026", "job-2026"),
        ("no", "no", "no"),
        ("template", "template", "template"),
        (39 * "a" + "-b", 39 * "a" + "-b", 39 * "a"),
    ],
)
def test_the_job_is_named_after_its_folder(name, folder, job):
    assert f"the job {job} in" in create(name, "statistics")
    assert load(f"{folder}/job.yaml").metadata.name == job


def test_the_current_folder_keeps_its_files(monkeypatch):
    write({"study/README.md": "mine", "study/train.py": "mine", "study/.gitignore": "mine", "clone/.git/HEAD": ""})
    create("clone", "pytorch")
    monkeypatch.chdir("study")
    before = tree()
    with pytest.raises(ConfigError, match=r"already has train\.py; nothing was written"):
        create(".", "pytorch")
    assert tree() == before
    assert "cd " not in create(".", "statistics")
    assert load("job.yaml").metadata.name == "study"
    assert tree().items() > before.items()


@pytest.mark.parametrize(
    ("name", "template", "message"),
    [
        ("", "pytorch", "expected the name of a folder"),
        ("a\nb", "pytorch", "expected the name of a folder"),
        ("心脏", "pytorch", "letters from a to z"),
        ("file", "pytorch", "a file of this name exists"),
        ("file/a", "pytorch", "nothing was created"),
        ("new/" + 300 * "a", "pytorch", "File name too long"),
        ("a", "PyTorc", "did you mean pytorch"),
        ("a", "", "expected a folder or one of pytorch"),
        ("a", "shared", "expected a folder or one of pytorch"),
        ("a", "scripts", "no job file in this folder"),
        ("a", "broken", r"broken/job\.yaml:6: metadata\.name"),
    ],
)
def test_a_refusal_names_the_cause_and_leaves_nothing(name, template, message):
    write({"file": "", "scripts/train.py": "", "broken/job.yaml": JOB.replace("old # stays", "$NAME #")})
    before = tree()
    with pytest.raises((ConfigError, JobFileError), match=message):
        create(name, template)
    assert tree() == before


def test_a_full_disk_leaves_nothing(monkeypatch):
    write({"own/job.yaml": JOB, "own/sub/a": "", "own/weights": bytes(2 << 20)})

    def fill(source, target):
        target.write(source.read(1 << 20))
        if source.read(1):
            raise OSError(28, os.strerror(28))

    monkeypatch.setattr(shutil, "copyfileobj", fill)
    with pytest.raises(ConfigError, match="No space left on device; nothing was created"):
        create("deep/down/a", "own")
    assert not Path("deep").exists()


def test_an_own_template_is_copied_byte_for_byte_without_what_tools_made():
    kept = {"old.py": "x = '{{ old }} $old ${old}'\r\n", "w.bin": bytes(range(256)), ".gitignore": "runs", "run.sh": ""}
    kept |= {
        ".github/ci.yaml": "",
        "wandb/__init__.py": "",
        "data/status.json": "",
        "other.yaml": JOB.replace("old", "x"),
    }
    dropped = [".git/HEAD", ".venv/a", "env/pyvenv.cfg", "runs/a/b", "__pycache__/a.pyc", ".ruff_cache/a"]
    dropped += ["old-01/job.yaml", "old-01/history.jsonl"]
    job = "\ufeff" + JOB.replace("\n", "\r\n")
    files = kept | dict.fromkeys(dropped, "") | {"job.yaml": job, "cluster.yml": JOB}
    write({f"own/{name}": content for name, content in files.items()})
    os.mkfifo("own/pipe")
    for name, mode in {"run.sh": 0o555, "w.bin": 0o400, "job.yaml": 0o444}.items():
        Path("own", name).chmod(mode)

    assert "not copied: .git, .ruff_cache, .venv, env, old-01, pipe, runs\n" in create("own/inner/new", "own")
    found = {name: content for name, content in tree("own/inner/new").items() if content is not None}
    assert found.pop("job.yaml").decode() == job.replace("name: old #", "name: new #")
    assert found.pop("cluster.yml").decode() == JOB.replace("name: old #", "name: new #")
    assert found == {name: Path("own", name).read_bytes() for name in kept}
    modes = [stat.S_IMODE(Path("own/inner/new", name).stat().st_mode) for name in ("run.sh", "w.bin", "job.yaml")]
    assert (modes[0] & 0o700, modes[1], modes[2] & 0o700) == (0o700, 0o600, 0o600)


def test_links_stay_links_and_the_template_stays_as_it_is(tmp_path):
    write({"jobs/shared.yaml": JOB, "scans/a": "scan", "own/net.py": ""})
    links = {"job.yaml": "../jobs/shared.yaml", "scans": "../scans", "model.py": tmp_path / "own/net.py"}
    for name, target in (links | {"loop": ".", "self": "self", "gone": "nothing"}).items():
        Path("own", name).symlink_to(target)
    create("far/new", "own")
    found = {path.name: str(path.readlink()) for path in Path("far/new").iterdir() if path.is_symlink()}
    assert found == {
        "scans": str(tmp_path / "scans"),
        "model.py": "net.py",
        "loop": ".",
        "self": "self",
        "gone": "nothing",
    }
    assert (load("far/new/job.yaml").metadata.name, load("own/job.yaml").metadata.name) == ("new", "old")


@pytest.mark.parametrize(
    ("source", "text"),
    [
        ("job.json", '{"spec": {"workflow": {"rounds": 1}, "trainer": {"command": ["a"]}, "sites": [{"name": "a"}]}, '
         '"metadata": {"name": "%s"}, "kind": "FederatedJob", "apiVersion": "fedjob.dev/v1alpha1"}'),
        ("job.toml", "apiVersion = 'fedjob.dev/v1alpha1'\nkind = 'FederatedJob'\nmetadata.name = '%s'\n[spec]\n"
         "workflow = {rounds = 1}\ntrainer = {command = ['a']}\nsites = [{name = 'a'}]\n"),
    ],
)  # fmt: skip
def test_other_formats_are_renamed_in_place(source, text):
    assert renamed(text % "a", source, "yes") == text % "yes"


def test_missing_packages_are_named():
    lines = "# a\r\nNumPy>=1\r\nnot-installed[x]==1  # b\r\n-r more.txt\r\ncolorama; os_name == 'nt'\r\n./local\r\n"
    write({"own/study.yaml": JOB, "own/requirements.txt": lines.encode("utf-16")})
    *_, change, install, run = create("my study", "own").splitlines()
    assert (change, run) == ("  cd 'my study'", "  fedjob run study.yaml")
    install = install.replace(f"uv pip install --python {sys.executable}", "pip install")  # if pip is missing
    assert install.endswith("pip install -r requirements.txt  # for not-installed")
