"""A new project of an imaging template, whose modules a test imports and whose steps it runs in its own process."""

from __future__ import annotations

import contextlib
import importlib
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import nibabel as nib
import pytest

from fedjob import testing
from fedjob.cli.new.create import create
from fedjob.jobfile import loads
from fedjob.jobfile.steps import split_jobs
from harness.tiers import ROOT

GUIDE = ROOT / "docs/guides/data-scientist/medical-images.md"


@contextlib.contextmanager
def open_project(template: str, directory: Path) -> Iterator[Path]:
    """Create `directory`/mine, whose modules can be imported meanwhile. The sites' data is `directory`/scans."""
    project = directory / "mine"
    create(str(project), template)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(project)
        patch.setenv("FEDJOB_DATA", str(directory / "scans"))
        patch.setenv("FEDJOB_OUTPUT", str(directory / "output"))
        for name in ("raw", "preprocessed", "results", "n_proc_DA", "compile"):  # so that they are restored
            patch.setenv(f"nnUNet_{name}", "")
            patch.delenv(f"nnUNet_{name}")
        for path in project.glob("*.py"):
            patch.delitem(sys.modules, path.stem, raising=False)
        try:
            yield project
        finally:
            for path in project.glob("*.py"):
                sys.modules.pop(path.stem, None)


def generate(directory: Path, *, dicom: bool = False) -> None:
    """Write the scans of the four sites."""
    data, generator = map(importlib.import_module, ("data", "generate"))
    for site in generator.SITES:
        generator.write_site(directory / site, data.LABELS, data.MODALITIES, dicom=dicom)


def run_step(job_file: Path, position: int):
    """Run a Statistics job of a study, with the settings that its file has."""
    spec = loads(split_jobs(job_file.read_text(), job_file.name)[position], job_file.name).spec
    script = testing.Script(importlib.import_module(Path(spec.trainer.command[1]).stem).main)
    sites = {site.name: script for site in spec.sites}
    return testing.run(spec.workflow, {}, sites, privacy=spec.privacy, accept=spec.accept)


def rewrite(directory: Path, change=lambda voxels: voxels, scale=(1, 1, 1)) -> None:
    """Change the voxels or the spacing of each NIfTI file in and below a directory."""
    for path in directory.rglob("*.nii.gz"):
        file = nib.load(path)
        affine = nib.affines.from_matvec(file.affine[:3, :3] * scale, file.affine[:3, 3])
        nib.Nifti1Image(change(file.get_fdata()).astype("f4"), affine).to_filename(path)


def shell(commands: str, directory: Path, **variables: str) -> str:
    """Run commands that must succeed, and return their output."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("FEDJOB_", "nnUNet_"))}
    environment = {**inherited, "PATH": path, "OMP_NUM_THREADS": "1", **variables}
    done = subprocess.run(
        ["bash", "-ec", commands], cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def read_commands(heading: str) -> list[str]:
    """Return the blocks of commands below a heading of the guide, without those that install."""
    section = GUIDE.read_text().split(f" {heading}\n")[1].split("\n## ")[0]
    return [re.sub(r"pip install.*\n", "", each) for each in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]
