"""What has changed in an assignment since a person decided on it, or since the last approved job.  PURE

Earlier versions come from the site's history. For approvers who may not read that, a decision also has
a copy of its assignment. Either counts only if it has the digest of the decision.
"""

from __future__ import annotations

import base64
import difflib
import json
import zlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Final, Literal

from ...api import SiteJobSpec
from ...api.limits import COMPARED_LINES, REVIEWED_COPY
from ...api.v1alpha1.names import REVIEWED_ANNOTATION
from ...base.text.reveal import split_lines
from ..policy.approval import assignment_digest
from .scope import find_nearest, pin_image
from .settings import list_settings
from .stored import StoredJob, UnreadableError

_MOST_JSON_BYTES: Final = 2**20  # beside a larger spec, the copy could exceed the size of an object in etcd
_CONTEXT_LINES: Final = 2
_PROGRAM: Final = ("image", "command", "files")  # fields of the trainer
QUERY_NAME: Final = "SQL query"  # no file of a job can have this name
_OF_ONE_JOB: Final = ("job.name", "job.uid", "server.address", "server.name", "token")  # differ between any two


@dataclass(frozen=True)
class ChangedSetting:
    """A field with another value. before, after: as JSON, None if the field is not set."""

    path: str
    before: Any
    after: Any


@dataclass(frozen=True)
class DiffLine:
    """A line of a comparison. number: in the earlier file for a removed line, else in the present file."""

    change: Literal["Kept", "Removed", "Added"]
    number: int
    text: str


@dataclass(frozen=True)
class ChangedFile:
    """A file with another text. lines: those that differ, with their neighbors; None if it is too long to compare."""

    name: str
    change: Literal["Added", "Removed", "Changed"]
    lines: tuple[DiffLine, ...] | None


@dataclass(frozen=True)
class Changes:
    """All differences between two assignments. program: which of "image", "command", "files" and "query" differ."""

    settings: tuple[ChangedSetting, ...]
    files: tuple[ChangedFile, ...]
    program: tuple[str, ...]


@dataclass(frozen=True)
class Precedent:
    """Another job that a person has approved. job: NAMESPACE/NAME. changes: since the version that was approved.

    is_of_study: it was approved with a whole study of the same title.
    """

    job: str
    created: datetime
    by: str | None
    changes: Changes
    is_of_study: bool = False


def encode_copy(spec: SiteJobSpec) -> str | None:
    """Return the copy of an assignment to store with a decision, None if it is too large."""
    text = spec.model_dump_json(exclude_defaults=True, exclude={"approval"}).encode()
    encoded = base64.b64encode(zlib.compress(text)).decode()
    return encoded if len(text) <= _MOST_JSON_BYTES and len(encoded) <= REVIEWED_COPY.value else None


def find_changes(job: StoredJob, earlier: Sequence[StoredJob]) -> Changes | None:
    """Return the changes since the decision in spec.approval; None if there are none, or if they are unknown."""
    decided = job.approval
    if decided is None or decided.digest == job.digest:
        return None
    recorded = (each.spec for each in earlier if each.digest == decided.digest)
    before = next(recorded, None) or _read_decided_spec(job)
    return None if before is None else _compare(before, job.spec)


def find_precedent(job: StoredJob, others: Sequence[StoredJob]) -> Precedent | None:
    """Return the newest approved job of the site: of the same name if there is one, else of the same namespace."""
    if job.approval is not None:
        return None

    def rank(other: StoredJob) -> tuple[object, ...]:
        title = (other.raw["spec"].get("study") or {}).get("title")
        return *measure_likeness(job, other.job, title, other.raw["spec"]["workflow"].get("type")), other.created

    of_site = (other for other in others if other.site == job.site and not other.is_remote)
    decided = [other for other in of_site if "approval" in other.raw["spec"] or other.study_approval]
    for other in sorted(decided, key=rank, reverse=True):
        try:
            approval = other.approval
            if approval and approval.decision == "Approved" and (before := _read_decided_spec(other)):
                return _describe_precedent(other, approval.by, before, job.spec)
        except UnreadableError:
            continue
    return None


def measure_likeness(job: StoredJob, name: str, title: str | None, workflow: str | None) -> tuple[bool, ...]:
    """Return a key that sorts earlier jobs by how well they compare with a job. name: NAMESPACE/NAME."""
    is_of_study = job.spec.study is not None and title == job.spec.study.title
    is_of_team = name.partition("/")[0] == job.spec.job.namespace
    return name == job.job, is_of_team, is_of_study, is_of_study and workflow == job.spec.workflow.type


