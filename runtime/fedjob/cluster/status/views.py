"""The view of a job on a cluster in a terminal.  PURE

Functions turn a FederatedJob, as the API server returns it, into text. No fact depends on colour alone.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Final

from rich.console import Group, RenderableType
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from ...base.text.formatting import bytes_text, count_text, seconds_text
from ...base.text.sanitize import one_line
from ...telemetry import contribution
from .job_view import ExternalResult, Headline, JobView, Obstacle, Raw, Score, SiteView, describe, summarize

_STYLES: Final[Mapping[str, str]] = {
    "Complete": "green", "Training": "cyan", "Starting": "cyan", "Running": "cyan", "Finished": "green",
    "Answered": "green", "Accepted": "green", "Suspended": "yellow", "Suspending": "yellow", "Pending": "yellow", "Restarting": "yellow",
    "Waiting": "dim", "WaitingForUpload": "yellow", "WaitingForJob": "yellow", "CopyingModel": "cyan",
    "Resuming": "yellow", "WaitingForSite": "yellow", "Removed": "dim", "WaitingForDecisions": "yellow", "Queued": "cyan",
    "SiteUnavailable": "yellow", "WaitingForPods": "yellow", "WaitingForNode": "yellow",
}  # fmt: skip
_METRICS = 4


def line(job: Raw) -> str:
    """Return the job's progress in one line."""
    view = summarize(job)
    facts = [view.state, _round_text(view)]
    if view.site_summary:
        facts.append(f"sites {view.site_summary}")
    facts += [text.plain for text in _write_scores(view.metrics)]
    facts += view.course
    if view.eta_seconds:
        facts.append(f"eta {seconds_text(view.eta_seconds)}")
    return "  ".join(facts)


def lines(before: Raw | None, now: Raw) -> list[str]:
    """Return the changes between two versions of a job, one line each."""
    new = describe(now, remedies=False)
    old = describe(before or {**now, "status": {}}, remedies=False)
    told = [] if before is not None and _gist(old) == _gist(new) else [line(now)]
    standings = {site.name: _standing(site) for site in old.sites}
    told += [f"site {site.name} {_standing(site)}" for site in new.sites if standings.get(site.name) != _standing(site)]
    known = {obstacle.text for obstacle in old.obstacles}
    told += [obstacle.text for obstacle in new.obstacles if obstacle.text not in known]
    told += [_write_external(result).plain for result in new.external if result not in old.external]
    if new.accepted and new.state == "Complete" and old.state != "Complete":
        told.append(_write_accepted(new).plain)
    if new.shortfall and not old.shortfall:
        told.append(new.shortfall)
    return told + [text for key, text in new.warnings.items() if key not in old.warnings]


def _gist(view: JobView) -> tuple[object, ...]:
    return view.state, view.completed_rounds, view.metrics[:_METRICS]


def _standing(site: SiteView) -> str:
    return site.state + (f": {site.why}" if site.why else "")


def render(job: Raw) -> RenderableType:
    """Return the whole view."""
    view = describe(job)
    parts: list[RenderableType] = [_headline(view)]
    if view.study:
        parts.append(Text(one_line(view.study.title)))
    if view.shortfall:
        parts.append(Text(view.shortfall, style="bold yellow"))
    parts.append(_round_bar(view) if view.total_rounds else Text(_round_text(view)))
    parts += _write_scores(view.metrics)
    parts += map(_write_external, view.external)
    if traffic := _write_traffic(view):
        parts.append(traffic)
    if view.initial_model:
        parts.append(Text(one_line(f"initial model: {view.initial_model.text}"), style="dim"))
    if view.course:
        parts.append(Text(f"last round: {'  '.join(view.course)}"))
    if view.sites:
        parts += [Text(""), _site_table(view.sites), *_site_remedies(view.sites)]
    if view.privacy:
        parts += [Text(""), *map(Text, view.privacy)]
    if view.accepted:
        parts += [Text(""), _write_accepted(view)]
    if view.obstacles:
        parts += [Text(""), *(_obstacle(obstacle, "bold red") for obstacle in view.obstacles)]
    if view.warnings:
        parts += [Text(""), *(Text(text, style="yellow") for text in view.warnings.values())]
    if view.ending:
        parts += [Text(""), _obstacle(view.ending, "green")]
    return Group(*parts)


def _write_accepted(view: JobView) -> Text:
    return Text(f"Accepted as intended: {'; '.join(view.accepted)}")


