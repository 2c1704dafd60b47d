"""What a team's webhook is told of its jobs: their ends and their waits.  PURE

A message has only names and reasons. The texts in a status may quote a site's script, and so its data.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from fedjob.api.limits import WEBHOOK_JOBS
from fedjob.base.text.formatting import names_text

from ...resources.awaited import find_wait
from ...resources.observed import Raw, condition, moment
from ..common.chat import quote

_SHORTEST_WAIT = timedelta(minutes=5)  # longer than a restart, or the start of most pods
_OLDEST_END = timedelta(days=1)
_MOST_NAMED = 4


@dataclass(frozen=True)
class News:
    """An event of a job. mark: its value in status.announced. text: what follows the job's name."""

    name: str
    uid: str
    mark: str
    text: str
    is_judged = True  # see `Outbox`

    @property
    def request(self) -> str:
        """What identifies the event among those of all jobs."""
        return f"{self.uid}/{self.mark}"


def find_news(job: Raw, now: datetime) -> News | None:
    """Return a job's end or wait, unless it has been announced."""
    status: Raw = job.get("status") or {}
    found = _describe_end(job, now) if status.get("completionTime") else _describe_wait(job, now)
    if found is None or found[0] == status.get("announced"):
        return None
    return News(job["metadata"]["name"], job["metadata"]["uid"], *found)


def _describe_end(job: Raw, now: datetime) -> tuple[str, str] | None:
    """Return the mark and the text of a recent end."""
    status = job["status"]
    ended_at = datetime.fromisoformat(status["completionTime"])
    created_at = moment(job["metadata"].get("creationTimestamp"))
    is_inherited = created_at is not None and ended_at < created_at  # with an adopted volume
    if is_inherited or now - ended_at > _OLDEST_END:
        return None
    has_failed, reason, _ = condition(job, "Failed")
    if has_failed == "True":
        return f"Failed/{status['completionTime']}", f"failed: {quote(reason)}"
    missing = [quote(site) for site in status.get("missingSites") or ()]
    lack = f", but its result lacks {names_text(missing, _MOST_NAMED)}" if missing else ""
    return f"Complete/{status['completionTime']}", f"is complete{lack}"


def _describe_wait(job: Raw, now: datetime) -> tuple[str, str] | None:
    """Return the mark and the text of a long wait. Those of one round share a mark, as a site may come and go."""
    wait = find_wait(job)
    if wait is None or (wait.since is not None and now - wait.since < _SHORTEST_WAIT):
        return None
    status = job["status"]
    has_begun = moment(status.get("runningTime")) is not None
    stage = (status.get("progress") or {}).get("completedRounds", 0) if has_begun else "start"
    sites = [quote(f"{site} ({reason})") for site, reason in wait.sites.items()]
    return f"Waiting/{stage}", f"waits for {names_text(sites, _MOST_NAMED) if sites else 'room at its sites'}"


def write_message(namespace: str, news: Sequence[News]) -> dict[str, Any]:
    """Return the body for an incoming webhook. Complete jobs come last, so that a long list names the others."""
    ordered = sorted(news, key=lambda each: (each.text == "is complete", each.name))
    lines = [f"fedjob: job {quote(f'{namespace}/{each.name}')} {each.text}" for each in ordered[: WEBHOOK_JOBS.value]]
    if (unlisted := len(news) - WEBHOOK_JOBS.value) > 0:
        lines.append(f"and {unlisted} more; see `kubectl get fj -n {namespace}`")
    return {"text": "\n".join(lines), "unfurl_links": False}
