"""Preparation of a job file for a cluster: the job as written by the user, plus the code of its folder."""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from ...api import FederatedJob
from ...api.v1alpha1.database import names_file
from ...api.v1alpha1.job import MAX_FILES_BYTES
from ...errors import ConfigError
from ...jobfile import JobFileError, default_image, defaults, delta, synthetic_data, validate
from ...jobfile.code_check import Finding, check_files
from ...jobfile.job_folder import REQUIREMENT_FILES, files_text, is_job_file, is_worth_naming, walk
from ...jobfile.load import dumped, read_query, text_of
from ..errors import JobRejected

_MAX_FILES = 64
_ANNOTATION_BYTES = 262_144  # the API server's limit for all annotations of an object
_CODE = frozenset({".py", ".R", ".sh", ".json", ".yaml", ".yml", ".toml", ".ini", ".cfg"})  # no data, such as CSV


@dataclass(frozen=True)
class Source:
    """A job file and the code that it carries. code: file name -> text."""

    path: Path
    job: FederatedJob
    code: Mapping[str, str]
    series: str = ""  # the name in the job file, if this is one job of a series

    @property
    def model_path(self) -> Path | None:
        """The file or folder of spec.model.initial.path, if that is set."""
        initial = self.job.spec.model.initial
        return self.path.resolve().parent / initial.path if initial and initial.path else None

    @property
    def base_path(self) -> Path | None:
        """The folder of spec.model.base.path, if that is set."""
        base = self.job.spec.model.base
        return self.path.resolve().parent / base.path if base and base.path else None

    @property
    def has_uploads(self) -> bool:
        """Whether a model must be uploaded to the job's volume."""
        return self.model_path is not None or self.job.spec.model.base is not None


def with_code(job: FederatedJob, path: Path, patterns: Sequence[str], include: Sequence[str]) -> Source:
    """Return a job with the code beside its file.

    patterns: globs of files to include; without one, see `_code`. include: globs of files to add to the others.

    Raises JobFileError for an invalid file, JobRejected for a job that a cluster cannot run as it is.
    """
    try:
        synthetic_data.check_for_cluster(job.spec)
    except ConfigError as e:
        raise JobRejected(f"{path}: {e}") from None
    source = Source(path, job, _code(job, path, patterns, include))
    validate(_document(source), str(path))  # again, as the added files have rules of their own
    return source


def addressed(source: Source, asked: str | None, default: str) -> dict[str, Any]:
    """Return the object to submit. asked: namespace of the command line. default: namespace of the context.

    Raises JobRejected if the file and the command line name different namespaces.
    """
    metadata = source.job.metadata
    said = metadata.namespace if "namespace" in metadata.model_fields_set else None
    if asked is not None and said not in (None, asked):
        raise JobRejected(f"{source.path}: metadata.namespace: {said} conflicts with -n {asked}; remove one of them")
    document = _document(source)
    document["metadata"]["namespace"] = said or asked or default
    return document


def one_file(source: Source, image: str | None) -> str:
    """Return the job and its code as one YAML document, for `kubectl apply` and `fedjob run`.

    image: replaces the job's image. Raises JobFileError if it is invalid.
    """
    document = _document(source, image)
    if image is not None:
        validate(document, str(source.path))
    return dumped(document)


def as_sent(source: Source, image: str | None = None) -> FederatedJob:
    """Return the job with its code in spec.trainer.files. image: replaces the job's. Raises JobFileError."""
    return validate(_document(source, image), str(source.path))


def find_faults(source: Source, image: str | None = None) -> list[Finding]:
    """Return what would keep the job's code from starting at a site. image: replaces the job's."""
    spec = as_sent(source, image).spec
    beside = set(walk(source.path.resolve().parent)) if source.code else set()
    return check_files(spec, beside - spec.trainer.files.keys())


def check_code(sources: Sequence[Source], image: str | None = None) -> list[str]:
    """Return the warnings for the code of a series. Raises JobRejected if some of it cannot start."""
    findings = dict.fromkeys(finding for source in sources for finding in find_faults(source, image))
    if errors := [finding.message for finding in findings if finding.is_fatal]:
        raise JobRejected("\n".join(errors))
    return [f"warning: {finding.message}" for finding in findings]


