"""Virtual environments with other versions than the locked ones. They import fedjob from this checkout."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from collections.abc import Collection
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from harness.sources import ROOT

PYPROJECT = ROOT / "pyproject.toml"
CONSTRAINTS = ROOT / "hack" / "constraints.txt"
EXTRAS = ("cluster", "oci", "s3", "mlflow")  # those that users add to an environment of their own


def uv(*arguments: str | Path) -> str:
    """Run uv, and return its output."""
    command = [Path(sys.executable).with_name("uv"), "--system-certs", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def requirements(*extras: str) -> list[str]:
    """Return what fedjob requires with these extras."""
    project = tomllib.loads(PYPROJECT.read_text())["project"]
    return [*project["dependencies"], *(text for extra in extras for text in project["optional-dependencies"][extra])]


def locked(without: Collection[str] = ()) -> dict[str, str]:
    """Return the locked version of each package."""
    pins = re.findall(r"^([\w.-]+)==(\S+)$", CONSTRAINTS.read_text(), re.MULTILINE)
    return {canonicalize_name(name): version for name, version in pins if canonicalize_name(name) not in without}


def create(folder: Path, *arguments: str | Path) -> Path:
    """Create an environment and return its Python. arguments: of `uv pip install`."""
    python = folder / "bin" / "python"
    uv("venv", "--python", sys.executable, folder)
    uv("pip", "install", "--python", python, *arguments)
    [packages] = folder.glob("lib/python*/site-packages")
    (packages / "fedjob.pth").write_text(f"{ROOT / 'runtime'}\n{ROOT / 'operator'}\n")
    return python


def lowest(folder: Path, *extras: str) -> Path:
    """Create an environment with the lowest versions that fedjob permits, and return its Python.

    Their own dependencies have the locked versions where these fit, so that a new release changes no result.
    """
    wanted, pins, texts = folder / "wanted.txt", folder / "pins.txt", requirements(*extras)
    wanted.write_text("\n".join(texts))
    others = locked(without={canonicalize_name(Requirement(text).name) for text in texts})
    pins.write_text("".join(f"{name}=={version}\n" for name, version in others.items()))  # uv prefers what is there
    uv("pip", "compile", "--python", sys.executable, "--resolution", "lowest-direct", wanted, "--output-file", pins)
    return create(folder / "venv", "--no-deps", "--requirements", pins)


def require_torch() -> str:
    """Return the requirement of the locked PyTorch, which uv links from its cache as for the tests' own environment."""
    return f"torch=={locked()['torch']}"
