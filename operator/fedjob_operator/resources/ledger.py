"""The ledger of a site's privacy budgets: a hash chain of charges in one ConfigMap.  PURE

It has no owner and is part of no release, so it outlives jobs, the policy and the chart, and no sync resets it. A second
ConfigMap and the policy's status keep the number of its entries, which tells a lost ledger from a site's first one.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from pydantic import ValidationError

from fedjob.api.limits import LEDGER_ENTRIES
from fedjob.trust.audit import ENTRIES_KEY, chain
from fedjob.trust.policy.budgets import Account, Charge

from .. import names
from .observed import Raw
from .plan import Manifest

LOST, DAMAGED, NOT_STORED = "LedgerLost", "LedgerDamaged", "LedgerNotStored"
OPEN, CHARGE = "ledger", "charge"  # events
_COUNT_KEY = "entries"
_COUNT_DIGITS = 15
_CHAIN = "ledger"


@dataclass(frozen=True)
class Ledger:
    """A site's ledger as last read.

    stored: UID and resourceVersion of its ConfigMap, empty without one. count: the most entries that it is known to
    have had. problem, message: why it must not be used, as in the condition LedgerReady.
    """

    entries: tuple[chain.Entry, ...] = ()
    charges: tuple[Charge, ...] = ()
    text: str = ""
    stored: Mapping[str, str] = field(default_factory=dict)
    count: int = 0
    problem: str = ""
    message: str = ""

    @property
    def full(self) -> bool:
        """Whether it takes no further charge."""
        return len(self.entries) >= LEDGER_ENTRIES.value

    def account(self, uid: str) -> Account:
        """Return what the decision on a SiteJob needs."""
        return Account(uid, None if self.problem else self.charges, self.full)


def read(raw: Raw | None, count: int) -> Ledger:
    """Return the ledger in a ConfigMap. count: the entries that it is known to have had. Never raises."""
    if raw is None:
        return _lost(Ledger(count=count), "is missing") if count else Ledger()
    stored = {part: raw["metadata"][part] for part in ("uid", "resourceVersion")}
    text = (raw.get("data") or {}).get(ENTRIES_KEY, "")
    try:
        entries = tuple(_chained(text))
        charges = tuple(_charge(entry) for entry in entries if entry.event != OPEN)
    except chain.InvalidEntry as e:
        return Ledger(stored=stored, count=count, problem=DAMAGED, message=f"ConfigMap {names.LEDGER}: {e}")
    found = Ledger(entries, charges, text, stored, max(count, entries[-1].seq))
    return _lost(found, f"ends at entry {entries[-1].seq}") if entries[-1].seq < count else found


def _chained(text: str) -> Iterator[chain.Entry]:
    previous = ""
    for number, line in enumerate(text.removeprefix("\ufeff").split("\n"), 1):
        if not line.strip():
            continue
        try:
            entry = chain.read(line)
        except chain.InvalidEntry as e:
            raise chain.InvalidEntry(f"line {number}: {e}") from None
        if (entry.chain, entry.previous) != (_CHAIN, previous):
            raise chain.InvalidEntry(f"line {number}: entry {entry.seq} does not follow the previous one")
        previous = entry.hash
        yield entry
    if not previous:
        raise chain.InvalidEntry(f"{ENTRIES_KEY} is missing or empty")


def _charge(entry: chain.Entry) -> Charge:
    try:
        return Charge.model_validate(
            {name: value for name, value in entry.facts.items() if name not in ("cost", "total")}
        )
    except ValidationError:  # skipping it could be a refund
        raise chain.InvalidEntry(f"entry {entry.seq} is no charge that this version knows") from None


def _lost(found: Ledger, how: str) -> Ledger:
    accept = f'annotate the SitePolicy with {names.LEDGER_LOSS_ANNOTATION}="{found.count}"'
    message = (
        f"ConfigMap {names.LEDGER} {how}, but had {found.count} entries; restore it, or lower each budget by the "
        f"lost charges and {accept}"
    )
    return Ledger(found.entries, (), found.text, found.stored, found.count, LOST, message)


def known_count(head: Raw | None, policy: Raw) -> int:
    """Return how many entries the ledger has had, by its second ConfigMap and by the policy's status."""
    return max(count_in(head), int((policy.get("status") or {}).get("ledgerEntries") or 0))


def count_in(head: Raw | None) -> int:
    """Return the number in the second ConfigMap, 0 if it has none."""
    text = ((head or {}).get("data") or {}).get(_COUNT_KEY, "").strip()
    return int(text) if text.isascii() and text.isdigit() and len(text) <= _COUNT_DIGITS else 0


def needs_opening(ledger: Ledger, policy: Raw) -> bool:
    """Return whether this is the site's first ledger, or one whose loss the administrator has accepted.

    The next entry raises the count, so an annotation that stays accepts no later loss.
    """
    accepted = (policy["metadata"].get("annotations") or {}).get(names.LEDGER_LOSS_ANNOTATION)
    return accepted == str(ledger.count) if ledger.problem == LOST else not (ledger.problem or ledger.stored)


def extended(namespace: str, ledger: Ledger, now: datetime, event: str, facts: Mapping[str, Any]) -> Manifest:
    """Return the ConfigMap with one more entry, to be written only over the version that was read."""
    head = chain.Head(_CHAIN, ledger.count, ledger.entries[-1].hash if ledger.entries else "")
    before = ledger.text if ledger.text.endswith("\n") or not ledger.text else f"{ledger.text}\n"
    text = before + chain.following(head, now, event, facts).line
    return _config_map(namespace, names.LEDGER, {ENTRIES_KEY: text}, ledger.stored)


def head_manifest(namespace: str, ledger: Ledger) -> Manifest:
    """Return the second ConfigMap."""
    return _config_map(namespace, names.LEDGER_HEAD, {_COUNT_KEY: str(ledger.count)}, {})


def _config_map(namespace: str, name: str, data: Mapping[str, str], stored: Mapping[str, str]) -> Manifest:
    metadata = {"name": name, "namespace": namespace, "labels": {names.MANAGED_BY: names.MANAGER}, **stored}
    return {
        "apiVersion": names.CONFIG_MAP.api_version,
        "kind": names.CONFIG_MAP.name,
        "metadata": metadata,
        "data": data,
    }
