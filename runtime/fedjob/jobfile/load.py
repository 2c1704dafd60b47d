"""Loading a FederatedJob from a file, and writing it as YAML."""

import logging
import os
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml
from pydantic import ValidationError

from fedjob.api.v1alpha1.database import names_file
from fedjob.api.v1alpha1.job import FederatedJob
from fedjob.jobfile import added_rounds, defaults, delta, empty_fields, errors
from fedjob.jobfile.errors import JobFileError, Problem, Spot
from fedjob.jobfile.overrides import Override, overridden
from fedjob.jobfile.parse import AMBIGUOUS, FLOAT, MAX_FILE_BYTES, READERS
from fedjob.jobfile.schema import FieldPath
from fedjob.jobfile.site_count import with_sites

log = logging.getLogger("fedjob")


def load(path: str | os.PathLike[str], overrides: Sequence[Override] = (), sites: int | None = None) -> FederatedJob:
    """Return the job in a YAML, JSON or TOML file, by its suffix. overrides, sites: as for `validate`.

    Raises JobFileError for every problem with the file, with one line for each.
    """
    return loads(text_of(path), os.fspath(path), overrides, sites)


def text_of(path: str | os.PathLike[str]) -> str:
    """Return the text of a file of bounded size, without a byte order mark. Raises JobFileError."""
    source = os.fspath(path)
    if "\0" in source:
        raise JobFileError(source, [Problem("no such file: the name contains a NUL character")])
    return _decoded(_read(source), source)


def load_stored(path: str | os.PathLike[str]) -> FederatedJob:
    """Return the job in a run directory's job file, which spells out every changed default. Raises JobFileError."""
    return loads(text_of(path), os.fspath(path), defaults_version=defaults.UNRECORDED)


def loads(
    text: str,
    source: str = "job.yaml",
    overrides: Sequence[Override] = (),
    sites: int | None = None,
    *,
    warn: bool = True,
    defaults_version: str | None = defaults.CURRENT,
) -> FederatedJob:
    """Return the job in `text`. source: file name for messages; its suffix sets the format. Raises JobFileError."""
    reader = READERS.get(Path(source).suffix.lower())
    if reader is None:
        raise JobFileError(source, [Problem(f"unknown file format, expected a name ending in {_suffixes()}")])
    if not _encodable(text):
        raise JobFileError(source, [Problem("contains a lone surrogate, which UTF-8 cannot encode")])
    document, spots = reader(text, source)
    if document in (None, {}):
        raise JobFileError(source, [Problem("empty, expected a FederatedJob")])
    return validate(
        document, source, spots, overrides, sites, warn=warn, defaults_version=defaults_version, reads_queries=True
    )


def validate(
    document: object,
    source: str = "job",
    spots: Mapping[FieldPath, Spot] | None = None,
    overrides: Sequence[Override] = (),
    sites: int | None = None,
    *,
    warn: bool = False,
    defaults_version: str | None = defaults.CURRENT,
    reads_queries: bool = False,
) -> FederatedJob:
    """Return the job in a document of plain mappings, lists and scalars, with camelCase names. Raises JobFileError.

    spots: positions of the values in `source`, for messages. overrides: fields to change. sites: number of sites to
    put in the place of the listed ones. warn: log the fields that have no value, for a document that a user has written.
    defaults_version: the release whose defaults the job has. If that is not known yet, None gives it the current ones, and
    leaves `check_defaults` to the caller. reads_queries: a site's query may name a file beside `source`.
    """
    document, spots = overridden(document, spots or {}, overrides)
    if not isinstance(document, dict):
        message = f"got {errors.shown(document)}, expected a mapping with the fields apiVersion, kind, metadata, spec"
        raise JobFileError(source, [Problem(message)])
    if reads_queries:
        document = _with_query_texts(document, source)
    if sites is not None:
        document, spots = with_sites(document, spots, sites)
    try:
        job = FederatedJob.model_validate(document, by_alias=True, by_name=False)
    except ValidationError as error:
        raise errors.from_validation(error, source, spots) from None
    job = defaults.fill(job, defaults_version or defaults.CURRENT)
    if defaults_version is not None:
        check_defaults(job, defaults_version, source, spots)
    if blank := list(empty_fields.errors(document, spots)):
        raise JobFileError(source, blank)
    if problem := added_rounds.problem(job.spec, spots):
        raise JobFileError(source, [problem])
    if warn:
        for problem in list(empty_fields.warnings(document, spots))[: errors.MAX_PROBLEMS]:
            log.warning("warning: %s", errors.problem_line(source, problem))
    return job


