"""The packages of a job: its requirement files, flattened into what pip gets inside the build."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote, urlsplit

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name

from ...errors import ConfigError
from . import pyproject
from .text_files import decoded, without_credentials

INPUTS = "/build"  # where the build mounts what this module collects
_ARCHIVES = (".whl", ".tar.gz", ".tgz", ".zip")
_OPTION = re.compile(r"(-[a-z]|--[a-z-]+)[\s=]*(.*)")
_NAME = re.compile(r"([A-Za-z0-9][\w.-]*)\s*(\[[^\]]*\])?\s*(?:$|[@;(<>=!~])")
_PLACE = re.compile(r"(?P<place>.*?)(?:\[(?P<extras>[^\]]*)\])?\s*(?P<marker>;.*)?")
_FROZEN_FEDJOB = re.compile(r"^#.*\(fedjob==.*\)\n(#.*\n)*-e .*", re.MULTILINE)  # an editable install in `pip freeze`


@dataclass
class Packages:
    """What pip installs.

    read: the files that it comes from. options, lines, constraints: lines of requirement files.
    archives: local wheels and source archives, by their place below INPUTS.
    projects: folders in the job's folder to install, with extras -> whether `lines` has their dependencies.
    """

    folder: Path
    read: list[Path] = field(default_factory=list)
    options: list[str] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)
    constraints: list[str] = field(default_factory=list)
    archives: dict[str, Path] = field(default_factory=dict)
    projects: dict[str, bool] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)

    @property
    def hashed(self) -> bool:
        """Whether the lines have hashes. pip then demands that they are complete."""
        return any("--hash" in line for line in self.lines)


def collected(folder: Path, files: Sequence[Path], extras: Sequence[str]) -> Packages:
    """Return the packages of `files`; without any, those of the folder's own. Raises ConfigError.

    extras: optional dependencies of a pyproject.toml.
    """
    reader = _Reader(folder)
    found, listed, described = reader.found, folder / "requirements.txt", folder / "pyproject.toml"
    for path in files or [path for path in (listed, described) if path.exists()]:
        if path.suffix != ".toml":
            reader.file(path, constrains=False)
        elif found.hashed and not files:
            found.notes.append("requirements.txt has hashes, so the dependencies of pyproject.toml are not added")
        else:
            reader.project(path.resolve(), extras, install=False, locked=bool(files) or not listed.exists())
            extras = ()
    if extras:
        raise ConfigError(f"--extra {extras[0]}: no pyproject.toml is installed, so there are no extras")
    if not files and not listed.exists() and not described.exists():
        if (folder / "setup.py").is_file():
            found.projects["."] = False
        else:
            others = sorted(
                path.name for pattern in ("req*.txt", "env*.y*ml", "Pipfile") for path in folder.glob(pattern)
            )
            unread = f"; {others[0]} is not read: name a file in pip's format with --requirements" if others else ""
            found.notes.append(f"no requirements.txt or pyproject.toml in {folder}, so no package is added{unread}")
    if reader.fedjob_extras and not found.hashed:
        found.lines.append(f"fedjob[{','.join(sorted(reader.fedjob_extras))}]")  # the installed one satisfies it
    return found


class _Reader:
    def __init__(self, folder: Path) -> None:
        self.found = Packages(folder)
        self.fedjob_extras: set[str] = set()
        self._seen: set[object] = set()
        self._own = folder / "pyproject.toml"
        with _blamed(self._own):
            self._own_name = pyproject.read(self._own).name if self._own.is_file() else ""

    def file(self, path: Path, *, constrains: bool) -> None:
        """Add a requirements file and those that it includes."""
        if self._is_repeated(path.resolve(), constrains):
            return
        text = _FROZEN_FEDJOB.sub(lambda found: "\n" * found[0].count("\n"), decoded(path))
        self.found.read.append(path.resolve())
        for number, line in _logical_lines(text):
            where = f"{path}, line {number}"
            if not (option := _OPTION.fullmatch(line)):
                self._requirement(line, where, self.found.folder, constrains=constrains)
                continue
            name, value = option[1], option[2].strip("\"'")
            if name in ("-e", "--editable"):  # an editable clone would keep its .git, with the credentials
                value = f"./{value}" if _NAME.fullmatch(value) else value  # a folder, not a package of an index
                self._requirement(value, where, self.found.folder, constrains=constrains)
            elif name in ("-r", "--requirement", "-c", "--constraint") and "://" not in value:
                self.file(path.parent / value.replace("\\", "/"), constrains=name in ("-c", "--constraint"))
            elif name in ("-f", "--find-links") and not value.startswith("http"):
                links = path.parent / _local(value)
                if not links.is_dir():
                    raise ConfigError(f"{where}: {name} {value}: no such folder")
                for archive in sorted(each for each in links.iterdir() if each.name.endswith(_ARCHIVES)):
                    self._archive(archive)
                self.found.options.append(f"--find-links {INPUTS}/archives")
            elif name in ("-r", "--requirement", "--require-hashes"):
                self.found.lines.append(line)
            else:
                self.found.options.append(line)

    def project(self, path: Path, extras: Collection[str], *, install: bool, locked: bool = False) -> None:
        """Add a project's dependencies.

        install: also add the project, even if it does not look like a package. locked: obey its lock file.
        """
        if self._is_repeated(path, frozenset(extras), install):
            return
        has_only_setup_script = install and not path.exists()
        project = pyproject.Project(path, {}) if has_only_setup_script else pyproject.read(path)
        with _blamed(path):
            is_in_job_folder = path.parent.is_relative_to(self.found.folder)
            if is_in_job_folder and (install or project.is_package):
                self._add_installed_project(project, extras)
            if path.exists():
                self.found.read.append(path)
            if not project.is_static:  # pip learns the dependencies when it builds the project
                return
            indexes = list(project.indexes())
            dependencies = list(project.requirements(extras))
            if locked:
                self._add_pins(project)
        self._add_indexes(indexes, path)
        self._add_dependencies(dependencies, path, install=install)

    def _add_installed_project(self, project: pyproject.Project, extras: Collection[str]) -> None:
        """Have pip install a project of the job's folder. pip needs the extras only if it finds the dependencies."""
        place = project.path.parent.relative_to(self.found.folder).as_posix()
        if extras and not project.is_static:
            place += f"[{','.join(extras)}]"
        self.found.projects[place] = project.is_static

    def _add_pins(self, project: pyproject.Project) -> None:
        """Add the versions in a project's lock file as constraints, except that of fedjob, which the image has."""
        if project.lock:
            self.found.read.append(project.lock)
            self.found.constraints += [pin for pin in project.pins() if _name(pin) != "fedjob"]

    def _add_indexes(self, options: Sequence[str], path: Path) -> None:
        """Add pip's options for the package indexes that the project file at `path` names."""
        self.found.options += [option for option in options if option not in self.found.options]
        if any(option.startswith("--extra") for option in options):
            self.found.notes.append(f"pip takes each package from any index of {path.name}, not only from its source")

    def _add_dependencies(self, lines: Sequence[str], path: Path, *, install: bool) -> None:
        """Add the dependencies of the project file at `path`, unless a list with hashes, which is complete, has them."""
        if self.found.hashed or _has_hashes(self.found.read):
            return
        for line in lines:
            if line.startswith(".["):  # an extra that includes others
                self.project(path, line.strip(".[]").split(","), install=install)
            else:
                self._requirement(line, str(path), path.parent, constrains=False)

    def _requirement(self, line: str, where: str, base: Path, *, constrains: bool) -> None:
        """Add one requirement. base: the folder at which relative paths begin."""
        parsed = _parse_line(line)
        package = _name(parsed.text)
        if package == "fedjob":
            self.fedjob_extras.update(parsed.extras)
        elif self._own_name and package == self._own_name:  # `pip freeze` names an old commit, or a stranger's
            if not constrains:
                self.project(self._own, parsed.extras, install=True)
        elif parsed.is_local:
            self._path(parsed.location, parsed.extras, parsed.options, where, base)
        else:
            _check_syntax(parsed, where)
            lines = self.found.constraints if constrains else self.found.lines
            lines.append(line)

    def _path(self, target: str, extras: Sequence[str], options: str, where: str, base: Path) -> None:
        parts = _PLACE.fullmatch(target)
        assert parts is not None
        path = (base / _local(parts["place"])).resolve()
        extras = [*extras, *filter(None, map(str.strip, (parts["extras"] or "").split(",")))]
        described = path / "pyproject.toml"
        if path.is_file() and path.name.endswith(_ARCHIVES):
            suffix = f"[{','.join(extras)}]" if extras else ""
            self.found.lines.append(f"{self._archive(path)}{suffix} {parts['marker'] or ''}{options}".strip())
        elif not described.is_file() and not (path / "setup.py").is_file():
            raise ConfigError(
                f"{where}: {target} is no requirement, archive or Python project on this machine; expected NAME==VERSION, "
                "as `pip list --format=freeze` writes it"
            )
        elif described.is_file() and pyproject.read(described).name == "fedjob":
            self.fedjob_extras.update(extras)
        elif not path.is_relative_to(self.found.folder):
            raise ConfigError(
                f"{where}: {target} is outside the job's folder; move it inside, or list the file that "
                f"`pip wheel --no-deps {shlex.quote(str(path))}` writes"
            )
        else:
            self.project(described, extras, install=True)

    def _archive(self, path: Path) -> str:
        self.found.archives[f"archives/{path.name}"] = path
        return f"{INPUTS}/archives/{path.name}"

    def _is_repeated(self, *key: object) -> bool:
        repeated = key in self._seen
        self._seen.add(key)
        return repeated


