"""The view of a job on a cluster: progress, sites, and problems with their remedies.  PURE

Functions turn a FederatedJob, as the API server returns it, into text. No fact depends on colour alone.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from rich.console import Group, RenderableType
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from ...api.v1alpha1.reasons import DERIVED, JOB_CONDITIONS, SITE_JOB_CONDITIONS, SITE_REASONS, Condition
from ...telemetry import contribution, privacy
from ...telemetry.records import Contribution, InitialModel, PrivacyStatus, from_json
from ...text.formatting import bytes_text, count_text, plural, seconds_text, warning_text
from ...text.sanitize import one_line
from .repetition import Shown

Raw = Mapping[str, Any]

_BAD_WHEN_TRUE: Final = frozenset({"Degraded", "Failed"})
# Not a problem in itself: a stage that is still to come, or a consequence of another condition.
_QUIET: Final = frozenset({
    "NotAccepted", "NotStarted", "NotFinished", "Waiting", "Finished", "Issuing", "Pending", "AllSites",
    "Complete", "Failed", "CopyingModel", "Resuming",
})  # fmt: skip
_STYLES: Final[Mapping[str, str]] = {
    "Complete": "green", "Training": "cyan", "Starting": "cyan", "Running": "cyan", "Finished": "green",
    "Answered": "green", "Accepted": "green", "Suspended": "yellow", "Suspending": "yellow", "Pending": "yellow", "Restarting": "yellow",
    "Waiting": "dim", "WaitingForUpload": "yellow", "WaitingForJob": "yellow", "CopyingModel": "cyan",
    "Resuming": "yellow", "WaitingForSite": "yellow", "Removed": "dim",
}  # fmt: skip
_METRICS = 4


@dataclass(frozen=True)
class Obstacle:
    """A condition that blocks the job. remedy: what to do about it, "" if nothing."""

    kind: str
    reason: str
    message: str
    remedy: str

    @property
    def text(self) -> str:
        """Type, reason and message in one line."""
        return ": ".join(part for part in (self.kind, self.reason, self.message) if part)


def obstacles(job: Raw) -> list[Obstacle]:
    """Return the conditions that block the job, in the order of its stages."""
    found = []
    for condition in (job.get("status") or {}).get("conditions") or ():
        kind, reason = condition["type"], condition["reason"]
        bad = "True" if kind in _BAD_WHEN_TRUE else "False"
        if kind in DERIVED | {"Complete"} or condition["status"] != bad or reason in _QUIET:
            continue
        if reason == "WaitingForSites" and not _ready(job):
            continue  # sites cannot connect before the server is ready
        if reason == "NoSiteYet" and _waits_for_its_turn(job):
            continue
        todo = remedy(kind, reason, ended=_has_ended(job))
        found.append(Obstacle(kind, reason, one_line(condition.get("message") or ""), todo))
    said = {obstacle.message for obstacle in found}
    for told in _progress(job).get("conditions") or ():  # conditions that the job's server reports
        message = one_line(told.get("message") or "")
        if message not in said and _progress(job).get("state") == "Running":
            found.append(Obstacle(told["type"], told.get("reason") or "", message, ""))
    return found


def _obstacles_below_sites(job: Raw, *, remedies: bool) -> list[Obstacle]:
    """Return the obstacles without what the sites or earlier obstacles state. remedies: the view shows those too."""
    shown = Shown()
    for site in _sites(job):
        shown.add(*_cause(site))
    for reason in _troubled_sites(_sites(job)) if remedies else ():
        shown.add(reason, "", _site_remedy(reason, ended=_has_ended(job)))
    found = []
    for obstacle in obstacles(job):
        todo = "" if shown.has_remedy(obstacle.remedy) else obstacle.remedy
        found.append(replace(obstacle, message=shown.shorten(obstacle.message), remedy=todo))
        shown.add(obstacle.reason, obstacle.message, obstacle.remedy if remedies else "")
    return found


def remedy(kind: str, reason: str, conditions: Mapping[str, Condition] = JOB_CONDITIONS, *, ended: bool = False) -> str:
    """Return the remedy for a condition's reason; "" if there is none or a newer version added the reason."""
    found = conditions[kind].reasons.get(reason) if kind in conditions else None
    return found.remedy(ended=ended) if found else ""


