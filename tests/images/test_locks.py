"""Images install only locked files, and each lock contains all dependencies from pyproject.toml, with hashes."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable
from importlib.metadata import requires
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
LOCKS = sorted((ROOT / "images").glob("**/*.txt"))
EXTRAS = ("operator", "torch", "privacy", "tables", "databases", "mlflow", "wandb")
EXAMPLES = ["scikit-learn"]
PLATFORM = {
    "os_name": "posix", "sys_platform": "linux", "platform_system": "Linux", "platform_machine": "x86_64",
    "python_version": "3.14", "python_full_version": "3.14.0",
}  # fmt: skip
CUDA = ("cuda-", "nvidia-", "triton")  # PyTorch from PyPI needs them, its CPU build does not; either may be installed


def pins(path: Path) -> dict[str, tuple[str, int]]:
    """Return name, version and number of hashes of each pin."""
    found = {}
    for block in re.split(r"\n(?=\S)", path.read_text()):
        if named := re.match(r"([\w.-]+)==([^\s;\\]+)", block):
            found[canonicalize_name(named[1])] = (named[2], len(re.findall(r"--hash=sha256:[0-9a-f]{64}\b", block)))
    return found


def group(name: str) -> set[str]:
    """Return the packages of a dependency group, each with the versions that the project requires of it."""
    project = PYPROJECT["project"]
    extras = project["optional-dependencies"]
    texts = (*project["dependencies"], *(text for name in EXTRAS for text in extras[name]))
    declared = {Requirement(text).name: text for text in texts}
    found: set[str] = set()
    for entry in PYPROJECT["dependency-groups"][name]:
        found |= {declared[Requirement(entry).name]} if isinstance(entry, str) else group(entry["include-group"])
    return found


def closure(texts: Iterable[str]) -> set[str]:
    """Return the names of these requirements and all their dependencies on the images' platform."""
    found: set[tuple[str, str]] = set()
    waiting = [Requirement(text) for text in texts]
    while waiting:
        requirement = waiting.pop()
        for extra in requirement.extras or {""}:
            key = (canonicalize_name(requirement.name), extra)
            if key in found or key[0].startswith(CUDA):
                continue
            found.add(key)
            more = [Requirement(text) for text in requires(requirement.name) or ()]
            waiting += [r for r in more if r.marker is None or r.marker.evaluate({**PLATFORM, "extra": extra})]
    return {name for name, _ in found}


@pytest.mark.parametrize("path", LOCKS, ids=lambda path: str(path.relative_to(ROOT)))
def test_every_pin_has_hashes_and_the_tested_version(path: Path) -> None:
    tested = dict(re.findall(r"^([\w.-]+)==(\S+)$", (ROOT / "hack" / "constraints.txt").read_text(), re.M))
    tested = {canonicalize_name(name): version for name, version in tested.items()}
    found = pins(path)
    assert found
    for name, (version, hashes) in found.items():
        assert hashes, name
        # `make lock` updates PyTorch for CPU only where its index is reachable.
        assert tested.get(name, version) == version or version.endswith("+cpu"), name


@pytest.mark.parametrize(
    ("names", "texts"),
    [
        (["operator/requirements"], group("operator-image")),
        # Only the nightly tier has the trackers' libraries, whose dependencies this reads.
        pytest.param(["server/requirements"], group("server-image") | group("sidecar"), marks=pytest.mark.nightly),
        (["runtime/requirements", "runtime/torch-cpu"], group("runtime-image")),
        (["examples/requirements"], EXAMPLES),
    ],
    ids=["operator", "server", "runtime", "examples"],
)
def test_a_lock_contains_exactly_the_requirements_and_their_dependencies(
    names: list[str], texts: Iterable[str]
) -> None:
    found = {name for lock in names for name in pins(ROOT / "images" / f"{lock}.txt")}
    # colorama is locked for Windows only.
    assert found - {"colorama"} == closure(texts), "run make lock PART=hashes"
    versions = {name: pin[0] for lock in names for name, pin in pins(ROOT / "images" / f"{lock}.txt").items()}
    for text in texts:
        requirement = Requirement(text)
        assert requirement.specifier.contains(versions[canonicalize_name(requirement.name)]), text


def test_the_lock_of_servers_has_their_requirements_and_the_trackers_libraries() -> None:
    wanted = closure(group("server-image")) | {Requirement(text).name for text in group("sidecar")}
    assert wanted <= pins(ROOT / "images" / "server" / "requirements.txt").keys(), "run make lock PART=hashes"


def _installs(text: str) -> list[str]:
    """Each `pip install` of a program or page, with what follows it."""
    text = re.sub(r"\\\n\s*", " ", text)
    return [
        re.split(r"&&|;|\n|`", told)[0].strip() for told in re.split(r"\bpip(?:3|\s--python \S+)? install\b", text)[1:]
    ]


PLACES = [
    path
    for folder in ("images", "hack", "docs", "examples", "charts", ".ci")
    for path in (ROOT / folder).rglob("*")
    if path.is_file() and path.suffix in ("", ".md", ".sh", ".yaml", ".tpl", ".txt")
] + [ROOT / "Makefile", ROOT / "README.md"]


def test_no_second_index_is_asked_for_a_name() -> None:
    assert [path for path in PLACES if "extra-index-url" in path.read_text(errors="replace")] == []


@pytest.mark.parametrize("path", sorted((ROOT / "images").rglob("Containerfile")), ids=lambda path: path.parent.name)
def test_an_image_takes_only_files_whose_hash_is_known(path: Path) -> None:
    found = _installs(path.read_text())
    assert found
    for told in found:
        words = set(told.split())
        assert "--require-hashes" in words or "--no-index" in words, told
        assert "--no-deps" in words, f"{told}: without --no-deps, pip may install unlocked packages"


def test_installs_without_hashes_are_detected() -> None:
    assert _installs("RUN /opt/venv/bin/pip install \\\n  numpy && pip --python x install a") == ["numpy", "a"]
