"""What `validate` and `manifest` find in a job's code without running it. `submit` packs a job as `manifest` does."""

import re
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from fedjob.cli.commands import app_for
from fedjob.cluster.control.folder_check import check_folder
from fedjob.jobfile import default_image
from fedjob.jobfile.job_folder import is_job_file
from fedjob.jobfile.job_series import load_jobs
from harness.sources import ROOT

BROKEN = "x = (\n"
GUARDED = """try:
    import wandb
except ImportError:
    pass
if TYPE_CHECKING:
    import sklearn
def plot():
    import plots
"""


@pytest.fixture
def check(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(words, files, command="python train.py", **trainer):
        spec = {"workflow": {"rounds": 1}, "trainer": {"command": command.split(), **trainer}, "sites": [{"name": "a"}]}
        job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}
        for name, text in {**files, "job.yaml": yaml.safe_dump(job)}.items():
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_bytes(text.encode())
        result = CliRunner().invoke(app_for(words.split()), words.split(), catch_exceptions=False)
        return result.exit_code, result.stderr

    return run


@pytest.mark.parametrize("words", ["validate", "manifest"])
@pytest.mark.parametrize(
    ("files", "command"),
    [
        ({"train.py": "import os, torch.nn, yaml, scipy\n", "old.py": BROKEN, "plot.py": "import seaborn"}, None),
        ({"train.py": GUARDED, "plots.py": "import seaborn"}, None),
        (
            {"train.py": "\ufeffimport net\r\nx = '\\d'\r\n", "net.py": "if __name__ == '__main__':\n\timport tqdm"},
            None,
        ),
        ({"train.py": "import sys\nsys.path.append('lib')\nimport net", "lib/net.py": ""}, None),
        ({"train.py": "from lib import a", "lib/a.py": "from . import b\nfrom .b import c", "lib/b.py": ""}, None),
        ({"src/run.py": "import net", "src/net.py": ""}, "python -u ./src/run.py"),
        ({"train.py": "", "config.py": BROKEN}, "python train.py config.py"),
    ],
)
def test_correct_code_gets_no_message(check, words, files, command):
    assert check(words, files, command or "python train.py") == (0, "")


@pytest.mark.parametrize("words", ["validate", "manifest"])
@pytest.mark.parametrize(
    ("files", "code", "message"),
    [
        ({"train.py": "import net", "net.py": BROKEN}, 2, "net.py:1: SyntaxError: '(' was never closed"),
        ({"train.py": "\nreturn"}, 2, "train.py:2: SyntaxError: 'return' outside function"),
        ({"train.py": GUARDED, "plots.py": BROKEN}, 0, "warning: plots.py:1: SyntaxError"),
        ({"train.py": "lazy import json"}, 0, "the default image has Python 3.14"),
        ({"train.py": "from lib import a", "lib/a.py": "import sklearn.svm"}, 0, "lib/a.py:1: imports sklearn, "),
        ({"train.py": 'if __name__ == "__main__":\n    import tqdm'}, 0, "train.py:2: imports tqdm, "),
        ({"train.py": "import lib.b", "lib/a.py": ""}, 0, "imports lib.b, which is not among the job's files"),
    ],
)
def test_a_fault_is_named_with_its_line(check, words, files, code, message):
    exit_code, said = check(words, files)
    assert (exit_code, said.count("\n")) == (code, 1)
    assert message in said


@pytest.mark.parametrize("command", ["python -W ignore app/__main__.py", "python3 -m app", "torchrun app/__main__.py"])
def test_the_script_is_found_in_any_form_of_the_command(check, command):
    assert check("manifest", {"app/__main__.py": BROKEN}, command)[0] == 2


def test_a_file_that_is_left_out_is_refused(check):
    files = {"train.py": "import net", "net.py": ""}
    assert check("manifest --files train.py", files) == (2, "train.py:1: net.py is not sent; add --include net.py\n")
    code, said = check("manifest --files net.py", files)
    assert code == 2
    assert "spec.trainer.command: train.py is not among the files that are sent" in said


def test_another_image_may_have_other_packages_and_a_later_python(check):
    words = "manifest --image example.org/own:1"
    for script in ("import sklearn", "lazy import json", "flat = [*row for row in rows]"):
        assert check(words, {"train.py": script}) == (0, "")
    assert check(words, {"train.py": BROKEN}) == (0, "warning: train.py:1: SyntaxError: '(' was never closed\n")


def test_validate_expects_an_image_only_for_requirements_that_need_one(check):
    script = {"train.py": "import sklearn"}
    assert "imports sklearn" in check("validate", script | {"requirements.txt": "\ufeff# ours\r\nTorch>=2\r\n"})[1]
    assert check("validate", script | {"requirements.txt": "torch\nscikit-learn\n"}) == (0, "")
    assert check("manifest", {"train.py": "", "requirements.txt": "torch>=2.6  # CPU"}) == (0, "")
    assert "are not installed" in check("manifest", {"requirements.txt": "numpy>=1,<2"})[1]


@pytest.mark.integration
def test_no_example_gets_a_message():
    jobs = [path for path in (ROOT / "examples").glob("*/*.yaml") if is_job_file(path)]
    assert len(jobs) > 10
    assert {str(path): found for path in jobs for job in load_jobs(path) if (found := check_folder(job, path))} == {}


def test_the_packages_are_those_of_the_locks():
    folder = ROOT / "images/runtime"
    locks = (folder / "requirements.txt").read_text() + (folder / "torch-cpu.txt").read_text()
    modules = {"grpcio": "grpc", "protobuf": "google", "python-dateutil": "dateutil", "pyyaml": "yaml"}
    locked = {modules.get(name, name.replace("-", "_")) for name in re.findall(r"^([\w-]+)==", locks, re.M)}
    assert locked | {"fedjob", "functorch", "pip", "torchgen"} == default_image.PACKAGES
    assert "python:{}.{}-".format(*default_image.PYTHON) in (folder.parent / "Containerfile").read_text()