def _has_ended(job: Raw) -> bool:
    return (job.get("status") or {}).get("state") in ("Complete", "Failed")


def _waits_for_its_turn(job: Raw) -> bool:
    """Return whether other jobs keep the job from its sites, where it then has nothing to correct."""
    return (job.get("status") or {}).get("state") == "WaitingForSite"


def _ready(job: Raw) -> bool:
    conditions = (job.get("status") or {}).get("conditions") or ()
    return any(c["type"] == "ServerReady" and c["status"] == "True" for c in conditions)


def line(job: Raw) -> str:
    """Return the job's progress in one line."""
    status, progress = job.get("status") or {}, _progress(job)
    facts = [str(status.get("state") or "Pending"), _round_text(job)]
    if text := (status.get("siteSummary") or {}).get("text"):
        facts.append(f"sites {text}")
    facts += [f"{name} {value}" for name, value in _metrics(job)]
    facts += _course(progress)
    if eta := progress.get("etaSeconds"):
        facts.append(f"eta {seconds_text(eta)}")
    return "  ".join(facts)


def lines(before: Raw | None, now: Raw) -> list[str]:
    """Return the changes between two versions of a job, one line each."""
    told = [] if before is not None and _gist(before) == _gist(now) else [line(now)]
    old = {site["name"]: _standing(site) for site in _sites(before or {})}
    told += [
        f"site {site['name']} {_standing(site)}" for site in _sites(now) if old.get(site["name"]) != _standing(site)
    ]
    known = {obstacle.text for obstacle in _obstacles_below_sites(before or {}, remedies=False)}
    told += [each.text for each in _obstacles_below_sites(now, remedies=False) if each.text not in known]
    said = _warnings(before or {})
    return told + [text for key, text in _warnings(now).items() if key not in said]


def _warnings(job: Raw) -> dict[tuple[str, str], str]:
    """Return the lines of the job's warnings, by reason and message."""
    return {
        (w["reason"], w.get("message", "")): one_line(
            warning_text(w["reason"], w.get("message", ""), w.get("sites") or (), w.get("siteCount") or 0)
        )
        for w in _progress(job).get("warnings") or ()
    }


def _gist(job: Raw) -> tuple[Any, ...]:
    return (job.get("status") or {}).get("state"), _progress(job).get("completedRounds"), _metrics(job)


def render(job: Raw) -> RenderableType:
    """Return the whole view."""
    parts: list[RenderableType] = [_headline(job), _round_bar(job)]
    if facts := _facts(job):
        parts.append(facts)
    if initial := _initial_model(job):
        parts.append(Text(one_line(f"initial model: {initial.text}"), style="dim"))
    if course := _course(_progress(job)):
        parts.append(Text(f"last round: {'  '.join(course)}"))
    if sites := _sites(job):
        parts += [Text(""), _site_table(sites)]
        if not _waits_for_its_turn(job):
            parts += _site_remedies(job, sites)
    if protected := _privacy(job):
        parts += [Text(""), *(Text(one_line(line)) for line in protected)]
    if found := _obstacles_below_sites(job, remedies=True):
        parts += [Text(""), *(_obstacle(obstacle) for obstacle in found)]
    if warnings := _warnings(job):
        parts += [Text(""), *(Text(text, style="yellow") for text in warnings.values())]
    if ending := _ending(job):
        parts += [Text(""), ending]
    return Group(*parts)


def _initial_model(job: Raw) -> InitialModel | None:
    """Return the model of spec.model.initial.path or fromJob."""
    asked = (job.get("spec", {}).get("model") or {}).get("initial") or {}
    digest = ((job.get("status") or {}).get("initialModel") or {}).get("digest", "")
    found = InitialModel(digest, asked.get("path", ""), asked.get("fromJob", ""))
    return found if found.source else None


