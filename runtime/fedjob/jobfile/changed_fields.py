"""Two versions of a job as flat tables of fields, and the fields in which they differ.  PURE

A field is named by its path, such as `spec.workflow.rounds`. A member of a list goes by its name, as in
`spec.sites[hospital-a].args`, so that the order of the list does not matter.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ..api import FederatedJob

_SHOWN_CHARACTERS = 60
_IMPLIED = {"spec.model.masterWeights": True}  # defaults that a job does not store
_CONTENTS = "spec.trainer.files."  # too long to show


@dataclass(frozen=True)
class Versions:
    """The values of a job's fields by path, before and after a change."""

    old: Mapping[str, Any]
    new: Mapping[str, Any]

    @classmethod
    def of(cls, before: FederatedJob, after: FederatedJob) -> Versions:
        """Return the fields of two jobs, without their trackers, which only read a run."""
        return cls(_flatten(before), _flatten(after))

    def changed_fields(self) -> list[str]:
        """Return the fields that differ, in the order of the job file. Each difference is named once."""
        fields = dict.fromkeys([*self.old, *self.new])
        differing = [field for field in fields if self._differs(field)]
        changed = [field for field in differing if not self._is_described_by_member(field, differing)]
        # A member that comes or goes, such as a site, stands for all of its fields.
        within_members = tuple(f"{field}." for field in changed if field.endswith("]"))
        return [field for field in changed if not field.startswith(within_members)]

    def show(self, field: str) -> tuple[str, str]:
        """Return the old and the new value of a field, for people."""
        return _show_field(field, self.old), _show_field(field, self.new)

    def members(self, of: str) -> tuple[list[str], list[str]]:
        """Return the old and the new names of a list's members, in their order."""
        return _member_names(of, self.old), _member_names(of, self.new)

    def _differs(self, field: str) -> bool:
        implied = _IMPLIED.get(field)
        return bool(self.old.get(field, implied) != self.new.get(field, implied))

    def _is_described_by_member(self, field: str, differing: list[str]) -> bool:
        """Return whether a field is a list or map that differs only by getting its first member or losing its last."""
        if field.endswith("]"):
            return False
        is_empty = all(values.get(field) in (None, [], {}) for values in (self.old, self.new))
        return is_empty and any(other.startswith((f"{field}[", f"{field}.")) for other in differing)


def show_value(value: object) -> str:
    """Return a value for people, shortened to fit a line."""
    text = "present" if value == {} else str(value)
    return text if len(text) <= _SHOWN_CHARACTERS else f"{text[: _SHOWN_CHARACTERS - 1]}…"


def _show_field(field: str, values: Mapping[str, Any]) -> str:
    if field not in values:
        return "none"
    if field.startswith(_CONTENTS):
        return f"{len(values[field])} characters"
    return show_value(values[field])


def _member_names(of: str, values: Mapping[str, Any]) -> list[str]:
    members = (field for field in values if field.startswith(f"{of}[") and field.endswith("]"))
    return [field.removeprefix(f"{of}[").removesuffix("]") for field in members]


def _flatten(job: FederatedJob) -> dict[str, Any]:
    document = job.untracked().model_dump(mode="json", by_alias=True, exclude_none=True)
    document["spec"].pop("trackedParameters", None)  # like the trackers, it does not affect the job
    if job.spec.accept:
        document["spec"]["accept"] = ", ".join(map(str, job.spec.accept))
    return dict(_leaves(document, ""))


def _leaves(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield each leaf of a document with its path."""
    if isinstance(value, dict) and value:
        for name, member in value.items():
            yield from _leaves(member, f"{path}.{name}" if path else name)
    elif _is_list_of_named_members(value):
        for member in value:
            at = f"{path}[{member['name']}]"
            yield at, {}  # records that the member exists, even if it has only a name
            yield from _leaves({key: each for key, each in member.items() if key != "name"}, at)
    else:
        yield path, value


def _is_list_of_named_members(value: Any) -> bool:
    if not isinstance(value, list) or not value:
        return False
    return all(isinstance(member, dict) and "name" in member for member in value)
