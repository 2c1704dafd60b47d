"""Virtual environments of the peers, created on first use.

They are kept in ~/.cache/fedjob/bench/<peer>-<version>. Delete the folder to reinstall a peer.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

CACHE = Path.home() / ".cache" / "fedjob" / "bench"
WHEELS = Path(__file__).parents[3] / "shared" / "wheels"  # optional: PyTorch without CUDA
INSTALL_SECONDS = 1200.0

# Prints the requirements of a distribution that apply to this Python and platform, one per line.
_REQUIREMENTS = """
import importlib.metadata, sys
from pip._vendor.packaging.requirements import Requirement
name, extra, *unbound = sys.argv[1:]
for line in importlib.metadata.requires(name) or []:
    requirement = Requirement(line)
    if requirement.marker is None or requirement.marker.evaluate({"extra": extra}):
        print(requirement.name if requirement.name in unbound else str(requirement).split(";")[0])
"""


def environment(
    peer: str, version: str, *others: str, unbound: tuple[str, ...] = (), extra: str = "", torch: bool = True
) -> Path:
    """Return the folder of a virtual environment with `peer==version`, torch and `others`.

    unbound: requirements of the peer whose version bounds are ignored. extra: one of the peer's extras.
    Raises subprocess.SubprocessError if pip fails or times out. The next call starts over.
    """
    folder = CACHE / "-".join(filter(None, (peer, extra, version)))
    ready = folder / ".complete"
    if ready.exists():
        return folder
    shutil.rmtree(folder, ignore_errors=True)
    print(f"installing {peer} {version} into {folder} (once)", file=sys.stderr, flush=True)
    subprocess.run([sys.executable, "-m", "venv", folder], check=True, timeout=INSTALL_SECONDS)
    wanted = [f"{peer}[{extra}]=={version}" if extra else f"{peer}=={version}", *["torch"] * torch, *others]
    if unbound:
        _pip(folder, "--no-deps", wanted[0])
        wanted[:1] = _requirements(folder, peer, extra, unbound)
    _pip(folder, *wanted)
    ready.touch()
    return folder


def versions(folder: Path, *names: str) -> dict[str, str]:
    """Return the versions of the distributions `names` in an environment."""
    code = "import importlib.metadata as m, sys; print(*[m.version(n) for n in sys.argv[1:]])"
    found = subprocess.run(
        [folder / "bin/python", "-c", code, *names], check=True, capture_output=True, text=True, encoding="utf-8"
    )
    return dict(zip(names, found.stdout.split(), strict=True))


def _requirements(folder: Path, peer: str, extra: str, unbound: tuple[str, ...]) -> list[str]:
    command: list[str | Path] = [folder / "bin/python", "-c", _REQUIREMENTS, peer, extra, *unbound]
    found = subprocess.run(command, check=True, capture_output=True, text=True, encoding="utf-8").stdout
    return found.splitlines()


def _pip(folder: Path, *arguments: str) -> None:
    variables = dict(os.environ)
    if any(WHEELS.glob("*-cp314-*.whl")):
        variables["PIP_FIND_LINKS"] = f"{WHEELS} {variables.get('PIP_FIND_LINKS', '')}".strip()
        variables["PIP_CONSTRAINT"] = str(WHEELS / "constraints.txt")
    command: list[str | Path] = [
        folder / "bin/python",
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        *arguments,
    ]
    subprocess.run(command, check=True, env=variables, timeout=INSTALL_SECONDS)
