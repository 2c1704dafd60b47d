"""Entries of an audit log: lines of JSON, each with the hash of the previous entry of its chain.  PURE

The hash is the SHA-256 of the entry's canonical JSON without `hash`. It covers values, not bytes, so an entry that a
log system has reformatted still verifies.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import math
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice
from typing import Any, Final

from ...api.limits import AUDIT_ENTRY, AUDIT_TEXT
from ...base.text import sanitize
from ...base.text.formatting import version_text
from ...errors import FedJobError

VERSION: Final = 1
LOG_FIELD: Final = "audit"  # of a log line that carries an entry
_OWN: Final = {"format": int, "chain": str, "seq": int, "time": str, "event": str, "previous": str, "hash": str}
_LOGGED = f'{{"{LOG_FIELD}":'
_NAME = 256  # characters of a chain's name
_ITEMS = 256  # of a list or mapping: a job has no more sites
_DEPTH = 4


class InvalidEntry(FedJobError):  # noqa: N818 - what was found
    """A line is not an intact entry."""


class UnverifiedEntry(InvalidEntry):
    """A line is an entry, but was changed or has the format of a later release."""


@dataclass(frozen=True)
class Head:
    """The last entry of a chain; without `seq` and `hash`, a chain that has none yet."""

    chain: str
    seq: int = 0
    hash: str = ""


@dataclass(frozen=True)
class Entry:
    """An entry. seq: counts from 1. time: RFC 3339, in UTC. previous: "" in the first entry."""

    chain: str
    seq: int
    time: str
    event: str
    facts: Mapping[str, Any]
    previous: str
    hash: str

    @property
    def head(self) -> Head:
        """The head of the chain that ends with this entry."""
        return Head(self.chain, self.seq, self.hash)

    @property
    def writer(self) -> str:
        """The first part of the chain's name: operator or client."""
        return self.chain.partition("/")[0]

    @property
    def document(self) -> dict[str, Any]:
        """The entry as a JSON object."""
        first = {"format": VERSION, "chain": self.chain, "seq": self.seq, "time": self.time, "event": self.event}
        return {**first, **self.facts, "previous": self.previous, "hash": self.hash}

    @property
    def line(self) -> str:
        """The entry as it is stored: one line of ASCII, with its line end."""
        return json.dumps(self.document, separators=(",", ":")) + "\n"

    @property
    def log_line(self) -> str:
        """The entry as a client logs it."""
        return f"{_LOGGED}{self.line.rstrip()}}}\n"


def following(head: Head, time: datetime, event: str, facts: Mapping[str, Any]) -> Entry:
    """Return the entry after `head`. Omits facts that are None, and shortens long ones.

    Raises ValueError if a fact has the name of one of the entry's own fields.
    """
    if taken := facts.keys() & _OWN.keys():
        raise ValueError(f"{', '.join(sorted(taken))}: reserved for the entry itself")
    kept = {name: _plain(value, _DEPTH) for name, value in facts.items() if value is not None}
    while len(_canonical(kept)) > AUDIT_ENTRY.value - 1024:  # the rest is for the entry's own fields
        kept[max(kept, key=lambda name: len(_canonical(kept[name])))] = "…"
    stamp = time.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    parts = head.chain, head.seq + 1, stamp, event, kept, head.hash
    return Entry(*parts, _hash(Entry(*parts, "").document))


def read(line: str | bytes) -> Entry:
    """Return the entry of a stored line. Raises InvalidEntry."""
    return entry_of(decoded(line))


def last_head(log: str) -> Head | None:
    """Return the head of the last intact entry in the end of a client's log, if there is one."""
    for line in reversed(log.splitlines()):
        with contextlib.suppress(InvalidEntry):
            if entry := logged(line):
                return entry.head
    return None


def logged(line: str) -> Entry | None:
    """Return the entry in a line of a pod's log, if it has one. Raises InvalidEntry.

    The line may begin with a time, the pod's name, or output of the script that had no line end.
    """
    if f'"{LOG_FIELD}":' not in line or "{" not in line:
        return None
    document = decoded(line[line.index(_LOGGED if _LOGGED in line else "{") :])
    return entry_of(document[LOG_FIELD]) if LOG_FIELD in document and "hash" not in document else None


def decoded(line: str | bytes) -> Any:
    """Return the JSON value of a line. Raises InvalidEntry."""
    if len(line) > 2 * AUDIT_ENTRY.value:  # a log system may add fields and blanks
        raise InvalidEntry(f"the line is longer than any entry ({AUDIT_ENTRY.value} bytes)")
    try:
        return json.loads(line, object_pairs_hook=_unique)
    except ValueError, RecursionError:
        raise InvalidEntry("the line is not JSON") from None


def entry_of(document: Any) -> Entry:
    """Return the entry of a JSON value, whose hash must match. Raises InvalidEntry."""
    if not isinstance(document, dict) or type(document.get("format")) is not int or "chain" not in document:
        raise InvalidEntry("the line is not an audit entry")
    if document["format"] > VERSION:
        raise UnverifiedEntry(f"the entry has {version_text(document['format'], VERSION)}")
    for name, kind in _OWN.items():
        if type(document.get(name)) is not kind:
            raise InvalidEntry(f"the entry has no valid field {name}")
    if not 0 < document["seq"] < 2**53 or len(document["chain"]) > _NAME:
        raise InvalidEntry("the entry has no valid position in a chain")
    facts = {name: value for name, value in document.items() if name not in _OWN}
    found = Entry(facts=facts, **{name: document[name] for name in _OWN if name != "format"})
    if not _is_shallow(facts, _DEPTH + 1) or document["format"] != VERSION or _hash(document) != found.hash:
        raise UnverifiedEntry(f"entry {found.seq} was changed: its hash does not match")
    return found


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) != len(pairs):  # the hash would cover one value, and another program might show the other
        raise InvalidEntry("the entry has a field twice")
    return found


def _canonical(value: Any) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


def _hash(document: Mapping[str, Any]) -> str:
    return hashlib.sha256(_canonical({name: value for name, value in document.items() if name != "hash"})).hexdigest()


def _is_shallow(value: Any, depth: int) -> bool:
    if not isinstance(value, dict | list):
        return True
    items = value.values() if isinstance(value, dict) else value
    return depth > 0 and all(_is_shallow(item, depth - 1) for item in items)


def _plain(value: Any, depth: int) -> Any:
    """Return a bounded JSON value. Bytes are digests, and become hexadecimal digits."""
    if value is None or isinstance(value, bool | int):
        return value
    if isinstance(value, float) and math.isfinite(value):
        return int(value) if value.is_integer() else value  # other programs write 1.0 as 1
    if depth and isinstance(value, Mapping):
        return {_text(name): _plain(item, depth - 1) for name, item in islice(value.items(), _ITEMS)}
    if depth and isinstance(value, list | tuple):
        return [_plain(item, depth - 1) for item in value[:_ITEMS]]
    return _text(value.hex() if isinstance(value, bytes) else value)


def _text(value: object) -> str:
    return sanitize.cut(sanitize.legible(str(value)), AUDIT_TEXT.value)


def is_of_job(entry: Entry, job: str) -> bool:
    """Return whether an entry is about the job with this name or UID."""
    return job in (entry.facts.get("job"), entry.facts.get("jobUID"), *entry.chain.split("/")[2:-1])