def _privacy(job: Raw) -> list[str]:
    """Return the lines on differential privacy and masks."""
    if not (told := _progress(job).get("privacy")):
        return []
    # A server that has died may have run more rounds than it has reported.
    unreported = job["status"].get("state") == "Failed" and _progress(job).get("state") != "Failed"
    sites = {each["site"]: {"epsilon": (told if unreported else each)["epsilon"]} for each in told.get("spent") or ()}
    found = from_json(PrivacyStatus, {**told, "sites": sites})
    return privacy.notes(found) + privacy.spent(found)


def _ending(job: Raw) -> Text | None:
    """Return why a job completed without all its rounds; None if it did not."""
    conditions = (job.get("status") or {}).get("conditions") or ()
    complete: Raw = next((c for c in conditions if c["type"] == "Complete" and c["status"] == "True"), {})
    reason, message = complete.get("reason", ""), one_line(complete.get("message") or "")
    if reason in ("", "RoundsCompleted"):
        return None
    return _told("Complete", reason, "green", message, remedy("Complete", reason))


def _headline(job: Raw) -> Text:
    status, metadata = job.get("status") or {}, job["metadata"]
    state = str(status.get("state") or "Pending")
    text = Text.assemble((metadata["name"], "bold"), "  ", (state, _STYLES.get(state, "bold red")))
    text.append(f"  namespace {metadata['namespace']}", style="dim")
    if (attempt := status.get("attempt") or 1) > 1:
        text.append(f"  attempt {attempt}", style="yellow")
    if restarts := (status.get("server") or {}).get("restarts"):
        text.append(f"  server restarted {restarts} ×", style="yellow")
    return text


def _round_text(job: Raw) -> str:
    rounds = _progress(job).get("totalRounds") or job["spec"]["workflow"]["rounds"]
    return f"round {_progress(job).get('completedRounds') or 0}/{rounds}"


def _round_bar(job: Raw) -> RenderableType:
    progress = _progress(job)
    total = progress.get("totalRounds") or job["spec"]["workflow"]["rounds"]
    row = Table.grid(padding=(0, 2), expand=True)
    row.add_column(no_wrap=True)
    row.add_column(ratio=1)
    row.add_column(no_wrap=True)
    timing = []
    if seconds := float(progress.get("lastRoundSeconds") or 0):
        timing.append(f"last round {seconds_text(seconds)}")
    if eta := progress.get("etaSeconds"):
        timing.append(f"eta {seconds_text(eta)}")
    bar = ProgressBar(total=max(total, 1), completed=progress.get("completedRounds") or 0, complete_style="cyan")
    row.add_row(_round_text(job), bar, "  ".join(timing))
    return row


def _facts(job: Raw) -> Text | None:
    progress, text = _progress(job), Text()
    for name, value in _metrics(job):
        text.append(f"{name} ", style="dim").append(value, style="bold").append("  ")
    for name, key in (("in", "bytesIn"), ("out", "bytesOut")):
        if progress.get(key):
            text.append(f"{name} ", style="dim").append(bytes_text(progress[key])).append("  ")
    text.rstrip()
    return text if text else None


def _course(progress: Raw) -> list[str]:
    return contribution.course(progress.get("leader", ""), progress.get("term", 0), progress.get("order", ()))


def _site_table(sites: list[Raw]) -> Table:
    """Return a table with a row per site, without empty columns."""
    restarts = any(site.get("restarts") for site in sites)
    examples = contribution.has_example_counts(site.get("examples") or 0 for site in sites)
    table = Table(box=None, pad_edge=False, header_style="dim")
    table.add_column("site", no_wrap=True)
    table.add_column("state", no_wrap=True)
    if examples:
        table.add_column("examples", justify="right", no_wrap=True)
    if restarts:
        table.add_column("restarts", justify="right", no_wrap=True)
    own = contribution.columns([(site.get("examples") or 0, from_json(Contribution, site)) for site in sites])
    for header in own:
        table.add_column(header, justify="right", no_wrap=True)
    table.add_column("why", overflow="fold")
    whys = _distinct_whys(sites)
    for at, site in enumerate(sites):
        state = _state(site)
        cells = [Text(site["name"]), Text(state, style=_STYLES.get(state, "bold red"))]
        if examples:
            cells.append(Text(count_text(site["examples"]) if site.get("examples") else ""))
        if restarts:
            cells.append(Text(str(site["restarts"]) if site.get("restarts") else "", style="yellow"))
        table.add_row(*cells, *(texts[at] for texts in own.values()), Text(whys[at]))
    return table