@dataclass(frozen=True)
class _Line:
    """The parts of a line that has a requirement.

    text: the requirement. options: what follows it, such as --hash. is_named: whether it begins with a package's name.
    location: its URL or path; "" for a package of an index. extras: those that follow the package's name.
    """

    text: str
    options: str
    is_named: bool
    location: str
    extras: Sequence[str]

    @property
    def is_local(self) -> bool:
        """Whether the location is a file or a folder of this machine."""
        if not self.location:
            return False
        return self.location.startswith("file:") or "://" not in self.location


def _parse_line(line: str) -> _Line:
    """Divide a line of the form `NAME[EXTRAS]==VERSION`, `NAME[EXTRAS] @ LOCATION` or `LOCATION` into its parts."""
    text = re.split(r"\s--", line)[0].strip()
    options = line[len(text) :]
    named = _NAME.match(text)
    is_bare_archive = text.endswith(_ARCHIVES) and "@" not in text  # its file name would pass for a package's name
    if named is None or is_bare_archive:
        return _Line(text, options, is_named=False, location=text, extras=())
    location = text.partition("@")[2].strip() if named[0].endswith("@") else ""
    listed = (named[2] or "").strip("[]").split(",")
    extras = [extra.strip() for extra in listed if extra.strip()]
    return _Line(text, options, is_named=True, location=location, extras=extras)


