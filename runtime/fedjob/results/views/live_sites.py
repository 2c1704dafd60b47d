"""The sites in the live view: a row for each of a few, a summary of many."""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import cast

from rich.console import RenderableType
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from fedjob.base.failure import Failure
from fedjob.base.text.absences import explain
from fedjob.base.text.formatting import bytes_text, count_text, metric_text, name_text, names_text, plural
from fedjob.results.report.summary import IN_TROUBLE
from fedjob.telemetry import contribution
from fedjob.telemetry.records import SiteState, SiteStatus, Status

SITES_IN_FULL = 16  # above this, sites are summarized, whatever the terminal's height
_NOTES = 4
_AWAITED = 4  # sites that are named when they alone hold up the job
_STARTING = cast("SiteState", "Starting")  # only in this view
_SITE_STYLE: Mapping[str, str] = {
    _STARTING: "dim",
    "Absent": "dim",
    "Waiting": "dim",
    "Downloading": "cyan",
    "Training": "blue",
    "Uploading": "magenta",
    "Answered": "green",
    "Declined": "yellow",
    "Refused": "red",
    "Lost": "bold red",
    "Left": "dim",
}
_ORDER: tuple[SiteState, ...] = (
    "Lost", "Refused", "Declined", "Absent", "Downloading", "Training", "Uploading", "Answered", "Waiting", "Left",
)  # fmt: skip


@dataclass(frozen=True)
class _Column:
    """A column of the table of sites, with a cell for each site."""

    header: str
    cells: Sequence[RenderableType]


def site_view(status: Status, height: int, width: int) -> list[RenderableType]:
    """Return the sites and their messages. height, width: of the room for them, in lines and cells."""
    notes = _notes(status)[:_NOTES]
    if not status.ended:
        status = replace(status, sites=tuple(map(_mark_starting, status.sites)))
    if len(status.sites) <= min(SITES_IN_FULL, max(height - 1 - _NOTES, 1)):
        return [_site_table(status.sites, width), *([Text(""), *notes] if notes else [])]
    head = [*_counts(status.sites, width), *map(_cut, _summary(status))]
    if status.state == "Complete":  # the final table follows
        return [*head]
    foot = [Text(""), *map(_cut, notes)] if notes else []
    troubled = [site for site in status.sites if site.state in IN_TROUBLE or site.restarts or site.rounds.missed]
    troubled.sort(
        key=lambda site: (_urgency(site.state) if site.state in IN_TROUBLE else len(_ORDER), -site.rounds.missed)
    )
    room = max(height - len(head) - len(foot) - 3, 1)  # a blank line, the header, and the count of the rest
    table: list[RenderableType] = [Text(""), _site_table(troubled[:room], width, missed=True)] if troubled else []
    if len(troubled) > room:
        table.append(Text(f"and {len(troubled) - room} more", style="dim"))
    return [*head, *table, *foot]


def _mark_starting(site: SiteStatus) -> SiteStatus:
    """A site is not absent before it has failed or missed a round."""
    is_starting = site.state == "Absent" and not (site.message or site.rounds.missed)
    return replace(site, state=_STARTING) if is_starting else site


def _site_table(sites: Sequence[SiteStatus], width: int, *, missed: bool = False) -> Table:
    """Return a table with a row per site, without columns that are empty or do not fit `width`.

    missed: whether to show the rounds since each site's last result.
    """
    name_width = 24 if width >= 84 else 17
    room = width - name_width - 29  # 29 for state and transfer
    columns = _optional_columns(sites, room, name_width, missed=missed)

    table = Table(box=None, pad_edge=False, header_style="dim", expand=False)
    table.add_column("site", no_wrap=True)
    table.add_column("state", no_wrap=True, min_width=11)
    table.add_column("transfer", no_wrap=True, min_width=14)
    for column in columns:
        table.add_column(Text(column.header), justify="right", no_wrap=True)
    for row, site in enumerate(sites):
        name = Text(name_text(site.name, name_width))
        optional_cells = [column.cells[row] for column in columns]
        table.add_row(name, _state_text(site.state), _transfer(site), *optional_cells)
    return table


def _optional_columns(sites: Sequence[SiteStatus], room: int, name_width: int, *, missed: bool) -> list[_Column]:
    """Return the columns that have values and fit into `room` cells, in the order in which they are shown."""
    participation = contribution.columns([(site.examples, site.contribution) for site in sites])
    if missed and any(site.rounds.missed for site in sites):
        participation = {"missed in a row": _missed_cells(sites), **participation}
    columns = {
        "examples": _examples_column(sites),
        "metric": _metric_column(sites),
        "restarts": _restarts_column(sites),
    }
    columns |= {header: _Column(header, cells) for header, cells in participation.items()}
    is_wanted = _choose_columns(sites, participation, room, name_width)
    return [column for name, column in columns.items() if is_wanted[name]]


def _missed_cells(sites: Sequence[SiteStatus]) -> tuple[str, ...]:
    return tuple(str(site.rounds.missed or "") for site in sites)