def list_requirement_files(folder: Path) -> list[str]:
    """Return the files of a folder from which `fedjob image build` would install packages."""
    return [name for name in REQUIREMENT_FILES if _lists_packages(folder / name)]


def needs_server_side(document: str) -> bool:
    """Whether a client-side `kubectl apply` would fail: it stores the object as JSON in an annotation."""
    text = json.dumps(yaml.safe_load(document), ensure_ascii=False, separators=(",", ":"))
    escaped = sum(map(text.count, "<>&"))  # Go escapes these as six bytes
    return len(text.encode()) + 5 * escaped > _ANNOTATION_BYTES


def left_behind(source: Source) -> str:
    """Return the local script that `run` would start but that is not sent, as the job names an image; "" if none."""
    trainer, folder = source.job.spec.trainer, source.path.resolve().parent
    if trainer.image is None or trainer.files or source.code:
        return ""
    return next((word for word in trainer.command if _is_code(folder, word)), "")


def stored(job: Mapping[str, Any]) -> FederatedJob:
    """Parse a job of a cluster, without its status and submitter. Raises JobFileError."""
    name = job["metadata"]["name"]
    document = {**{key: job[key] for key in ("apiVersion", "kind", "spec")}, "metadata": {"name": name}}
    document = delta.keep_reported(document, job.get("status"))
    return validate(document, name, defaults_version=defaults.version_of(job.get("status"))).anonymous()


def omissions(source: Source, image: str | None = None) -> Iterator[str]:
    """Yield a line for what the job's pods will lack: real data, or files of the folder. image: replaces the job's."""
    path = source.path
    if synthetic_data.is_requested(source.job.spec):
        yield synthetic_data.NOTE
    if script := left_behind(source):
        yield (
            f"{path}: names an image, so {script} is not sent and the image's copy runs; after a change, build the "
            "image again, or send the code with --files '*.py'"
        )
    if not source.code:  # the folder of a self-contained job file may be any folder
        return
    folder = path.resolve().parent
    if unsent := [name for name in walk(folder) if _is_omitted(source, folder, name)]:
        yield f"{path}: not sent: {files_text(unsent)}; add what the script needs, but no data, with --include PATTERN"
    lists = list_requirement_files(folder)
    uses_default_image = not (image or source.job.spec.trainer.image)
    if lists and uses_default_image:
        yield (
            f"{path}: the packages of {' and '.join(lists)} are not installed, and the default image has only fedjob, "
            f"PyTorch, NumPy and pandas; build an image: {_image_build(path)}"
        )


def _is_omitted(source: Source, folder: Path, name: str) -> bool:
    """Return whether a file of the job's folder does not reach the cluster, although the script may need it."""
    if name in source.code or name in source.job.spec.trainer.files:
        return False
    if not is_worth_naming(name) or name in REQUIREMENT_FILES:  # the latter have a message of their own
        return False
    if names_file(name) and _is_query(source, folder, name):  # the job has its text
        return False
    uploaded = filter(None, (source.model_path, source.base_path))
    if any((folder / name).is_relative_to(os.path.normpath(path)) for path in uploaded):
        return False
    is_another_job = "/" not in name and is_job_file(folder / name)
    return not is_another_job


def _is_query(source: Source, folder: Path, name: str) -> bool:
    """Return whether a file is the query of this job, or of another step in the job file."""
    queries = [site.query for site in source.job.spec.sites]
    try:
        if name in text_of(source.path):
            return True
        return read_query(folder / name) in queries  # --set can name a file that the job file does not
    except JobFileError:
        return False


def _lists_packages(path: Path) -> bool:
    """Whether a file may list packages that the default image lacks. Many a pyproject.toml only configures tools."""
    try:
        text = path.read_text(encoding="utf-8-sig", errors="replace") if path.is_file() else ""
    except OSError:
        return True
    if path.suffix == ".toml":
        return "dependencies" in text
    lines = (line.partition("#")[0].strip().lower() for line in text.splitlines())
    # A pin or an upper bound stays in the name, as the image may have another version.
    names = {re.sub(r" ?>= ?[0-9.]+$", "", line) for line in lines if line}
    return not names <= default_image.PACKAGES


def _image_build(path: Path) -> str:
    return f"fedjob image build {shlex.quote(str(path))} REGISTRY/REPOSITORY"


def _without(given: Mapping[str, Any], key: str) -> dict[str, Any]:
    return {name: value for name, value in given.items() if name != key}