def _headline(view: JobView) -> Text:
    text = Text.assemble((view.name, "bold"), "  ", (view.state, _STYLES.get(view.state, "bold red")))
    text.append(f"  namespace {view.namespace}", style="dim")
    if view.attempt > 1:
        text.append(f"  attempt {view.attempt}", style="yellow")
    if view.server_restarts:
        text.append(f"  server restarted {view.server_restarts} ×", style="yellow")
    return text


def _round_text(view: Headline) -> str:
    return f"round {view.completed_rounds}/{view.total_rounds}" if view.total_rounds else "evaluation only"


def _write_scores(scores: Sequence[Score]) -> list[Text]:
    """Return the first scores, with a text for those in a row that have the same basis."""
    texts = []
    for basis, group in groupby(scores[:_METRICS], key=lambda score: score.basis):
        text = Text("  ").join(Text.assemble((f"{score.name} ", "dim"), (score.value, "bold")) for score in group)
        texts.append(text.append(f" ({basis})", style="dim") if basis else text)
    return texts


def _write_external(result: ExternalResult) -> Text:
    scores = Text("  ").join(_write_scores(result.metrics))
    missing = Text(f"no metrics ({result.reason})" if result.reason else "no metrics", style="yellow")
    return Text.assemble(f"{result.title}: ", scores or missing)


def _round_bar(view: JobView) -> RenderableType:
    row = Table.grid(padding=(0, 2), expand=True)
    row.add_column(no_wrap=True)
    row.add_column(ratio=1)
    row.add_column(no_wrap=True)
    timing = []
    if view.last_round_seconds:
        timing.append(f"last round {seconds_text(view.last_round_seconds)}")
    if view.eta_seconds:
        timing.append(f"eta {seconds_text(view.eta_seconds)}")
    bar = ProgressBar(total=max(view.total_rounds, 1), completed=view.completed_rounds, complete_style="cyan")
    row.add_row(_round_text(view), bar, "  ".join(timing))
    return row


def _write_traffic(view: JobView) -> Text | None:
    text = Text()
    for name, count in (("in", view.bytes_in), ("out", view.bytes_out)):
        if count:
            text.append(f"{name} ", style="dim").append(bytes_text(count)).append("  ")
    text.rstrip()
    return text if text else None


def _site_table(sites: Sequence[SiteView]) -> Table:
    """Return a table with a row per site, without empty columns."""
    restarts = any(site.restarts for site in sites)
    examples = contribution.has_example_counts(site.examples for site in sites)
    table = Table(box=None, pad_edge=False, header_style="dim")
    table.add_column("site", no_wrap=True)
    table.add_column("state", no_wrap=True)
    if examples:
        table.add_column("examples", justify="right", no_wrap=True)
    if restarts:
        table.add_column("restarts", justify="right", no_wrap=True)
    own = contribution.columns([(site.examples, site.contribution) for site in sites])
    for header in own:
        table.add_column(header, justify="right", no_wrap=True)
    table.add_column("why", overflow="fold")
    whys = _distinct_whys(sites)
    for at, site in enumerate(sites):
        cells = [Text(site.name), Text(site.state, style=_STYLES.get(site.state, "bold red"))]
        if examples:
            cells.append(Text(count_text(site.examples) if site.examples else ""))
        if restarts:
            cells.append(Text(str(site.restarts) if site.restarts else "", style="yellow"))
        table.add_row(*cells, *(texts[at] for texts in own.values()), Text(whys[at]))
    return table


def _distinct_whys(sites: Sequence[SiteView]) -> list[str]:
    """Return each site's cause, or the name of the first site with the same one."""
    first: dict[str, str] = {}
    found = []
    for site in sites:
        found.append(f"same as {first[site.why]}" if site.message and site.why in first else site.why)
        first.setdefault(site.why, site.name)
    return found


def _site_remedies(sites: Sequence[SiteView]) -> list[Text]:
    """Return the remedies for sites that do not run, one line per reason."""
    troubled: dict[tuple[str, str], list[str]] = {}
    for site in sites:
        if site.remedy:
            troubled.setdefault((site.trouble, site.remedy), []).append(site.name)
    return [
        Text(f"  → {', '.join(names[:4])}{' …' if len(names) > 4 else ''}: {remedy}", style="cyan")
        for (_, remedy), names in troubled.items()
    ]


def _obstacle(obstacle: Obstacle, style: str) -> Text:
    subject = obstacle.kind.removesuffix("Reached")  # "QuorumReached" would read as the opposite of the obstacle
    text = Text.assemble((subject, "bold"), ": ", (obstacle.reason, style))
    if obstacle.message:
        text.append(f": {obstacle.message}")
    if obstacle.remedy:
        text.append(f"\n  → {obstacle.remedy}", style="cyan")
    return text
