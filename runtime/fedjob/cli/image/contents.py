"""Which files of a job's folder go into its image.

Every site can read an image, and a push cannot be taken back. So only code and small configuration files go in unasked.
"""

from __future__ import annotations

import json
import os
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from pathspec import GitIgnoreSpec

from ...base.text.formatting import bytes_text
from ...errors import ConfigError
from ...jobfile.job_folder import files_text, is_job_file, is_worth_naming, walk
from .text_files import decoded

MAX_FILES = 10_000
MAY_BE_DATA, IGNORED, SECRET, OUTSIDE = "may be data", "ignored", "may be secret", "links out of the folder"

_CODE = frozenset({".py", ".pyi", ".pyx", ".pxd", ".sh", ".c", ".cc", ".cpp", ".cu", ".h", ".hpp"})
_CONFIGURATION = frozenset({".json", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".gin", ".j2", ".jinja"})
_OF_PACKAGING = re.compile(r"(README|LICEN[CS]E)(\.(md|rst|txt))?|VERSION|MANIFEST\.in|py\.typed")
_DATA_FOLDERS = frozenset({"data", "dataset", "datasets"})
_CONFIGURATION_FOLDERS = frozenset({"conf", "config", "configs"})
_MAX_CONFIGURATION_BYTES = 64 * 1024
_MAX_JSON_FILES = 10  # in one folder; more look like one for each patient
_SECRET_NAME = re.compile(
    r"\.env.*|.*\.env|\.netrc|\.pypirc|\.git-credentials|pip\.(conf|ini)|kaggle\.json|.*\.(p12|pfx|jks)"
)
_SECRET_CONFIGURATION = re.compile(r"secret|credential|password|kubeconfig|\b(token|auth|keys?)\.")
_PASSWORD = re.compile(
    rb"://[^/\s:@]*:[^/\s@${]+@|(?:passw(?:or)?d|(?:api|secret|access)[_-]?(?:key|token))[\"']?[ \t]*[:=][ \t]*[\"']?\w\S{5}",
    re.IGNORECASE,
)
_SECRET_TEXT = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----[\sa-z\\]*[A-Za-z0-9+/]{20}|client-key-data:\s+\w")


@dataclass(frozen=True)
class Contents:
    """files: name -> size in bytes. links: name of a link to a folder -> that folder. left_out: reason -> names."""

    files: Mapping[str, int]
    links: Mapping[str, str]
    left_out: Mapping[str, Sequence[str]]

    @property
    def not_code(self) -> list[str]:
        """The files that a person should check before the push."""
        return [name for name in self.files if PurePosixPath(name).suffix not in _CODE]


def chosen(folder: Path, patterns: Sequence[str], needed: Collection[str], max_bytes: int) -> Contents:
    """Return what goes into the image. Raises ConfigError if that is too much, or a pattern matches nothing.

    patterns: globs of files and folders to include, whatever their type and the ignore files say.
    needed: files that the job's command names, and requirement files that a project's build may read.
    """
    names = list(walk(folder))
    asked = {name for pattern in patterns for name in _matching(folder, pattern, names)}
    is_ignored = _ignore_rules(folder, names)
    json_files = Counter(name.rpartition("/")[0] for name in names if name.endswith(".json"))

    def objection(name: str) -> str:
        path = folder / name
        if path.is_symlink() and not Path(os.path.realpath(path)).is_relative_to(folder):
            return OUTSIDE
        if name not in asked:
            if _is_secret_name(name):
                return SECRET
            crowded = json_files[name.rpartition("/")[0]] > _MAX_JSON_FILES
            if not (path.is_dir() or name in needed or _is_source(path, name, crowded=crowded)):
                return MAY_BE_DATA
            if is_ignored(name):
                return IGNORED
            if name not in needed and _has_password(path):
                return SECRET
        return SECRET if _holds_secret(path) else ""

    files, links, left_out = {}, {}, defaultdict(list)
    for name in names:
        path = folder / name
        if name not in asked and is_job_file(path):  # it will name the digest, so it must not change it
            continue
        if reason := objection(name):
            if name in asked or is_worth_naming(name):
                left_out[reason].append(name)
        elif path.is_dir():
            links[name] = path.resolve().relative_to(folder).as_posix()
        elif path.is_file():
            files[name] = path.stat().st_size
    _check_size(files, max_bytes)
    return Contents(files, links, dict(left_out))


