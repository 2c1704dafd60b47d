"""The chat message about jobs that wait for approval, in the syntax that Slack and Mattermost share.  PURE"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from fedjob.api.limits import WEBHOOK_LINES
from fedjob.base.text.formatting import plural
from fedjob.trust.approvals.scope import allows_differencing
from fedjob.trust.approvals.stored import StoredJob

from ... import names
from ...resources.observed import Raw
from ..common.chat import quote


@dataclass(frozen=True)
class WaitingJob:
    """A job that waits for a person.

    request: identifies what is to be decided, so the jobs of a study share it. origin: namespace/name at the hub.
    is_judged: the verdict is about its present spec.
    """

    request: str
    site_job: str
    origin: str
    title: str
    is_judged: bool


def read_waiting_job(raw: Raw) -> WaitingJob | None:
    """Return a SiteJob if its latest verdict is that it needs approval."""
    job = StoredJob(raw)
    if job.condition("Accepted").get("reason") != "NeedsApproval" or job.has_ended:
        return None
    spec = raw["spec"]
    study = spec.get("study") or {}
    try:
        subject = [spec["job"]["uid"], job.digest]
    except ValueError:  # of a later version; it is about to be refused
        return None
    if "scope" in study and not allows_differencing(job.spec):  # other code is another request
        subject = [spec["job"]["namespace"], study, spec["trainer"].get("files"), spec["trainer"]["image"]]
    return WaitingJob(
        request=names.digest(json.dumps(subject, sort_keys=True), 10),
        site_job=raw["metadata"]["name"],
        origin=f"{spec['job']['namespace']}/{spec['job']['name']}",
        title=study.get("title", ""),
        is_judged=job.is_judged,
    )


def write_message(jobs: Sequence[WaitingJob], console_url: str, command: str) -> dict[str, Any]:
    """Return the body for an incoming webhook. command: lists the jobs, for a site without a console."""
    requests: dict[str, list[WaitingJob]] = {}
    for job in sorted(jobs, key=lambda job: job.origin):
        requests.setdefault(job.request, []).append(job)
    inbox = f"{console_url.rstrip('/')}/inbox" if console_url else ""

    lines = [f"fedjob: {plural(len(requests), 'new request')} for approval"]
    lines += [_describe_request(each, inbox) for each in list(requests.values())[: WEBHOOK_LINES.value]]
    if (unlisted := len(requests) - WEBHOOK_LINES.value) > 0:
        lines.append(f"and {unlisted} more {inbox}".rstrip())
    if not inbox:
        lines.append(f"Review with `{command}`")
    return {"text": "\n".join(lines), "unfurl_links": False}


def _describe_request(jobs: Sequence[WaitingJob], inbox: str) -> str:
    first = jobs[0]
    title = f"{quote(first.title)}, " if first.title.strip() else ""
    others = f" and {len(jobs) - 1} more" if len(jobs) > 1 else ""
    link = f": {inbox}/{first.site_job}" if inbox else ""
    return f"• {title}job {quote(first.origin)}{others}{link}"