def _describe_precedent(approved: StoredJob, by: str | None, before: SiteJobSpec, after: SiteJobSpec) -> Precedent:
    """Return an approved job with its differences from another, except those that its study's approval allows."""
    has_same_title = before.study and after.study and before.study.title == after.study.title
    is_counted = approved.is_judged and approved.study_approval and approved.spec.approval is None
    is_of_study = bool(has_same_title and is_counted)
    if is_of_study:
        before, after = pin_image(find_nearest(before, after)), pin_image(after)
    changes = _compare(before, after)
    settings = [each for each in changes.settings if each.path not in (*_OF_ONE_JOB, "study.scope.pinnedImage")]
    if is_of_study and before.submitter != after.submitter:
        settings.append(ChangedSetting("submitter", before.submitter, after.submitter))
    return Precedent(approved.job, approved.created, by, replace(changes, settings=tuple(settings)), is_of_study)


def _read_decided_spec(job: StoredJob) -> SiteJobSpec | None:
    """Return the assignment that spec.approval is for, None if the site has no copy of it."""
    assert job.approval is not None
    digest = job.approval.digest
    if digest == job.digest:
        return job.spec
    copy = _decode_copy(job.annotation(REVIEWED_ANNOTATION) or "")
    return copy if copy is not None and assignment_digest(copy) == digest else None


def _compare(before: SiteJobSpec, after: SiteJobSpec) -> Changes:
    program = [part for part in _PROGRAM if getattr(before.trainer, part) != getattr(after.trainer, part)]
    if before.query != after.query:
        program.append("query")
    return Changes(
        settings=tuple(_compare_settings(before, after)),
        files=tuple(_compare_files(_list_texts(before), _list_texts(after))),
        program=tuple(program),
    )


def _list_texts(spec: SiteJobSpec) -> Mapping[str, str]:
    return spec.trainer.files if spec.query is None else {QUERY_NAME: spec.query, **spec.trainer.files}


def _decode_copy(encoded: str) -> SiteJobSpec | None:
    try:
        text = zlib.decompressobj().decompress(base64.b64decode(encoded), _MOST_JSON_BYTES)
        return SiteJobSpec.model_validate(json.loads(text), by_name=False)
    except ValueError, zlib.error, RecursionError:
        return None


def _compare_settings(before: SiteJobSpec, after: SiteJobSpec) -> Iterator[ChangedSetting]:
    old = {setting.path: setting.value for setting in list_settings(before)}
    new = {setting.path: setting.value for setting in list_settings(after)}
    for path in new | old:
        if _canonical(old, path) != _canonical(new, path):
            yield ChangedSetting(path, old.get(path), new.get(path))


def _canonical(values: Mapping[str, Any], path: str) -> str | None:
    """Return a value as the digest sees it: Python would take true for 1."""
    return json.dumps(values[path], sort_keys=True) if path in values else None


def _compare_files(before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[ChangedFile]:
    lines_left = COMPARED_LINES.value
    for name in sorted({*before, *after}):
        if name not in after:
            yield ChangedFile(name, "Removed", ())
            continue
        if before.get(name) == after[name]:
            continue
        change: Literal["Added", "Changed"] = "Changed" if name in before else "Added"
        old = split_lines(before.get(name, ""))
        new = split_lines(after[name])
        if len(old) + len(new) > lines_left:
            yield ChangedFile(name, change, None)
            continue
        lines_left -= len(old) + len(new)
        yield ChangedFile(name, change, tuple(_compare_lines(old, new)))


def _compare_lines(old: Sequence[str], new: Sequence[str]) -> Iterator[DiffLine]:
    for group in difflib.SequenceMatcher(None, old, new).get_grouped_opcodes(_CONTEXT_LINES):
        for operation, old_start, old_end, new_start, new_end in group:
            if operation == "equal":
                yield from (DiffLine("Kept", at + 1, new[at]) for at in range(new_start, new_end))
                continue
            yield from (DiffLine("Removed", at + 1, old[at]) for at in range(old_start, old_end))
            yield from (DiffLine("Added", at + 1, new[at]) for at in range(new_start, new_end))