def _document(source: Source, image: str | None = None) -> dict[str, Any]:
    # The API server rejects null, which means the same as an absent field.
    document: dict[str, Any] = source.job.model_dump(mode="json", by_alias=True, exclude_unset=True, exclude_none=True)
    if source.code:
        trainer = document["spec"]["trainer"]
        trainer["files"] = {**(trainer.get("files") or {}), **source.code}
    if image is not None:
        document["spec"]["trainer"] = {"image": image, **_without(document["spec"]["trainer"], "image")}
    return document


def _code(job: FederatedJob, path: Path, patterns: Sequence[str], include: Sequence[str]) -> dict[str, str]:
    """Return the files that match the patterns; without patterns, the code in the job file's folder.

    Only code is included by default: other files may be data, which must not leave the site.
    """
    trainer, folder = job.spec.trainer, path.resolve().parent
    if patterns:
        found = {name for pattern in patterns for name in _matching(folder, pattern, "--files")}
    elif trainer.files or (trainer.image is not None and not include):
        found = set()
    else:
        words = (*trainer.command, *(word for site in job.spec.sites for word in site.args))
        found = {name for name in walk(folder) if name.endswith(".py")}
        found |= {os.path.normpath(word) for word in words if _is_code(folder, word)}
        script = next((word for word in trainer.command if word.endswith(".py")), None)
        if script is not None and os.path.normpath(script) not in found:
            raise JobRejected(
                f"{path}: spec.trainer.command: {script} is not in {folder}; add it, or name an image that contains it"
            )
    found |= {name for pattern in include for name in _matching(folder, pattern, "--include")}
    return _texts(path, folder, sorted(found))


def _matching(folder: Path, pattern: str, option: str) -> list[str]:
    if pattern.startswith("/") or ".." in Path(pattern).parts:
        raise JobRejected(f"{option} {pattern}: expected a path relative to the job file's folder, e.g. lib/*.py")
    found = [file.relative_to(folder).as_posix() for file in folder.glob(pattern) if file.is_file()]
    if not found:
        raise JobRejected(f"{option} {pattern}: matches no file in {folder}")
    return found


def _is_code(folder: Path, word: str) -> bool:
    """Whether a word of the command is a script or configuration file in the folder, e.g. run.sh or config.json."""
    path = Path(word)
    inside = not path.is_absolute() and ".." not in path.parts
    return inside and path.suffix in _CODE and (folder / path).is_file()


def _texts(path: Path, folder: Path, names: Sequence[str]) -> dict[str, str]:
    size = sum((folder / name).stat().st_size for name in names)
    if len(names) > _MAX_FILES or size > MAX_FILES_BYTES:
        how = f"{len(names)} files, {size} bytes; limit: {_MAX_FILES} files, {MAX_FILES_BYTES} bytes"
        remedy = f"select files with --files, or build an image: {_image_build(path)}"
        raise JobRejected(f"{path}: too much code in {folder} ({how}); {remedy}")
    texts = {}
    for name in names:
        try:
            texts[name] = (folder / name).read_bytes().decode()  # read_text would convert CRLF to LF
        except UnicodeDecodeError:
            remedy = f"put it into an image: {_image_build(path)} --include {shlex.quote(name)}"
            raise JobRejected(f"{folder / name}: cannot be included: it is not UTF-8 text; {remedy}") from None
        except OSError as e:
            raise JobRejected(f"{folder / name}: cannot be included: {e}") from None
    return texts


def code_text(document: Mapping[str, Any]) -> str:
    """Return where the job's code comes from, in one line."""
    trainer = document["spec"]["trainer"]
    files = trainer.get("files") or {}
    if not files:
        return f"from image {trainer['image']}"
    size = sum(len(text.encode()) for text in files.values())
    names = sorted(files)
    more = f" and {len(names) - 6} more" if len(names) > 6 else ""
    return f"{', '.join(names[:6])}{more} ({size / 1024:.1f} KiB)"


def check_tokens(source: Source, document: Mapping[str, Any]) -> None:
    """Raise JobRejected if the object to submit is not the one that its tokens were made for."""
    if any(site.token for site in source.job.spec.sites):
        from ...trust.policy.signing import misfits  # loads PyJWT

        if wrong := next(misfits(validate(document)), None):
            raise JobRejected(f"{source.path}: {wrong}")
