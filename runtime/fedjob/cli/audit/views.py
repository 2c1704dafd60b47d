"""Tables of audit entries and of chains. Each text of an entry may be a hub's or a script's.  PURE"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from typing import Any

from ...base.text.sanitize import one_line
from ...trust.audit.chain import Entry
from ...trust.audit.verification import Verified
from ..cluster import table

_CELL = 64  # bytes
_DETAIL = 200
_IN_COLUMNS = frozenset({"job", "site"})
_ONLY_IN_JSON = frozenset({"jobUID", "values", "attempt", "hub", "policyGeneration", "spans"})
_DIGEST = re.compile(r"\b([0-9a-f]{12})[0-9a-f]{52}\b")
_WORD = re.compile(r"[\w.:/@+\[\],…-]+", re.ASCII)


def site_of(entry: Entry) -> str:
    """Return the site that an entry is about, "" for one about a policy."""
    return "".join(entry.chain.split("/")[1:2]) if entry.writer == "client" else str(entry.facts.get("site", ""))


def entries_text(entries: Iterable[Entry]) -> str:
    """Return a table with a row for each entry."""
    rows = [["TIME", "WRITER", "SITE", "JOB", "EVENT", "DETAILS"]]
    for entry in entries:
        cells = entry.time, entry.writer, site_of(entry), entry.facts.get("job", ""), entry.event
        shown = ((name, value) for name, value in entry.facts.items() if name not in _IN_COLUMNS | _ONLY_IN_JSON)
        details = " ".join(f"{_value(name)}={_value(value)}" for name, value in shown)
        rows.append([*(one_line(str(cell), _CELL) or "-" for cell in cells), details])
    return table.text(rows)


def _value(value: Any) -> str:
    """Return a value on one line, quoted unless it is a single word: a text must not pass for further details."""
    if isinstance(value, dict):
        value = [*value.values()]
    text = ",".join(map(str, value)) if isinstance(value, list) else str(value)
    text = one_line(_DIGEST.sub(r"\1…", text), _DETAIL)
    return text if _WORD.fullmatch(text) else json.dumps(text, ensure_ascii=False)


def chains_text(found: Verified) -> str:
    """Return a table with the head of each chain."""
    rows = [["CHAIN", "ENTRIES", "ANCHORED", "HEAD"]]
    for head in found.heads:
        rows.append([one_line(head.chain), str(head.seq), "yes" if head.chain in found.anchored else "no", head.hash])
    return table.text(rows)


def document(found: Verified) -> dict[str, Any]:
    """Return the result of a verification for programs."""
    return {
        "intact": not found.problems,
        "chains": [{**vars(head), "anchored": head.chain in found.anchored} for head in found.heads],
        "problems": [each._asdict() for each in found.problems],
        "notes": [each._asdict() for each in found.notes],
    }