def _check_syntax(line: _Line, where: str) -> None:
    """Raise ConfigError for an invalid requirement. A bare URL, or a line with a ${VARIABLE}, is left to pip."""
    if not line.is_named or "${" in line.text:
        return
    try:
        Requirement(line.text)
    except InvalidRequirement as e:
        raise ConfigError(without_credentials(f"{where}: {line.text}: {str(e).splitlines()[0]}")) from None


@contextmanager
def _blamed(path: Path) -> Iterator[None]:
    try:
        yield
    except ConfigError:
        raise
    except (KeyError, TypeError, ValueError, AttributeError) as e:
        raise ConfigError(without_credentials(f"{path}: invalid dependencies: {' '.join(str(e).split())}")) from None


def _has_hashes(paths: Sequence[Path]) -> bool:
    """Whether a file has hashes, maybe after the line that is being read: exports begin with `-e .`."""
    return any("--hash" in decoded(path) for path in paths)


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield the lines without comments, continued ones joined, with the number of their first line."""
    start, joined = 1, ""
    for number, line in enumerate([*text.split("\n"), ""], 1):
        line = re.sub(r"(^|\s)#.*", "", line).rstrip()
        joined += line.removesuffix("\\")
        if not line.endswith("\\"):
            if joined.strip():
                yield start, joined.strip()
            start, joined = number + 1, ""


def _local(place: str) -> str:
    return unquote(urlsplit(place).path) if place.startswith("file:") else place.replace("\\", "/")


def _name(text: str) -> str:
    """Return the package that a requirement names, or that its URL or file name suggests."""
    if (named := _NAME.match(text)) and ("@" in text or not text.endswith(_ARCHIVES)):
        return canonicalize_name(named[1])
    if egg := re.search(r"[#&]egg=([\w.-]+)", text):
        return canonicalize_name(egg[1])
    if "://" not in text and not text.endswith(_ARCHIVES):
        return ""  # a folder: its project has the name
    return canonicalize_name(re.split(r"-\d|\.git\b|[@#]", text.rstrip("/").rpartition("/")[2])[0])