def read_query(file: Path) -> str:
    """Return the query in a file, the same whichever system has checked it out. Raises JobFileError."""
    text = text_of(os.path.relpath(file)).replace("\r\n", "\n")
    return text if text.endswith("\n") else f"{text}\n"


def _with_query_texts(document: dict[str, Any], source: str) -> dict[str, Any]:
    """Return the document with the text of each query that names a file. Raises JobFileError."""

    def complete(site: Any) -> object:
        match site:
            case {"query": str(query)} if names_file(query):
                return {**site, "query": read_query(Path(source).resolve().parent / query)}
            case _:
                return site

    match document:
        case {"spec": {"sites": list(listed)} as spec}:
            return {**document, "spec": {**spec, "sites": list(map(complete, listed))}}
        case _:
            return document


def check_defaults(job: FederatedJob, version: str, source: str, spots: Mapping[FieldPath, Spot]) -> None:
    """Raise JobFileError if a job breaks a rule that came with the defaults of a release."""
    problems = [errors.describe_rule(("spec",), rule, spots) for rule in defaults.broken_rules(job.spec, version)]
    # A job that has started with an earlier release keeps its δ, and its model card states the weakness.
    if defaults.is_since(version, "0.6") and (problem := delta.find_problem(job.spec, spots)):
        problems.append(problem)
    if problems:
        raise JobFileError(source, problems)


def to_yaml(job: FederatedJob) -> str:
    """Return the job as YAML with camelCase names and explicit defaults. `loads` returns the same job."""
    return dumped(job.model_dump(mode="json", by_alias=True, exclude_none=True))


def dumped(document: Mapping[str, object], *, allow_unicode: bool = True) -> str:
    """Return a document as YAML that fedjob and kubectl read back without changing any text."""
    return yaml.dump(document, Dumper=_Dumper, sort_keys=False, allow_unicode=allow_unicode, width=120)


def _read(source: str) -> bytes:
    try:
        status = Path(source).stat()
        if not stat.S_ISREG(status.st_mode):  # opening a pipe or device could block forever
            inside = Path(source, "job.yaml")
            meant = f"; did you mean {inside}?" if inside.is_file() else ""
            raise JobFileError(source, [Problem(f"not a regular file{meant}")])
        with Path(source).open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        meant = _namesake(Path(source)) if isinstance(error, FileNotFoundError) else ""
        raise JobFileError(source, [Problem(f"cannot read file: {error.strerror}{meant}")]) from None
    if len(data) > MAX_FILE_BYTES:
        raise JobFileError(source, [Problem(f"larger than {MAX_FILE_BYTES} bytes")])
    return data


def _namesake(missing: Path) -> str:
    """Return a hint at the file that was probably meant: the same name in another format."""
    others = [path for suffix in READERS if missing.name and (path := missing.with_suffix(suffix)).is_file()]
    return f"; did you mean {others[0]}?" if others else ""


def _decoded(data: bytes, source: str) -> str:
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        message = f"got the byte 0x{data[error.start]:02x}, expected UTF-8 text; save the file as UTF-8"
        raise JobFileError(source, [Problem(message, (), line)]) from None


def _encodable(text: str) -> bool:
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def _suffixes() -> str:
    *others, last = READERS
    return f"{', '.join(others)} or {last}"


class _Dumper(getattr(yaml, "CSafeDumper", yaml.SafeDumper)):  # type: ignore[misc]
    """Quotes strings that `document` would read as numbers, and writes scripts as block text."""

    def ignore_aliases(self, data: object) -> bool:  # noqa: ARG002
        return True


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
    style = None
    if not text.replace("\n", "").replace("\t", "").isprintable():
        style = '"'  # otherwise PyYAML folds a next-line character (U+0085) into a space
    elif "\n" in text:
        style = "|"
    elif _is_ambiguous(text):
        style = "'"
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


def _is_ambiguous(text: str) -> bool:
    """Return whether kubectl reads a boolean or a number where PyYAML sees text: y, n, 0o17, 1_0e3."""
    digits = text.replace("_", "").lower()
    return text in ("y", "Y", "n", "N") or bool(AMBIGUOUS.fullmatch(digits) or FLOAT.fullmatch(digits))


_Dumper.add_representer(str, _represent_text)
_Dumper.add_implicit_resolver("tag:yaml.org,2002:float", FLOAT, list("-+.0123456789"))
