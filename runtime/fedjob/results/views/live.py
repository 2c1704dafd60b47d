"""Progress of a local run: a live view in a terminal, plain lines elsewhere, and the final table.

All functions but `watch` turn one or two `Status` values into text, without a clock or a terminal.
Colours go through rich, which honours NO_COLOR; no fact depends on colour alone.
"""

import logging
import math
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from fedjob.base.screen import Harmless
from fedjob.base.screen import console as filtered
from fedjob.base.text.absences import DEATHS
from fedjob.base.text.formatting import (
    bytes_text,
    names_text,
    plural,
    rate_text,
    seconds_text,
)
from fedjob.base.text.sanitize import one_line
from fedjob.results.report.summary import read_outcome, short_message
from fedjob.results.views.final_table import Summary
from fedjob.results.views.live_sites import SITES_IN_FULL, explain_state, site_view
from fedjob.results.views.round_lines import METRICS_IN_LINE, History, describe_rounds, find_new_rounds, format_metrics
from fedjob.results.views.warning_lines import WarningLines
from fedjob.telemetry import contribution
from fedjob.telemetry.coverage import OVERLAP_LEGEND, ROUND_LEGEND
from fedjob.telemetry.records import RoundRecord, SiteStatus, Status

Latest = Callable[[], Status | None]

_REFRESH_SECONDS = 0.2  # the shortest interval at which the server writes its status
_RATE_WINDOW_SECONDS = 5.0  # long enough for a steady rate, short enough to show a stall
_SILENT_SECONDS = 5.0  # a status older than this is flagged
_GATHER_SECONDS = 10.0  # for which plain lines gather the changes of many sites
_SITE_LINES = 6  # at a time

_JOB_STYLE: Mapping[str, str] = {
    "Starting": "cyan",
    "Running": "cyan",
    "Complete": "green",
    "Failed": "bold red",
    "Interrupted": "yellow",
}


@contextmanager
def showing(latest: Latest, console: Console | None = None, run_folder: Path | None = None) -> Iterator[None]:
    """Show a run's progress during the `with` block, and its last status at the end. Arguments: as for `watch`."""
    stop = threading.Event()
    console = console or filtered()
    shares_terminal = console.is_terminal and sys.stderr is not None and sys.stderr.isatty()
    thread = threading.Thread(
        target=_watch_while_heard, args=(latest, stop, console, run_folder), name="live-view", daemon=True
    )
    thread.start()
    try:
        with _logging_above_view(console) if shares_terminal else nullcontext():
            yield
    finally:
        stop.set()
        thread.join()


class _ConsoleHandler(logging.Handler):
    def __init__(self, console: Console) -> None:
        super().__init__()
        self._console = console

    def emit(self, record: logging.LogRecord) -> None:
        with suppress(OSError):
            self._console.print(Text(self.format(record)), soft_wrap=True)


@contextmanager
def _logging_above_view(console: Console) -> Iterator[None]:
    """Print the runner's messages through the console. The view's next refresh would erase lines that bypass it."""
    handler = _ConsoleHandler(console)
    log = logging.getLogger("fedjob.local")
    propagated = log.propagate
    log.propagate = False
    log.addHandler(handler)
    try:
        yield
    finally:
        log.removeHandler(handler)
        log.propagate = propagated


def _watch_while_heard(latest: Latest, stop: threading.Event, console: Console, run_folder: Path | None) -> None:
    """Watch until the output is closed, which does not stop the job."""
    warnings = WarningLines()

    def say(found: list[str]) -> None:
        for line in found:  # in a terminal, they stay above the live view
            console.print(Text(one_line(line), style="yellow"), soft_wrap=True)

    def after_warnings() -> Status | None:
        if (status := latest()) is not None:
            say(warnings.due(status, time.monotonic()))
        return status

    with suppress(OSError):
        watch(after_warnings, stop, console, run_folder)
        stop.wait()  # scripts may warn after the job's end
        if (status := latest()) is not None:
            say(warnings.last(status))


