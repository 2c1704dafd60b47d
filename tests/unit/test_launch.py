"""The start of a script in a container: the copy of its code, and its threads."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from fedjob.cli.image import install
from fedjob.training.launch import code_copy, threads
from fedjob_operator import names
from fedjob_operator.controllers.common.manifests import wrapper
from fedjob_site.launcher.pod_spec import unescape


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
        (folder / name).chmod(0o555)


def copy_code(folder, **limits):
    code_copy.create([folder / "image/app"], folder / "root", **limits)
    return code_copy.locate(folder / "image/app", folder / "root")


@pytest.mark.integration
def test_a_script_changes_neither_its_original_nor_the_next_copy(tmp_path):
    write(tmp_path / "image", {"app/lib/train.py": "approved", "weights/w": "1"})
    (tmp_path / "image/app/latest").symlink_to("lib/train.py")
    for _ in range(2):
        copy = copy_code(tmp_path)
        assert sorted(path.name for path in copy.iterdir()) == ["latest", "lib"]
        assert (copy / "lib/train.py").read_text() == "approved"
        assert (copy / "lib/train.py").stat().st_mode & 0o777 == 0o755
        assert (copy / "../weights/w").read_text() == "1"
        (copy / "latest").write_text("changed")
        (copy / "best.pt").touch()


def test_the_copy_of_a_kubelets_volume_has_plain_files(tmp_path):
    volume = tmp_path / "image/app"
    write(volume, {"..2030/train.py": ""})
    (volume / "..data").symlink_to("..2030")
    (volume / "train.py").symlink_to("..data/train.py")
    assert [(path.name, path.is_symlink()) for path in copy_code(tmp_path).iterdir()] == [("train.py", False)]


def test_packages_and_what_exceeds_the_limits_are_linked(tmp_path):
    files = {"a.pt": "x" * 8, "train.py": "x" * 4, "env/pyvenv.cfg": "", "src/net.py": "x"}
    files |= {f"images/{number}": "" for number in range(6)}
    write(tmp_path / "image/app", files)
    copy = copy_code(tmp_path, most_bytes=10, most_entries=10)
    assert {path.name for path in copy.iterdir() if path.is_symlink()} == {"a.pt", "env", "images"}
    assert {name: (copy / name).read_text() for name in files} == files


def test_neither_data_nor_a_writable_folder_is_copied(tmp_path):
    for folder in (Path("/"), Path(names.DATA_FOLDER), tmp_path):
        assert folder not in code_copy.find_sources(folder)


def test_a_built_image_imports_from_the_copy():
    assert code_copy.locate(install.APP, code_copy.ROOT) == install.APP_COPY


@pytest.mark.parametrize(
    ("command", "processes", "variables", "usable_cores", "expected"),
    [
        ("python train.py", 1, {}, 4, "4"),
        ("python train.py", 1, {}, 128, None),
        ("python train.py", 1, {"FEDJOB_CPUS": "6"}, 128, "6"),
        ("python train.py", 1, {"FEDJOB_CPUS": "6"}, 2, "2"),
        ("python train.py", 1, {"FEDJOB_CPUS": "", "OMP_NUM_THREADS": ""}, 4, "4"),
        ("python train.py", 1, {"OMP_NUM_THREADS": "9"}, 4, None),
        ("python -m torch.distributed.run train.py", 3, {}, 8, "2"),
        ("python -m torch.distributed.run train.py", 3, {}, 2, "1"),
        ("/opt/venv/bin/torchrun --nproc-per-node=gpu train.py", 1, {}, 8, None),
    ],
)
def test_each_process_gets_its_share_of_the_cpus(command, processes, variables, usable_cores, expected):
    added = threads.choose_variables(command.split(), processes, variables, usable_cores, 128)
    assert added.get("OMP_NUM_THREADS") == expected


def start(command, folder, **variables):
    variables = {"PATH": str(Path(sys.executable).parent), "FEDJOB_CPUS": "1", **variables}
    words = list(map(unescape, wrapper.launch(command, 2)))
    return subprocess.run(words, cwd=folder, env=variables, capture_output=True, text=True, check=False)


@pytest.mark.integration
@pytest.mark.parametrize(("image", "expected"), [("current", "1"), ("without-fedjob", ""), ("without-python", "")])
def test_a_command_runs_with_its_arguments_and_signals_in_any_image(tmp_path, image, expected):
    script = 'echo "$OMP_NUM_THREADS|$1|$#"; kill -PIPE $$'
    write(
        tmp_path, {"bare/fedjob.py": "raise ImportError", "shutil.py": "raise SystemExit('shadowed')", "run.sh": script}
    )
    variables = {"without-fedjob": {"PYTHONPATH": "bare"}, "without-python": {"PATH": os.devnull}}.get(image, {})
    done = start(["/bin/sh", "run.sh", "a b", ""], tmp_path, **variables)
    assert (done.stdout, done.stderr, done.returncode) == (f"{expected}|a b|2\n", "", -13)


@pytest.mark.integration
def test_a_missing_program_is_named(tmp_path):
    done = start(["Rscript"], tmp_path)
    assert done.stderr == "cannot start Rscript: No such file or directory; check spec.trainer.command\n"
    assert done.returncode == 127
