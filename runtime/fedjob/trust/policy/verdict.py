"""What a policy answers, and the objections behind a refusal.  PURE"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Literal, NamedTuple


class Verdict(NamedTuple):
    """The condition Accepted of a SiteJob. The hub reads all of it."""

    status: Literal["True", "False", "Unknown"]
    reason: str
    message: str


class Objection(NamedTuple):
    """One reason against an assignment.

    message: what the hub may be told. detail: what stays at the site. field: the policy's setting that objects, if
    `fedjob policy check` reports on that setting.
    """

    message: str
    detail: str = ""
    field: str = ""


def by_limit(field: str, what: str) -> Objection:
    """Return the objection of one of the policy's limits. what: how the assignment violates it."""
    return Objection(f"{what} ({field})", field=field)


def unlisted(
    what: str, value: str | None, field: str, listed: Collection[str] | None, *, public: bool = False
) -> Iterator[Objection]:
    """Yield an objection if `value` is set and not in the policy's `field`. listed: its entries, None to allow all.

    public: whether the hub may see the entries. Names that a site chooses can reveal its partners and studies.
    """
    if value is None or listed is None or value in listed:
        return
    entries = ", ".join(listed) or "none"
    if public or not listed:
        yield Objection(f"{what} {value} is not allowed ({field}: {entries})", field=field)
    else:
        yield Objection(f"{what} {value} is not allowed ({field})", f"allowed: {entries}", field)