def watch(latest: Latest, stop: threading.Event, console: Console, run_folder: Path | None = None) -> Status | None:
    """Show the job's status until the job has ended or `stop` is set, and return the last status shown.

    latest: returns the newest status, None while there is none. Called about five times a second.
    run_folder: whose history has the scores of the rounds that end between two statuses.
    """
    if console.is_terminal:
        return _watch_terminal(latest, stop, console)
    return _watch_plain(latest, stop, console, History(run_folder) if run_folder else None)


def _watch_plain(latest: Latest, stop: threading.Event, console: Console, history: History | None) -> Status | None:
    shown: Status | None = None
    gathered = GatheredLines()
    legend = ""
    stopped = False
    while True:
        current = latest() or shown
        if current is not None:
            new = find_new_rounds(shown, current)
            records = history.take(new) if history and new else []
            fitting = _choose_legend(current, records)
            for line in gathered.lines(shown, current, math.inf if stopped else time.monotonic(), records):
                if fitting and line.startswith(("round ", "rounds ")) and legend not in (fitting, OVERLAP_LEGEND):
                    legend = fitting
                    console.print(legend, highlight=False, soft_wrap=True)
                console.print(line, markup=False, highlight=False, soft_wrap=True)
            shown = current
        if stopped or (shown is not None and shown.ended):
            return shown
        stopped = stop.wait(_REFRESH_SECONDS)  # then one more turn: the last status is written late


def _watch_terminal(latest: Latest, stop: threading.Event, console: Console) -> Status | None:
    recent: deque[Status] = deque()
    stopped = False
    with Live(console=console, auto_refresh=False, vertical_overflow="crop") as view:
        while True:
            current = latest()
            if current is not None and (not recent or current.updated_at != recent[-1].updated_at):
                recent.append(current)
            while recent and recent[-1].updated_at - recent[0].updated_at > _RATE_WINDOW_SECONDS:
                recent.popleft()
            view.update(
                Harmless(render(recent, now=time.time(), height=console.height, width=console.width)), refresh=True
            )
            if stopped or (recent and recent[-1].ended):
                return recent[-1] if recent else None
            stopped = stop.wait(_REFRESH_SECONDS)


# ---------------------------------------------------------------- plain lines


def lines(previous: Status | None, current: Status) -> list[str]:
    """Return one line per event between two statuses: of the job, its conditions, sites and rounds."""
    return GatheredLines().lines(previous, current, math.inf)


class GatheredLines:
    """The lines of a run. Many sites change one after the other, so their changes wait to share lines."""

    def __init__(self) -> None:
        self._changes: dict[str, list[str]] = {}
        self._due = math.inf

    def lines(
        self, previous: Status | None, current: Status, now: float, records: Sequence[RoundRecord] = ()
    ) -> list[str]:
        """Return the lines to print now.

        now: seconds of any clock; infinite for the last status. records: of the rounds between the two statuses.
        """
        before = {site.name: site for site in previous.sites} if previous else {}
        for site in current.sites:
            for change in _changes(before.get(site.name, SiteStatus(site.name)), site, current.ended):
                self._changes[change] = [*self._changes.pop(change, ()), site.name]  # the newest change last
                self._due = min(self._due, now + _GATHER_SECONDS)
        first = [line for part in (_job_began, _condition_lines) for line in part(previous, current)]
        last = describe_rounds(previous, current, records)
        last += _evaluation_lines(previous, current) + _job_ended(previous, current)
        few = len(current.sites) <= SITES_IN_FULL
        if few or first or last or now >= self._due:
            told, self._changes, self._due = _site_lines(self._changes, None if few else _SITE_LINES), {}, math.inf
            return [
                one_line(line) for line in ((*first, *told, *last) if few or not previous else (*told, *first, *last))
            ]
        return []


def _job_began(previous: Status | None, current: Status) -> list[str]:
    if current.ended or (previous is not None and previous.state == current.state):
        return []
    facts = [f"job {current.job.name} {current.state.lower()}"]
    if previous is None:
        facts += [plural(current.progress.total_rounds, "round"), plural(len(current.sites), "site")]
        if current.job.attempt > 1:
            facts.append(f"attempt {current.job.attempt}")
    return ["  ".join([*facts, *_why(current)])]


