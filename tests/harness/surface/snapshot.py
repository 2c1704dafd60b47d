"""The snapshot of the public surface: its lines, and which changes of an entry can break a user.

A line is a name and, after a tab, its facts as JSON.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

Entry = tuple[str, dict[str, Any]]
FILE = Path(__file__).parents[2] / "compatibility" / "surface.txt"
_LOWER = ("minimum", "exclusiveMinimum", "minLength", "minItems", "minProperties")
_UPPER = ("maximum", "exclusiveMaximum", "maxLength", "maxItems", "maxProperties")
BOUNDS = (*_LOWER, *_UPPER)


def read(path: Path = FILE) -> list[Entry]:
    """Return the entries of a snapshot."""
    lines = (line.partition("\t") for line in path.read_text("utf-8").splitlines())
    return [(name, json.loads(facts or "{}")) for name, _, facts in lines]


def write(entries: Iterable[Entry], path: Path = FILE) -> None:
    """Replace the entries of a snapshot."""
    lines = {f"{name}\t{json.dumps(facts, sort_keys=True)}" if facts else name for name, facts in entries}
    path.write_text("".join(f"{line}\n" for line in sorted(lines)), "utf-8")


def breaks(promised: Iterable[Entry], offered: Mapping[str, Mapping[str, Any]]) -> Iterator[str]:
    """Yield a line for each promise that is not kept."""
    for name, before in promised:
        if name not in offered:
            yield f"{name}: gone"
            continue
        now = json.loads(json.dumps(offered[name]))  # as a snapshot would have it
        for fact in sorted({*before, *now}):
            if not _kept(name, fact, before, now):
                was, found = (json.dumps(facts[fact]) if fact in facts else "unset" for facts in (before, now))
                yield f"{name}: {fact} was {was}, is {found}"


def _kept(name: str, fact: str, before: Mapping[str, Any], now: Mapping[str, Any]) -> bool:
    if fact == "required":
        return set(now.get(fact, ())) <= set(before.get(fact, ()))
    if fact in ("minimum", "maximum") and before.get("type") == "string":
        return True  # it took no numbers
    if fact in ("type", "enum", "pattern", *BOUNDS):  # restrictions, which may go or widen
        return fact not in now or (fact in before and _allows(fact, before[fact], now[fact]))
    if fact == "default" and fact not in now and name.startswith("resource "):
        return True  # the operator applies that of the job file
    return fact not in before or (fact in now and before[fact] == now[fact])


def _allows(fact: str, before: Any, now: Any) -> bool:
    if fact in BOUNDS:
        return bool(now <= before if fact in _LOWER else now >= before)
    before, now = (each if isinstance(each, list) else [each] for each in (before, now))
    return all(each in now for each in before)
