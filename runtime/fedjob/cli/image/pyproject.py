"""The dependencies of a pyproject.toml in pip's terms: standard metadata, Poetry and uv, and their lock files."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from ...errors import ConfigError
from .text_files import decoded

_POETRY_CLAUSE = re.compile(r"(\^|~=|~|[<>!=]=|[<>=])?\s*(\d[\w.*+!-]*)")
Table = Mapping[str, Any]


@dataclass(frozen=True)
class Project:
    """A pyproject.toml. Its methods raise KeyError, TypeError, ValueError or AttributeError for a malformed one."""

    path: Path
    document: Table

    @property
    def name(self) -> str:
        """The project's normalized name; "" if it has none."""
        return canonicalize_name(self._standard.get("name") or self._tool("poetry").get("name") or "")

    @property
    def is_static(self) -> bool:
        """Whether the file lists the dependencies itself. Otherwise only the build backend knows them."""
        listed = bool(self._standard) and "dependencies" not in self._standard.get("dynamic", ())
        return listed or "dependencies" in self._tool("poetry")

    @property
    def is_package(self) -> bool:
        """Whether the project is meant to be installed. Many that name a build backend are only scripts."""
        if self._tool("poetry").get("package-mode") is False or self._tool("uv").get("package") is False:
            return False
        if not self.is_static:
            return bool(self._standard) or (self.path.parent / "setup.py").is_file()
        module, folder = self.name.replace("-", "_"), self.path.parent
        has_code = any((folder / top / module / "__init__.py").is_file() for top in (".", "src"))
        declared = self._standard.get("scripts") or self._tool("poetry").keys() & {"scripts", "packages"}
        return "build-system" in self.document and bool(has_code or declared or self._tool("setuptools"))

    def requirements(self, extras: Collection[str]) -> Iterator[str]:
        """Yield the dependencies and those of `extras` as lines of a requirements file."""
        poetry = self._tool("poetry")
        optional = {canonicalize_name(k): v for k, v in self._standard.get("optional-dependencies", {}).items()}
        of_poetry = {canonicalize_name(k): v for k, v in poetry.get("extras", {}).items()}
        wanted = [canonicalize_name(extra) for extra in extras]
        if unknown := [extra for extra in wanted if extra not in optional | of_poetry]:
            raise ConfigError(f"{self.path}: no extra {unknown[0]}; it has {', '.join(optional | of_poetry) or 'none'}")
        listed = self._standard.get("dependencies", [])
        if not isinstance(listed, list):
            raise TypeError("project.dependencies is not a list")
        for text in (*listed, *(text for extra in wanted for text in optional.get(extra, ()))):
            yield from self._from_its_source(Requirement(text))
        chosen = {canonicalize_name(name) for extra in wanted for name in of_poetry.get(extra, ())}
        for name, given in poetry.get("dependencies", {}).items():
            for entry in _tables(given) if name != "python" else ():
                if not entry.get("optional") or canonicalize_name(name) in chosen:
                    yield _of_poetry(name, entry)

    def indexes(self) -> Iterator[str]:
        """Yield pip's options for the project's package indexes."""
        uv = self._tool("uv")
        entries = [entry for entry in (*uv.get("index", ()), *self._tool("poetry").get("source", ())) if "url" in entry]
        with_pypi = any(entry["name"].lower() == "pypi" for entry in self._tool("poetry").get("source", ()))
        primary = [] if with_pypi else self._tool("poetry").get("source", ())
        instead_of_pypi = [
            *filter(None, [uv.get("index-url")]),
            *(entry["url"] for entry in entries if entry.get("default")),
            *(entry["url"] for entry in primary if entry.get("priority", "primary") in ("primary", "default")),
        ][:1]
        yield from (f"--index-url {url}" for url in instead_of_pypi)
        others = (*(entry["url"] for entry in entries), *uv.get("extra-index-url", ()))
        yield from (f"--extra-index-url {url}" for url in others if url not in instead_of_pypi)

    @property
    def lock(self) -> Path | None:
        """The lock file of uv or Poetry beside it."""
        return next(
            (path for name in ("uv.lock", "poetry.lock") if (path := self.path.with_name(name)).is_file()), None
        )

    def pins(self) -> Iterator[str]:
        """Yield the locked versions of packages from an index, as constraints."""
        packages = read(self.lock).document.get("package", []) if self.lock else []
        names = [package["name"] for package in packages]
        for package in packages:
            source = package.get("source", {})
            if source and "registry" not in source and source.get("type") != "legacy":
                continue
            marker = package.get("markers") or " or ".join(f"({m})" for m in package.get("resolution-markers", ()))
            marker = marker.get("main", "") if isinstance(marker, dict) else marker
            if names.count(package["name"]) == 1:
                yield f"{package['name']}=={package['version']}"
            elif marker and "extra" not in marker:
                yield f"{package['name']}=={package['version']} ; {marker}"

    @property
    def _standard(self) -> Table:
        return dict(self.document.get("project", {}))

    def _tool(self, name: str) -> Table:
        return dict(self.document.get("tool", {}).get(name, {}))

    def _from_its_source(self, requirement: Requirement) -> Iterator[str]:
        """Yield a requirement with its entry in tool.uv.sources: an index may have another package of that name."""
        name = canonicalize_name(requirement.name)
        sources = {canonicalize_name(k): v for k, v in self._tool("uv").get("sources", {}).items()}
        located = [entry for entry in _tables(sources.get(name, [])) if "index" not in entry]
        if name == self.name:
            yield f".[{','.join(sorted(requirement.extras))}]"
        elif not located or name == "fedjob":
            yield str(requirement)
        else:
            for entry in located:
                entry = {"path": self._member(name)} if entry.get("workspace") else entry
                markers = [str(requirement.marker or ""), entry.get("marker", "")]
                yield _line(name, requirement.extras, _location(entry), markers)

    def _member(self, name: str) -> str:
        for pattern in self._tool("uv").get("workspace", {}).get("members", ()):
            for path in self.path.parent.glob(f"{pattern}/pyproject.toml"):
                if read(path).name == name:
                    return str(path.parent)
        raise ConfigError(
            f"{self.path}: {name} is no workspace member below this folder; move the job file to the root"
        )