def _job_ended(previous: Status | None, current: Status) -> list[str]:
    if not current.ended or (previous is not None and previous.state == current.state):
        return []
    why = [] if current.state == "Failed" else _why(current)  # a failure's cause is the command's last line
    return ["  ".join([f"job {current.job.name} {current.state.lower()}", *why])]


def _why(status: Status) -> list[str]:
    message = short_message(status) if len(status.sites) > SITES_IN_FULL else status.message
    return [": ".join(part for part in (status.reason, message) if part)] if status.reason else []


def _condition_lines(previous: Status | None, current: Status) -> list[str]:
    before = set(previous.conditions) if previous else set()
    began = [each.text for each in current.conditions if each not in before]
    if current.state == "Failed":  # its conditions end with it
        return began
    over = {each.type for each in before} - {each.type for each in current.conditions}
    return began + [f"{name} resolved" for name in sorted(over)]


def _evaluation_lines(previous: Status | None, current: Status) -> list[str]:
    before, now = previous.evaluation if previous else None, current.evaluation
    if now is None or (before is not None and before.complete == now.complete):
        return []
    if not now.complete:
        return ["final evaluation started"]
    metrics = format_metrics(current, now.contributors) if now.contributors else []
    facts = ["final evaluation", *(f"{name} {value}" for name, value in metrics)]
    return ["  ".join([*facts, f"sites {now.contributors}/{len(current.training_sites)}", seconds_text(now.seconds)])]


def _site_lines(changes: Mapping[str, Sequence[str]], most: int | None) -> list[str]:
    """Return a line for each change with its sites; at most so many, and one that counts the rest."""
    sites = {change: sorted(set(names)) if most else names for change, names in changes.items()}
    told = [
        f"site {names[0]} {change}" if len(names) == 1 else f"{len(names)} sites {change}: {names_text(names)}"
        for change, names in sites.items()
    ]
    more = len(told[most:]) if most else 0
    return told[:most] + [f"{plural(more, 'more change')} of sites: see logs/server.log"] * bool(more)


def _changes(before: SiteStatus, now: SiteStatus, ended: bool) -> Iterator[str]:
    """Yield a site's change of state, but for its script's death: `supervision` logs that, with the log file."""
    if now.state == before.state:
        return
    if now.state in ("Lost", "Refused", "Declined") or (now.state == "Left" and not ended):
        has_died = now.cause is not None and now.cause.reason in DEATHS
        is_restarted = now.state == "Lost" and now.restarts > before.restarts
        if not (has_died or is_restarted):
            yield now.state.lower() + (f": {explain_state(now)}" if now.message else "")
    elif before.state == "Absent" and now.state != "Left":
        yield "connected"
    elif before.state == "Lost" and now.state not in ("Absent", "Left"):
        yield "reconnected"


# ---------------------------------------------------------------- the view in a terminal


def render(recent: Sequence[Status], *, now: float, height: int = 40, width: int = 80) -> RenderableType:
    """Return the view of the newest status in `recent`; the oldest one is the base of transfer rates.

    now: seconds since the epoch. height, width: of the terminal, in lines and cells. Sites that do not fit are
    summarized.
    """
    if not recent:
        return Text("waiting for the server to start …", style="dim")
    status = recent[-1]
    parts: list[RenderableType] = [_headline(status, now), _round_bar(status), _facts(recent)]
    if status.metrics and not status.ended:  # the summary of an ended job says more
        parts.append(Text(_choose_legend(status), style="dim", no_wrap=True, overflow="ellipsis"))
    if course := contribution.course(status.progress.leader, status.progress.term, status.progress.order):
        parts.append(Text(f"last round: {'  '.join(course)}", no_wrap=True, overflow="ellipsis"))
    if status.sites:
        taken = len(filtered(width=width).render_lines(Group(*parts), pad=False))
        parts += [Text(""), *site_view(status, height - taken - 1, width)]
    return Group(*parts)


def _choose_legend(status: Status, records: Sequence[RoundRecord] = ()) -> str:
    """Return what the metrics of a status and of its new rounds score; "" if there are none."""
    if records:
        is_estimated = any(record.metrics and record.details.overlaps for record in records)
    else:
        is_estimated = any(basis.model == "Estimated" for basis in status.bases.values())
    if is_estimated:
        return OVERLAP_LEGEND
    return ROUND_LEGEND if status.metrics else ""


