"""A defect that a check has found, whether the job accepts it, and the failure if it does not.  PURE"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from ..base.text.sanitize import one_line
from ..errors import JobFailed
from .globs import fits_name
from .v1alpha1.defects import KINDS, Acceptance

MOST_NAMES: Final = 8
"""A failure proposes an entry of `spec.accept` for each of so many names or sites, and one entry for all if there are more."""

_CAUSE_BYTES = 600  # leaves room for the remedy and the entries in a job's status
_NAME_CHARACTERS = 128
_GLOB_CHARACTER = re.compile(r"[*?\[]")
_PLAIN_SCALAR = re.compile(r"(?!(y|n|yes|no|on|off|true|false|null)$)[a-z][\w.-]*", re.IGNORECASE | re.ASCII)


@dataclass(frozen=True)
class Defect:
    """Proof that a result would be wrong, or that a protection is off.

    reason: one of those that `spec.accept` can list. message: the specific cause, without the remedy.
    site: the site whose data or settings cause it; "" if none does. names: the columns or tensors concerned.
    """

    reason: str
    message: str
    site: str = ""
    names: tuple[str, ...] = ()


def find_unaccepted(accept: Sequence[Acceptance] | None, defect: Defect) -> Defect | None:
    """Return a defect with only the names that the job does not accept; None if it accepts all of it."""
    entries = [entry for entry in accept or () if entry.reason == defect.reason and entry.applies_at(defect.site)]
    if any(entry.column is None and entry.tensor is None for entry in entries):
        return None
    if not defect.names:
        return defect
    names = tuple(name for name in defect.names if not any(_covers(entry, name) for entry in entries))
    return replace(defect, names=names) if names else None


def is_accepted(accept: Sequence[Acceptance] | None, defect: Defect) -> bool:
    """Return whether a job with this `spec.accept` continues despite a defect."""
    return find_unaccepted(accept, defect) is None


def includes(wide: Acceptance, narrow: Acceptance) -> bool:
    """Return whether an entry evidently accepts all that another one does."""
    is_one_tensor = narrow.tensor is not None and set(narrow.tensor).isdisjoint("*?[")
    matches_tensor = is_one_tensor and _covers(wide, str(narrow.tensor))
    has_tensors = wide.tensor in (None, narrow.tensor) or matches_tensor
    has_columns = wide.column in (None, narrow.column)
    return wide.reason == narrow.reason and wide.site in (None, narrow.site) and has_columns and has_tensors


def _covers(entry: Acceptance, name: str) -> bool:
    return name == entry.column or (entry.tensor is not None and fits_name(entry.tensor, name))


def explain(defects: Sequence[Defect], accept: Sequence[Acceptance] | None) -> JobFailed:
    """Return the failure for defects that a job does not accept: the first cause, its remedy, and how to accept all."""
    first = defects[0]
    kind = KINDS[first.reason]
    cause = one_line(first.message, _CAUSE_BYTES).rstrip(".")
    further = f" (and {len(defects) - 1} more)" if len(defects) > 1 else ""

    if sum(len(defect.names) for defect in defects) > MOST_NAMES:
        defects = [replace(defect, names=()) for defect in defects]
    if len({defect.site for defect in defects}) > MOST_NAMES:
        defects = [replace(defect, site="") for defect in defects]
    entries = dict.fromkeys(_write_entry(entry) for defect in defects for entry in _propose_entries(defect))
    listed = ", ".join(entries)
    edit = f"add to spec.accept: {listed}" if accept else f"add to spec: accept: [{listed}]"
    consent = " and the sites' policies allow it (limits.exchange.accept)" if kind.weakens_protection else ""
    return JobFailed(first.reason, f"{cause}{further}. {kind.remedy} If this is intended{consent}, {edit}")


class DefectsFound(JobFailed):
    """Raised by code that does not know `spec.accept`. The server words the failure for the job."""

    def __init__(self, defects: Sequence[Defect]) -> None:
        failure = explain(defects, None)
        super().__init__(failure.reason, failure.message)
        self.defects = defects


def _propose_entries(defect: Defect) -> list[dict[str, str]]:
    """Return the narrowest entries of `spec.accept` that cover a defect."""
    entry = {"reason": defect.reason}
    if defect.site:
        entry["site"] = defect.site
    subject = KINDS[defect.reason].subject
    if subject is None or not defect.names or not all(map(_can_be_listed, defect.names)):
        return [entry]
    if subject == "column":
        return [entry | {subject: name} for name in defect.names]
    return [entry | {subject: _GLOB_CHARACTER.sub(r"[\g<0>]", name)} for name in defect.names]


def _can_be_listed(name: str) -> bool:
    return name.isprintable() and 0 < len(name) <= _NAME_CHARACTERS


def _write_entry(entry: dict[str, str]) -> str:
    """Return an entry as YAML on one line."""
    fields = (f"{field}: {_write_scalar(value)}" for field, value in entry.items())
    return f"{{{', '.join(fields)}}}"


def _write_scalar(text: str) -> str:
    return text if _PLAIN_SCALAR.fullmatch(text) else json.dumps(text, ensure_ascii=False)