def read(path: Path) -> Project:
    """Read a pyproject.toml. Raises ConfigError."""
    try:
        return Project(path, tomllib.loads(decoded(path)))
    except tomllib.TOMLDecodeError as e:
        raise ConfigError(f"{path}: invalid TOML: {e}") from None


def _tables(given: Any) -> list[Table]:
    return [
        {"version": each} if isinstance(each, str) else each for each in (given if isinstance(given, list) else [given])
    ]


def _location(entry: Table) -> str:
    """Return what follows the name in a requirement from a repository, URL or path; "" for one from an index."""
    if "git" in entry:
        url = re.sub(r"^(\w+@[\w.-]+):", r"ssh://\1/", entry["git"]).removeprefix("git+")
        revision = next((f"@{entry[key]}" for key in ("rev", "tag", "branch") if key in entry), "")
        return f" @ git+{url}{revision}" + (f"#subdirectory={entry['subdirectory']}" if "subdirectory" in entry else "")
    if "path" in entry:
        return f" @ file:{entry['path'].replace('%', '%25').replace(' ', '%20')}"
    return f" @ {entry['url']}" if "url" in entry else ""


def _line(name: str, extras: Collection[str], version: str, markers: Collection[str]) -> str:
    marker = " and ".join(f"({each})" for each in markers if each)
    return name + (f"[{','.join(sorted(extras))}]" if extras else "") + version + (f" ; {marker}" if marker else "")


def _of_poetry(name: str, entry: Table) -> str:
    pythons = [
        " and ".join(
            f"{'python_version' if v.count('.') < 2 else 'python_full_version'} {op} '{v}'" for op, v in ranges
        )
        for ranges in map(_comparisons, re.split(r"\|\|?", entry.get("python", "")))
    ]
    platform = f"sys_platform == '{entry['platform']}'" if "platform" in entry else ""
    version = entry.get("version", "*")
    if "|" in version:
        raise ValueError(f'{name} = "{version}": pip has no alternatives of versions; choose one')
    wanted = _location(entry) or ",".join(op + v for op, v in _comparisons(version))
    return _line(name, entry.get("extras", ()), wanted, [entry.get("markers", ""), " or ".join(pythons), platform])


def _comparisons(constraint: str) -> list[tuple[str, str]]:
    """Translate a constraint of Poetry: ^1.2 is >=1.2,<2 and ~1.2 is >=1.2,<1.3."""
    if _POETRY_CLAUSE.sub("", constraint).strip(" ,*"):
        raise ValueError(f'"{constraint}" is not a version constraint')
    found = []
    for operator, version in _POETRY_CLAUSE.findall(constraint):
        if operator not in ("^", "~"):
            found.append(("==" if operator in ("", "=") else operator, version))
            continue
        numbers = [int(part) for part in re.split(r"[^\d.]", version)[0].strip(".").split(".")]
        last = len(numbers) - 1
        at = min(1, last) if operator == "~" else next((i for i, number in enumerate(numbers) if number), last)
        found += [(">=", version), ("<", ".".join(map(str, [*numbers[:at], numbers[at] + 1])))]
    return found