def _examples_column(sites: Sequence[SiteStatus]) -> _Column:
    return _Column("examples", [count_text(site.examples) if site.examples else "" for site in sites])


def _metric_column(sites: Sequence[SiteStatus]) -> _Column:
    """Return the column of the first metric that any site has."""
    metric = next((name for site in sites for name in site.metrics), "")
    cells = [metric_text(site.metrics[metric]) if metric in site.metrics else "" for site in sites]
    return _Column(name_text(metric, 12), cells)


def _restarts_column(sites: Sequence[SiteStatus]) -> _Column:
    return _Column("restarts", [Text(str(site.restarts), style="yellow") if site.restarts else "" for site in sites])


def _choose_columns(
    sites: Sequence[SiteStatus], own: Mapping[str, Sequence[str]], room: int, longest: int
) -> dict[str, bool]:
    """Return whether each optional column has values and fits the room. longest: the width that a name may take."""
    wanted = {
        "restarts": any(site.restarts for site in sites),
        "examples": contribution.has_example_counts(site.examples for site in sites),
        "metric": any(site.metrics for site in sites),
    }
    for name, needed in (("restarts", 10), ("examples", 10), ("metric", 14)):
        wanted[name] = wanted[name] and room >= needed
        room -= needed * wanted[name]
    room += max(longest - max(len(name) for name in ("site", *(site.name for site in sites))), 0)
    for name, texts in own.items():
        room -= max(map(len, (name, *texts))) + 2
        wanted[name] = room >= 0
    return wanted


def _notes(status: Status) -> list[Text]:
    """Return the sites' messages, for below their table: a column at 80 cells would leave them eight characters.

    Equal messages are merged. Those that a failed job's message repeats are left out.
    """
    names: dict[tuple[SiteState, str], list[str]] = {}
    for site in status.sites:
        is_repeated = status.state == "Failed" and explain(site.cause or site.message) in status.message
        if site.message and not is_repeated:
            names.setdefault((site.state, explain_state(site)), []).append(site.name)
    return [
        Text.assemble(f"{names_text(each)} ", _state_text(state), f": {message}")
        for (state, message), each in names.items()
    ]


def explain_state(site: SiteStatus) -> str:
    """Return why a site is in its state, without a reason that only repeats the state."""
    return Failure.from_text(explain(site.cause or site.message), site.state).message


def _state_text(state: SiteState) -> Text:
    return Text(state.lower(), style=_SITE_STYLE.get(state, ""))


def _transfer(site: SiteStatus) -> RenderableType:
    if not site.total_bytes or site.state not in ("Downloading", "Uploading"):
        return ""
    row = Table.grid(padding=(0, 1))
    bar = ProgressBar(total=site.total_bytes, completed=site.done_bytes, width=8,
                      complete_style=_SITE_STYLE[site.state], finished_style=_SITE_STYLE[site.state])  # fmt: skip
    row.add_row(bar, f"{100 * site.done_bytes // site.total_bytes:3d} %")
    return row


def _counts(sites: Sequence[SiteStatus], width: int) -> list[Text]:
    """Return the lines that count the sites by state."""
    lines = [Text(f"{len(sites)} sites")]
    for state, count in sorted(Counter(site.state for site in sites).items(), key=lambda each: _urgency(each[0])):
        share = Text(f"{count} {state.lower()}", style=_SITE_STYLE.get(state, ""))
        if len(lines[-1]) + 3 + len(share) > width:
            lines.append(share)
        else:
            lines[-1] = Text.assemble(lines[-1], "   ", share)
    return lines


def _summary(status: Status) -> Iterator[Text]:
    """Yield the range of the first metric, the sum of all transfers, and the last sites that the job waits for."""
    metric = next(iter(status.metrics), "")
    scores = sorted(
        (site.metrics[metric], site.name) for site in status.sites if math.isfinite(site.metrics.get(metric, math.nan))
    )
    if scores:
        low, high = (f"{metric_text(value)} ({name_text(site)})" for value, site in (scores[0], scores[-1]))
        yield Text(f"{name_text(metric)} from {low} to {high}")
    moving = [site for site in status.sites if site.state in ("Downloading", "Uploading") and site.total_bytes]
    if moving:
        done, total = sum(site.done_bytes for site in moving), sum(site.total_bytes for site in moving)
        yield Text(f"{bytes_text(done)} of {bytes_text(total)} in {plural(len(moving), 'transfer')}", style="dim")
    awaited = [
        site.name
        for site in status.sites
        if site.state in (_STARTING, "Absent", "Downloading", "Training", "Uploading")
    ]
    if 0 < len(awaited) <= _AWAITED and not status.ended:
        yield Text(f"waiting for {names_text(awaited)}", style="dim")


def _cut(line: Text) -> Text:
    """Keep a text on one line, so that the view's height is known."""
    line.no_wrap, line.overflow = True, "ellipsis"
    return line


def _urgency(state: SiteState) -> int:
    return _ORDER.index(state) if state in _ORDER else len(_ORDER)
