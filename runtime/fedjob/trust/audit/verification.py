"""Verification of chains: every entry follows the previous one, and the heads known from elsewhere are among them.  PURE

A chain that was cut at its end, or rewritten from some entry on, is consistent in itself. Only a head shows that.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from itertools import pairwise

from ...base.text.formatting import plural
from .archives import Archive, Span, named_in
from .chain import Entry, Head
from .logs import Finding, Logs


@dataclass(frozen=True)
class Verified:
    """The result. heads: the last entry of each chain. anchored: the chains with a head of an anchor or of the caller."""

    heads: tuple[Head, ...]
    anchored: frozenset[str]
    problems: tuple[Finding, ...]
    notes: tuple[Finding, ...]


def verify(
    logs: Logs,
    heads: Collection[str] = (),
    after: Collection[str] = (),
    *,
    all_clients: bool = False,
    without_archives: bool = False,
) -> Verified:
    """Verify all chains.

    heads: hashes of entries that must be there. after: heads of archives; entries up to them may be missing.
    all_clients: the logs of all clients were read, so a missing one is a problem.
    without_archives: the archives that the log names were not read, so their entries may be missing.
    """
    problems, notes = list(logs.problems), list(logs.notes)
    cut = "no entry has this hash; the log was truncated or rewritten, or this head is of another log"
    archives = list(named_in(logs.entries()))
    if archives and without_archives:
        after = {*after, *(span.hash for archive in archives for span in archive.spans)}
        cut += ", or its entry is in the archive"
    else:
        problems += map(describe_loss, find_incomplete(logs, after))
    for archive in (each for each in archives if each.damaged):
        notes.append(Finding(f"archive {archive.place}", f"{', '.join(archive.damaged)}: damaged before the copy"))
    for name, entries in sorted(logs.chains.items()):
        problems += (Finding(name, message) for message in _breaks(entries, after))
    hashes = {entry.hash for entries in logs.chains.values() for entry in entries.values()} | {*after}
    problems += (Finding(f"head {head}", cut) for head in heads if head not in hashes)
    anchored = {name for name, entries in logs.chains.items() if any(each.hash in heads for each in entries.values())}
    confirmed, lost, unchecked = _check_anchors(logs, hashes, all_clients=all_clients)
    anchored |= confirmed
    problems += lost
    if unchecked:
        notes.append(Finding("anchors", f"{plural(unchecked, 'anchor')} not checked, for lack of the clients' logs"))
    last = tuple(entries[max(entries)].head for _, entries in sorted(logs.chains.items()))
    return Verified(last, frozenset(anchored), tuple(problems), tuple(notes))


def _check_anchors(logs: Logs, hashes: Collection[str], *, all_clients: bool) -> tuple[set[str], list[Finding], int]:
    """Return the chains that anchors confirm, the problems of the others, and how many anchors could not be checked."""
    confirmed: set[str] = set()
    problems: list[Finding] = []
    unchecked = 0
    jobs = {_without_suffix(name) for name in logs.chains}
    for anchor, head in _anchors(logs):
        if head.hash in hashes:
            confirmed.add(head.chain)
        elif all_clients or _without_suffix(head.chain) in jobs:
            said = f"entry {anchor.seq} of {anchor.chain} names entry {head.seq} with hash {head.hash}"
            problems.append(Finding(head.chain, f"truncated, rewritten or deleted: {said}"))
        else:
            unchecked += 1
    return confirmed, problems, unchecked


def find_incomplete(logs: Logs, after: Collection[str] = ()) -> list[Archive]:
    """Return the archives that the logs name, and of which they lack entries. after: see `verify`."""
    starts = {name: _find_start(entries, after) for name, entries in logs.chains.items()}

    def is_complete(archive: Archive, span: Span) -> bool:
        first = max(span.first, starts.get(span.chain, 1))
        if span.hash in after or first > span.last:
            return True
        entries = logs.chains.get(span.chain, {})
        if span.last not in entries or entries[span.last].hash != span.hash:
            return False
        return bool(archive.damaged) or _is_unbroken(entries, range(first, span.last + 1))

    return [each for each in named_in(logs.entries()) if not all(is_complete(each, span) for span in each.spans)]


def describe_loss(archive: Archive) -> Finding:
    """Return the problem of an archive whose entries are incomplete."""
    held = ", ".join(f"entries {span.first} to {span.last} of {span.chain}" for span in archive.spans)
    return Finding(f"archive {archive.place}", f"missing, truncated or altered; expected {held}")


def _is_unbroken(entries: Mapping[int, Entry], numbers: range) -> bool:
    if not all(number in entries for number in numbers):
        return False
    return all(entries[later].previous == entries[earlier].hash for earlier, later in pairwise(numbers))


def _find_start(entries: Mapping[int, Entry], after: Collection[str]) -> int:
    """Return the number of a chain's first entry that must be there."""
    is_archived = any(entry.hash in after or entry.previous in after for entry in entries.values())
    return min(entries) if is_archived else 1


def _breaks(entries: Mapping[int, Entry], after: Collection[str]) -> Iterator[str]:
    seq, previous = 0, ""
    archived = _find_start(entries, after) > 1
    for entry in (entries[number] for number in sorted(entries)):
        if entry.seq == seq + 1:
            if entry.previous != previous:
                yield f"entry {entry.seq} does not follow entry {seq}: one of them was replaced"
        elif seq or not archived:
            which = f"entry {seq + 1} is" if entry.seq == seq + 2 else f"entries {seq + 1} to {entry.seq - 1} are"
            yield f"{which} missing" + ("" if seq else "; if that is archived, add the archive or use --after")
        seq, previous = entry.seq, entry.hash


def _anchors(logs: Logs) -> Iterator[tuple[Entry, Head]]:
    for entry in logs.entries():
        head = entry.facts.get("head")
        if (
            (entry.writer, entry.event) == ("operator", "anchor")
            and isinstance(head, dict)
            and isinstance(head.get("seq"), int)
        ):
            yield entry, Head(str(head.get("chain")), head["seq"], str(head.get("hash")))


def _without_suffix(name: str) -> str:
    """Return the writer of a chain: a site's operator, or its client in one job."""
    return name.rpartition("/")[0]
