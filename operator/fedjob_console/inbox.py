"""The jobs of a site by what they need from a person, and the state of the site above them.  PURE"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Literal

from fedjob.trust.approvals.state import ACCEPTED, DENIED, NEEDS_APPROVAL
from fedjob.trust.approvals.stored import Raw, StoredJob, StoredPolicy
from fedjob.trust.policy.budgets import rounded_up

Section = Literal["waiting", "running", "blocked", "finished"]
SECTIONS: Final[tuple[Section, ...]] = ("waiting", "running", "blocked", "finished")


@dataclass(frozen=True)
class Entry:
    """A SiteJob with what sorting needs, so that only the jobs on a page are evaluated."""

    job: StoredJob
    section: Section
    order: tuple[str, str]


@dataclass(frozen=True)
class Budget:
    """A privacy budget. spent: None if it is unknown. data: the names of the datasets that it covers."""

    name: str
    limit: float
    spent: float | None
    data: tuple[str, ...]

    @property
    def left(self) -> float | None:
        """The ε that is left."""
        return None if self.spent is None else max(self.limit - rounded_up(self.spent), 0.0)


@dataclass(frozen=True)
class Link:
    """The connection to the hub. is_up: None if it is unknown. detail: for an administrator."""

    label: str
    is_up: bool | None
    detail: str = ""
    remark: str = "The hub coordinates the studies"


def create_entry(raw: Raw) -> Entry:
    """Return the entry of a SiteJob."""
    job = StoredJob({**raw, "metadata": {**raw["metadata"], "managedFields": None}})
    return Entry(job, _choose_section(job), (raw["metadata"]["creationTimestamp"], job.name))


def _choose_section(job: StoredJob) -> Section:
    reason = job.condition("Accepted").get("reason", NEEDS_APPROVAL)
    if job.is_stopping or job.condition("Running").get("status") == "True":
        return "running"
    if job.has_ended or reason == DENIED:
        return "finished"
    if reason == NEEDS_APPROVAL:
        return "waiting"
    return "running" if reason == ACCEPTED else "blocked"


def sort_into_sections(entries: Iterable[Entry], search: str) -> dict[Section, list[Entry]]:
    """Return the site's own jobs that match a search: the waiting ones oldest first, the others newest first."""
    sections: dict[Section, list[Entry]] = {section: [] for section in SECTIONS}
    for entry in entries:
        if not entry.job.is_remote and (not search or entry.job.mentions(search)):
            sections[entry.section].append(entry)
    for section, found in sections.items():
        found.sort(key=lambda entry: entry.order, reverse=section != "waiting")
    return sections


def list_budgets(policy: StoredPolicy) -> list[Budget]:
    """Return the budgets of a policy."""
    if policy.spec is None:
        return []
    spent = {each["name"]: each.get("spent") for each in (policy.status or {}).get("budgets") or ()}
    budgets = []
    for budget in policy.spec.budgets or ():
        data = tuple(each.name for each in policy.spec.data if each.budget == budget.name)
        budgets.append(Budget(budget.name, budget.epsilon, spent.get(budget.name), data))
    return budgets


def describe_link(policy: StoredPolicy) -> Link:
    """Return the connection to the hub, as the site's operator has reported it."""
    if policy.outage:
        return Link("Not connected", False, policy.outage, "The site does not respond")
    if policy.status is None:
        return Link("Unknown", None, remark="The site has not reported yet")
    connected = next((each for each in policy.status.get("conditions") or () if each["type"] == "Connected"), None)
    if connected is None:
        return Link("Local", None, remark="The hub itself operates this site")
    if connected["status"] == "True" and policy.outage is None:
        return Link("Last seen connected", None, remark="The console cannot check that the site still responds")
    if connected["status"] == "True":
        return Link("Connected", True)
    return Link("Not connected", False, f"{connected['reason']}: {connected.get('message', '')}".rstrip(": "))