def _distinct_whys(sites: Sequence[Raw]) -> list[str]:
    """Return each site's cause, or the name of the first site with the same one."""
    first: dict[str, str] = {}
    found = []
    for site in sites:
        why = _why(site)
        _, message = _cause(site)
        found.append(f"same as {first[why]}" if message and why in first else why)
        first.setdefault(why, site["name"])
    return found


def _troubled_sites(sites: Sequence[Raw]) -> dict[str, list[str]]:
    """Return the names of the sites that do not run, by reason."""
    troubled: dict[str, list[str]] = {}
    for site in sites:
        if site.get("state") != "Running" and site.get("reason"):
            troubled.setdefault(site["reason"], []).append(site["name"])
    return troubled


def _site_remedies(job: Raw, sites: Sequence[Raw]) -> list[Text]:
    """Return the remedies for sites that do not run, one line per reason."""
    return [
        Text(f"  → {', '.join(names[:4])}{' …' if len(names) > 4 else ''}: {text}", style="cyan")
        for reason, names in _troubled_sites(sites).items()
        if (text := _site_remedy(reason, ended=_has_ended(job)))
    ]


def _site_remedy(reason: str, *, ended: bool) -> str:
    """Return the remedy for a reason of a SiteJob, or for one that the hub gives a site."""
    of_hub = SITE_REASONS[reason].remedy(ended=ended) if reason in SITE_REASONS else ""
    of_site = (remedy(kind, reason, SITE_JOB_CONDITIONS, ended=ended) for kind in SITE_JOB_CONDITIONS)
    return next(filter(None, of_site), of_hub)


def _standing(site: Raw) -> str:
    why = _why(site)
    return _state(site) + (f": {why}" if why else "")


def _state(site: Raw) -> str:
    """Return the site's state in the round if its script runs, else the state of its pods."""
    state = str(site.get("state") or "Pending")
    return str(site.get("training") or state) if state == "Running" else state


def _why(site: Raw) -> str:
    return ": ".join(part for part in _cause(site) if part)


def _cause(site: Raw) -> tuple[str, str]:
    """Return the reason and the message to show for a site; either may be ""."""
    if site.get("state") == "Running":
        is_current = site.get("training") == "Lost" or site.get("reason") == "BatchJobs"  # else of a past failure
        return "", one_line(site.get("trainingMessage") or (site.get("message") if is_current else "") or "")
    reason = site.get("reason") or ""
    if reason in ("", "NotStarted", "Pending", "Suspended", "Succeeded") and not site.get("message"):
        return "", ""
    return one_line(reason), one_line(site.get("message") or "")


def _obstacle(obstacle: Obstacle) -> Text:
    return _told(obstacle.kind, obstacle.reason, "bold red", obstacle.message, obstacle.remedy)


def _told(kind: str, reason: str, style: str, message: str, todo: str) -> Text:
    text = Text.assemble((kind, "bold"), ": ", (reason, style))
    if message:
        text.append(f": {message}")
    if todo:
        text.append(f"\n  → {todo}", style="cyan")
    return text


def _progress(job: Raw) -> Raw:
    return (job.get("status") or {}).get("progress") or {}


def _metrics(job: Raw) -> list[tuple[str, str]]:
    found: Iterator[Raw] = iter((job.get("status") or {}).get("metrics") or ())
    return [(one_line(metric["name"]), one_line((metric.get("value") or "") + _of(metric))) for metric in found][
        :_METRICS
    ]


def _of(metric: Raw) -> str:
    return f" (of {plural(metric['sites'], 'site')})" if metric.get("sites") else ""


def _sites(job: Raw) -> list[Raw]:
    return list((job.get("status") or {}).get("sites") or ())