def _headline(status: Status, now: float) -> RenderableType:
    line = Text.assemble((status.job.name, "bold"), "  ", (status.state, _JOB_STYLE.get(status.state, "")))
    if status.job.attempt > 1:
        line.append(f"  attempt {status.job.attempt}", style="yellow")
    silent = now - status.updated_at
    if not status.ended and silent > _SILENT_SECONDS:
        line.append(f"  no update from the server for {seconds_text(silent)}", style="yellow")
    for why in [] if status.state == "Failed" else _why(status):  # a failure's cause is the command's last line
        line.append(f"\n{why}", style=_JOB_STYLE.get(status.state, ""))
    for condition in status.conditions:
        line.append(f"\n{condition.text}", style="bold yellow")
    return line


def _round_bar(status: Status) -> RenderableType:
    progress = status.progress
    answered = sum(site.state == "Answered" for site in status.sites)
    # Within a round, the bar follows received results, not an estimate from the last round's time.
    within = answered / len(status.training_sites) if status.state == "Running" and status.training_sites else 0.0
    done, total = min(progress.completed_rounds + within, progress.total_rounds), progress.total_rounds
    label = f"round {progress.completed_rounds}/{progress.total_rounds}"
    if status.evaluation and not status.ended:
        done, total, label = answered, len(status.sites), "final evaluation"
    row = Table.grid(padding=(0, 2), expand=True)
    row.add_column(no_wrap=True)
    row.add_column(ratio=1)
    row.add_column(no_wrap=True)
    style = "green" if status.state == "Complete" else "cyan"
    bar = ProgressBar(total=max(total, 1), completed=done, complete_style=style, finished_style="green")
    row.add_row(label, bar, _timing(status))
    return row


def _timing(status: Status) -> str:
    progress = status.progress
    if status.ended:
        return f"last round {seconds_text(progress.last_round_seconds)}" if progress.completed_rounds else ""
    if status.evaluation:
        return seconds_text(status.evaluation.seconds)
    this_round = f"this round {seconds_text(progress.round_elapsed_seconds)}"
    if progress.eta_seconds is None:
        return this_round
    return f"{this_round}  eta {seconds_text(progress.eta_seconds)}"


def _facts(recent: Sequence[Status]) -> RenderableType:
    oldest, status = recent[0], recent[-1]
    line = Text()
    for name, value in format_metrics(status):
        line.append(f"{name} ", style="dim").append(value, style="bold").append("  ")
    if (more := len(status.metrics) + status.metrics_left_out - METRICS_IN_LINE) > 0:
        line.append(f"and {more} more  ", style="dim")
    elapsed = status.updated_at - oldest.updated_at
    for name, count, before in (
        ("in", status.bytes.in_, oldest.bytes.in_),
        ("out", status.bytes.out, oldest.bytes.out),
    ):
        line.append(f"{name} ", style="dim").append(bytes_text(count))
        if elapsed > 0 and not status.ended:
            line.append(f" ({rate_text(max(count - before, 0) / elapsed)})", style="dim")
        line.append("  ")
    line.rstrip()
    return line


# ---------------------------------------------------------------- the final table


def final_table(run_folder: Path) -> RenderableType:
    """Return the results of a run: a row per site and a last row "global", a column per metric and logged value.

    A site's metrics are its scores of the newest global model that it evaluated; a note says which model that is.
    Raises ValueError, naming the file, if a file in the run folder is corrupt.
    """
    return Summary(read_outcome(run_folder))


def saving_text(run_folder: Path) -> str:
    """Return the run's traffic and what reduced it, in one line; "" if nothing did."""
    travel = read_outcome(run_folder).travel
    if travel.whole == travel.moved:
        return ""
    savings = (
        (travel.include, "not sending frozen or excluded tensors"),
        (travel.dtype - travel.int8, "model.exchange.dtype"),
        (travel.int8, "Int8Diff"),
        (travel.deltas, "lossless deltas"),
    )
    saved = [f"{bytes_text(count)} by {cause}" for count, cause in savings if count]
    return f"{bytes_text(travel.moved)} transferred; saved {' and '.join(saved)}"
