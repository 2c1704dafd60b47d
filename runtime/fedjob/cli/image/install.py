"""The steps inside the build: `python install.py packages|code`. It runs on the base image's Python, by itself.

A package that would break fedjob or another package fails the build here, not the job at a site.
"""

from __future__ import annotations

import compileall
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
from importlib import metadata
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
APP = Path("/app")
APP_COPY = Path("/tmp/fedjob-work/app")  # at a site: see fedjob.training.launch.code_copy
_SECRETS = Path("/run/secrets")
_FILE_VARIABLES = {
    "cert": ("PIP_CERT", "SSL_CERT_FILE", "GIT_SSL_CAINFO"),
    "client-cert": ("PIP_CLIENT_CERT",),
    "netrc": ("NETRC",),
}
_MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
_BUILT_FOR_ONE_TORCH = ("torchvision", "torchaudio")
_TORCH_INDEX = "https://download.pytorch.org/whl/cpu"


def main(step: str) -> None:
    """Run a step, and exit with a line that begins with "fedjob:" if it fails."""
    plan = json.loads((HERE / "plan.json").read_text(encoding="utf-8"))
    _set_variables()
    before = _versions()
    if "fedjob" not in before:
        sys.exit("fedjob: the base image has no fedjob; use the hub's runtime image, or one built on it")
    if _MACHINES.get(plan["architecture"], platform.machine()) != platform.machine():
        sys.exit(
            f"fedjob: the base image is for {platform.machine()}, expected {plan['architecture']}; use another --base"
        )
    if step == "packages":
        _add_packages(before)
    else:
        _add_code(before, plan)


def _set_variables() -> None:
    os.environ.update(json.loads((_SECRETS / "variables").read_text(encoding="utf-8")))
    for name, variables in _FILE_VARIABLES.items():
        if (_SECRETS / name).stat().st_size:
            os.environ.update(dict.fromkeys(variables, str(_SECRETS / name)))
    os.environ.update(PIP_NO_CACHE_DIR="1", PIP_DISABLE_PIP_VERSION_CHECK="1", PIP_NO_INPUT="1", PIP_PREFER_BINARY="1")
    os.environ.update(PIP_ROOT_USER_ACTION="ignore", PIP_PROGRESS_BAR="off", GIT_TERMINAL_PROMPT="0")
    os.environ["SOURCE_DATE_EPOCH"] = "315532800"  # bytecode is then checked by hash, not by the times of files
    os.umask(0o022)


def _add_packages(before: dict[str, str]) -> None:
    lines = (HERE / "requirements.txt").read_text(encoding="utf-8")
    if "git+" in lines and not shutil.which("git") and shutil.which("apt-get"):
        install = "apt-get update -qq && apt-get install -qqy --no-install-recommends git && rm -r /var/lib/apt/lists/*"
        subprocess.run(install, shell=True, check=False)  # without git, pip names what is missing
    if lines.strip():
        _install(before, "-r", str(HERE / "requirements.txt"))


def _add_code(before: dict[str, str], plan: dict[str, Any]) -> None:
    # Behind the installed packages, so that a file of the job never hides one from fedjob.
    Path(sysconfig.get_path("purelib"), "job.pth").write_text(f"{APP}\n{APP / 'src'}\n", encoding="utf-8")
    # Python reads these files in the order of their names, so the writable copy precedes editable installations too.
    Path(sysconfig.get_path("purelib"), "0-job.pth").write_text(f"{APP_COPY}\n{APP_COPY / 'src'}\n", encoding="utf-8")
    os.environ.setdefault("SETUPTOOLS_SCM_PRETEND_VERSION", "0")  # the image has no .git
    for static in (True, False):
        projects = [
            word for name, known in plan["projects"].items() if known == static for word in ("-e", f"{APP}/{name}")
        ]
        if projects:
            _install(before, *(["--no-deps", "--ignore-requires-python"] if static else []), *projects)
    for package in (path.parent.name for path in APP.glob("src/*/__init__.py")):
        if Path(sysconfig.get_path("purelib"), package, "__init__.py").exists():
            sys.exit(f"fedjob: an installed package hides src/{package}; remove it from the requirements")
    if not compileall.compile_dir(APP, quiet=1):
        _say(f"the files above cannot be imported with the image's Python {platform.python_version()}")


def _install(before: dict[str, str], *arguments: str) -> None:
    """Run pip within the ranges that fedjob needs, then check what it has changed."""
    needs = [need for need in metadata.requires("fedjob") or () if ";" not in need and _name(need) in before]
    broken = _broken()
    # With ===, no index can supply a package of that name.
    own = Path("/tmp/needed-by-fedjob.txt")
    own.write_text("\n".join([f"fedjob==={before['fedjob']}", *needs]), encoding="utf-8")
    files = ["-r", str(HERE / "options.txt"), "-c", str(HERE / "constraints.txt"), "-c", str(own)]
    # The image omits packages that only the command line needs, which pip would report as errors. New conflicts fail below.
    pip = [sys.executable, "-m", "pip", "install", "--no-warn-conflicts"]
    done = subprocess.run([*pip, *files, *arguments], check=False)
    own.unlink()
    if done.returncode:
        sys.exit(
            f"fedjob: pip cannot install the requirements for Python {platform.python_version()}, see its error above; "
            f"fedjob {before['fedjob']} itself needs {', '.join(needs)}"
        )
    after = _versions()
    for name in sorted(name for name in before if after.get(name) != before[name]):
        _say(f"{name} {after.get(name)} replaces {before[name]} of the base image")
    if conflicts := sorted(_broken() - broken):
        sys.exit(f"fedjob: the requirements conflict with the base image: {' '.join(conflicts)}")
    _check_import("fedjob.client.client", "change the versions that replace those of the base image")
    for name in _BUILT_FOR_ONE_TORCH:
        if after.get(name) and any(after.get(each) != before.get(each) for each in (name, "torch")):
            links = f"--find-links {_TORCH_INDEX}/{name}/"
            _check_import(name, f"it must come from the same index as torch {after.get('torch')}, e.g. {links}")


def _check_import(module: str, remedy: str) -> None:
    done = subprocess.run(
        [sys.executable, "-c", f"import {module}"], capture_output=True, encoding="utf-8", check=False
    )
    if done.returncode:
        sys.exit(f"fedjob: import {module} fails: {done.stderr.strip().rpartition(chr(10))[2]}; {remedy}")


def _broken() -> set[str]:
    """Return the installed packages whose version another one does not accept, in pip's words."""
    done = subprocess.run([sys.executable, "-m", "pip", "check"], capture_output=True, encoding="utf-8", check=False)
    return {line for line in done.stdout.splitlines() if "but you have" in line}


def _versions() -> dict[str, str]:
    metadata.MetadataPathFinder().invalidate_caches()
    return {_name(found.metadata["Name"]): found.version for found in metadata.distributions()}


def _name(requirement: str) -> str:
    return re.sub(r"[-_.]+", "-", re.split(r"[^\w.-]", requirement)[0]).lower()


def _say(line: str) -> None:
    print(f"fedjob: {line}", flush=True)  # noqa: T201 - the engine passes it to the command, which filters it


if __name__ == "__main__":
    main(sys.argv[1])
