"""The lines of completed rounds, for output without a terminal.

A status has only the scores of the newest round, and several short rounds may end between two statuses. The scores of
those rounds come from the run's history.
"""

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedjob.base.text.formatting import metric_text, name_text, seconds_text
from fedjob.errors import StateError
from fedjob.results.trackers.source import Replaced, Tail
from fedjob.telemetry import contribution, coverage
from fedjob.telemetry.records import HISTORY_FILE, RoundRecord, Status

METRICS_IN_LINE = 4
ROUNDS_IN_FULL = 100  # later rounds may share a line, so that thousands of quick rounds do not flood a log


class History:
    """The training rounds in the growing history file of a run."""

    def __init__(self, run_folder: Path) -> None:
        self._tail = Tail(run_folder / HISTORY_FILE, RoundRecord)
        self._unshown: dict[int, RoundRecord] = {}

    def take(self, rounds: range) -> list[RoundRecord]:
        """Return the records of these rounds, as far as they can be read. Call it with ascending ranges."""
        # The report names a damaged history at the end of the run.
        with suppress(OSError, Replaced, StateError):
            for record in self._tail.read(final=False):
                if record.kind == "Train" and record.round >= rounds.start:
                    self._unshown[record.round] = record  # of a round that a crash repeated, the last record counts
        return [self._unshown.pop(number) for number in rounds if number in self._unshown]


def find_new_rounds(previous: Status | None, current: Status) -> range:
    """Return the rounds, counted from 0, that this server process has completed between two statuses."""
    shown = previous.progress.completed_rounds if previous else 0
    return range(max(shown, current.progress.recalled_rounds), current.progress.completed_rounds)


def describe_rounds(previous: Status | None, current: Status, records: Sequence[RoundRecord]) -> list[str]:
    """Return the lines of the rounds that were completed between two statuses. records: of `find_new_rounds`."""
    progress = current.progress
    lines = []
    shown = previous.progress.completed_rounds if previous else 0
    if shown < min(progress.recalled_rounds, progress.completed_rounds):
        which = "round 1" if progress.recalled_rounds == 1 else f"rounds 1-{progress.recalled_rounds}"
        lines.append(f"{which} of {progress.total_rounds} already completed")

    new = find_new_rounds(previous, current)
    if not new:
        return lines
    if len(records) < len(new):  # without a history, only the newest round is known
        return [*lines, _format_line(current, _metrics_of_round(current))]

    first_shared = progress.recalled_rounds + ROUNDS_IN_FULL
    groups = [[record] for record in records if record.round < first_shared]
    if later := [record for record in records if record.round >= first_shared]:
        groups.append(later)
    return lines + [_describe_group(current, group) for group in groups]


def format_metrics(status: Status, stated: int = 0) -> list[tuple[str, str]]:
    """Return the first means, each with its number of sites if it lacks some. stated: a number that the line has."""
    of = {
        name: f" ({n} of {len(status.training_sites)} sites)" for name, n in status.metric_sites.items() if n != stated
    }
    first = list(status.metrics.items())[:METRICS_IN_LINE]
    return [(name_text(name), metric_text(value) + of.get(name, "")) for name, value in first]


def _metrics_of_round(status: Status) -> list[tuple[str, str]]:
    if status.evaluation and status.evaluation.complete:  # the status has the final model's metrics
        return []
    return format_metrics(status, status.progress.contributors)


def _describe_group(current: Status, records: Sequence[RoundRecord]) -> str:
    """Return one line for consecutive rounds: the newest scores, and their range over these rounds."""
    status = _rewind(current, records[-1])
    if len(records) == 1:
        return _format_line(status, _metrics_of_round(status))

    values: dict[str, list[float]] = {}
    for record in records:
        for name, value in record.metrics.items():
            values.setdefault(name, []).append(value)
    first = list(values.items())[:METRICS_IN_LINE]
    metrics = [(name_text(name), _format_range(series)) for name, series in first]
    return _format_line(status, metrics, rounds=len(records))


def _format_range(values: Sequence[float]) -> str:
    newest = metric_text(values[-1])
    ordered = sorted(values, key=lambda value: (math.isnan(value), value))  # NaN last, so that it shows
    lowest, highest = metric_text(ordered[0]), metric_text(ordered[-1])
    return newest if lowest == highest else f"{newest} (min {lowest}, max {highest})"


def _rewind(current: Status, record: RoundRecord) -> Status:
    """Return the status as it was when the round of `record` ended."""
    is_newest = record.round + 1 == current.progress.completed_rounds
    progress = replace(
        current.progress,
        completed_rounds=record.round + 1,
        contributors=len(record.contributors),
        leader=record.details.leader,
        term=record.details.term,
        order=record.details.order,
        last_round_seconds=record.seconds,
        eta_seconds=current.progress.eta_seconds if is_newest else None,
    )
    metric_sites = {name: len(sites) for name, sites in coverage.metric_sites(record).items()}
    return replace(current, progress=progress, metrics=record.metrics, metric_sites=metric_sites, evaluation=None)


def _format_line(status: Status, metrics: Sequence[tuple[str, str]], rounds: int = 1) -> str:
    """Return the line of the last completed round, or of the last several."""
    progress = status.progress
    last = progress.completed_rounds
    which = f"round {last}" if rounds == 1 else f"rounds {last - rounds + 1}-{last}"
    facts = [f"{which}/{progress.total_rounds}"]
    facts += [f"{name} {value}" for name, value in metrics]
    facts.append(f"sites {progress.contributors}/{len(status.training_sites)}")
    facts += contribution.course(progress.leader, progress.term, progress.order)
    facts.append(seconds_text(progress.last_round_seconds))
    if progress.eta_seconds is not None and last < progress.total_rounds:
        facts.append(f"eta {seconds_text(progress.eta_seconds)}")
    return "  ".join(facts)
