"""The decisions of a nightly run, without I/O: which parts run, what counts as a pass, and what the tables say."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from harness.nightly.parts import Part

PASSED = "passed"
FAILED = "failed"
NOTHING_RAN = "nothing ran"
INTERRUPTED = "interrupted"
PENDING = "pending"

NO_TESTS_SELECTED = 5  # pytest's exit code


@dataclass(frozen=True)
class Checkout:
    """The state of the working tree. commit: "" outside a repository. changes: modified and untracked files."""

    commit: str
    changes: Sequence[str] = ()


@dataclass(frozen=True)
class Report:
    """What pytest says about one phase of a test.

    outcome: passed, failed or skipped; "" for a setup or teardown that has worked. reason: of a skip.
    """

    test: str
    outcome: str
    seconds: float
    reason: str = ""


@dataclass(frozen=True)
class Result:
    """How a part has ended. failures: IDs of tests. skips: reason -> number of tests."""

    state: str
    seconds: float = 0
    passed: int = 0
    failures: Sequence[str] = ()
    skips: Mapping[str, int] = field(default_factory=dict)


def why_not_recorded(checkout: Checkout, narrowed_by: Sequence[str]) -> str:
    """Return why a run neither records passes nor reuses them, or "". narrowed_by: variables that select tests."""
    if narrowed_by:
        return f"{' and '.join(narrowed_by)} may leave out tests"
    if not checkout.commit:
        return "this folder is not a git repository with a commit"
    if checkout.changes:
        return f"the tree differs from its commit in {', '.join(checkout.changes[:3])}"
    return ""


def describe_change(began: Checkout, current: Checkout) -> str:
    """Return why results stop counting for the clean checkout on which a run began, or ""."""
    if current.commit != began.commit:
        return "another commit was checked out during the run"
    return why_not_recorded(current, ())


def choose_parts(parts: Sequence[Part], names: Sequence[str], earlier: Mapping[str, Result]) -> list[Part]:
    """Return the named parts or, without names, those that have not passed. Raises ValueError for an unknown name."""
    by_name = {part.name: part for part in parts}
    if unknown := [name for name in names if name not in by_name]:
        raise ValueError(f"PART={','.join(unknown)}: no such part; expected {', '.join(by_name)}")
    if names:
        return [by_name[name] for name in dict.fromkeys(names)]
    passed = {name for name, result in earlier.items() if result.state == PASSED}
    return [part for part in parts if part.name not in passed]


def judge(exit_code: int, reports: Sequence[Report], seconds: float, *, interrupted: bool) -> Result:
    """Return the result of a part from the exit code of its command and the reports of its tests."""
    failures = sorted({report.test for report in reports if report.outcome == "failed"})
    passed = {report.test for report in reports if report.outcome == "passed"}.difference(failures)
    skip_reasons = {report.test: report.reason for report in reports if report.outcome == "skipped"}
    if interrupted:
        state = INTERRUPTED
    elif failures or exit_code not in (0, NO_TESTS_SELECTED):
        state = FAILED
    elif passed:
        state = PASSED
    else:
        state = NOTHING_RAN
    return Result(state, seconds, len(passed), failures, dict(Counter(skip_reasons.values())))


def seconds_by_test(reports: Sequence[Report]) -> dict[str, float]:
    """Return the duration of each test with its fixtures, the longest first."""
    totals: dict[str, float] = {}
    for report in reports:
        totals[report.test] = totals.get(report.test, 0) + report.seconds
    longest_first = sorted(totals, key=totals.__getitem__, reverse=True)
    return {test: round(totals[test], 1) for test in longest_first}


def is_success(results: Sequence[Result], *, narrowed: bool) -> bool:
    """Return whether a run exits with 0. A narrowed run may have no test to run in a part."""
    accepted = (PASSED, NOTHING_RAN) if narrowed else (PASSED,)
    return all(result.state in accepted for result in results)


def format_table(parts: Sequence[Part], results: Mapping[str, Result], last_seconds: Mapping[str, float]) -> str:
    """Return a row for each part, then the failed tests and the reasons of skips. last_seconds: on any commit."""
    width = max(len(part.name) for part in parts)
    rows = [f"{'part':{width}}  state        duration  passed  failed  skipped"]
    details = []
    for part in parts:
        result = results.get(part.name, Result(PENDING))
        duration = format_duration(result.seconds or last_seconds.get(part.name))
        row = f"{part.name:{width}}  {result.state:11}  {duration:>8}"
        if result.state != PENDING:
            row += f"  {result.passed:6}  {len(result.failures):6}  {sum(result.skips.values()):7}"
        rows.append(row)
        details += [f"{part.name}: failed: {test}" for test in result.failures]
        details += [f"{part.name}: {count} skipped: {reason}" for reason, count in result.skips.items()]
    return "\n".join([*rows, *details])


def format_total(parts: Sequence[Part], results: Mapping[str, Result], commit: str) -> str:
    """Return how many parts have passed on a commit."""
    passed = [part for part in parts if results.get(part.name, Result(PENDING)).state == PASSED]
    total = f"{len(passed)} of {len(parts)} parts have passed on {commit[:8]}"
    skipped = sum(sum(results[part.name].skips.values()) for part in passed)
    return f"{total}, with {skipped} skipped" if skipped else total


def format_duration(seconds: float | None) -> str:
    """Return a duration as minutes and seconds, or a dash for an unknown one."""
    if seconds is None:
        return "-"
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes}:{rest:02}"