def _matching(folder: Path, pattern: str, names: Sequence[str]) -> list[str]:
    if pattern.startswith("/") or ".." in Path(pattern).parts or not Path(pattern).parts:
        raise ConfigError(f"--include {pattern}: expected a file, folder or pattern below {folder}, e.g. 'conf/*.csv'")
    try:
        hits = {path.relative_to(folder).as_posix() for path in (folder / pattern, *folder.glob(pattern))}
    except ValueError as e:
        raise ConfigError(f"--include {pattern}: {e}") from None
    found = [name for name in names if name in hits or not hits.isdisjoint(map(str, PurePosixPath(name).parents))]
    if not found:
        raise ConfigError(f"--include {pattern}: matches no file in {folder}, hidden folders and tool output aside")
    return found


def _is_source(path: Path, name: str, *, crowded: bool) -> bool:
    """Whether a file is code or configuration. crowded: its folder has many JSON files."""
    if not path.is_file() or (path.is_symlink() and path.resolve().suffix != path.suffix):
        return False
    if path.suffix in _CODE:
        return True
    folders = set(name.lower().split("/")[:-1])
    if folders & _DATA_FOLDERS and not folders & _CONFIGURATION_FOLDERS:
        return False
    if _OF_PACKAGING.fullmatch(path.name):
        return True
    if path.suffix not in _CONFIGURATION or path.name.startswith(".") or path.stat().st_size > _MAX_CONFIGURATION_BYTES:
        return False
    return path.suffix != ".json" or not (crowded or _holds_records(path))


def _holds_records(path: Path) -> bool:
    """Whether a JSON file is a list, JSON Lines or a FHIR resource, rather than one object of settings."""
    try:
        document = json.loads(path.read_bytes())
    except ValueError, RecursionError:
        return True
    return not isinstance(document, dict) or "resourceType" in document


def _is_secret_name(name: str) -> bool:
    path = PurePosixPath(name.lower())
    return path.suffix not in _CODE and bool(_SECRET_CONFIGURATION.search(str(path)))


def _has_password(path: Path) -> bool:
    """Whether a configuration file has a password or an API key, as a value or in a URL."""
    return path.suffix in _CONFIGURATION and path.is_file() and bool(_PASSWORD.search(path.read_bytes()))


def _holds_secret(path: Path) -> bool:
    if not path.is_file():
        return False
    if any(_SECRET_NAME.fullmatch(each.name) for each in (path, path.resolve())):
        return True
    with path.open("rb") as file:
        return bool(_SECRET_TEXT.search(file.read(_MAX_CONFIGURATION_BYTES)))


def _ignore_rules(folder: Path, names: Sequence[str]) -> Callable[[str], bool]:
    """Return whether .containerignore, .dockerignore or a .gitignore in the folder excludes a file."""
    of_git = {
        name.removesuffix(".gitignore"): _rules(folder / name, anchored=False)
        for name in sorted(names, key=len, reverse=True)  # the deepest decides
        if name.rpartition("/")[2] == ".gitignore"
    }
    of_engines = [
        _rules(folder / name, anchored=True) for name in (".containerignore", ".dockerignore") if name in names
    ]

    def is_ignored(name: str) -> bool:
        said = (rules.check_file(name[len(top) :]).include for top, rules in of_git.items() if name.startswith(top))
        by_git = next((verdict for verdict in said if verdict is not None), False)
        return by_git or any(rules.match_file(name) for rules in of_engines)

    return is_ignored


def _rules(path: Path, *, anchored: bool) -> GitIgnoreSpec:
    """Read an ignore file. anchored: patterns begin at the folder, as Docker's do."""
    lines = [line.strip() for line in decoded(path).splitlines() if line.strip() and not line.startswith("#")]
    if anchored:
        lines = [
            f"{'!' * line.startswith('!')}/{line.removeprefix('!').removeprefix('./').strip('/')}" for line in lines
        ]
    try:
        return GitIgnoreSpec.from_lines(lines)
    except ValueError as e:
        raise ConfigError(f"{path}: {e}") from None


def _check_size(files: Mapping[str, int], max_bytes: int) -> None:
    if len(files) > MAX_FILES:
        raise ConfigError(
            f"{len(files):,} files exceed the limit of {MAX_FILES:,}: {files_text(files)}; "
            "list those that the script does not need in .dockerignore, or narrow --include"
        )
    if (size := sum(files.values())) > max_bytes:
        largest = ", ".join(
            f"{name} ({bytes_text(files[name])})" for name in sorted(files, key=lambda n: -files[n])[:3]
        )
        raise ConfigError(
            f"{bytes_text(size)} of files exceed the limit of {bytes_text(max_bytes)}; the largest: {largest}; "
            "keep data and models on the sites' volumes, or raise --max-mib"
        )
