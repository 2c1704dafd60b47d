"""The experiment in forks of the script's process.  PURE

Every fork starts from the same state, so schedules, counters and the script's own generators explain no difference.
"""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import replace

from .experiment import (
    Batches,
    Fault,
    Outcome,
    choose_batches,
    choose_dropped,
    find_coupling,
    measure_rate_change,
    selects_records,
)
from .observation import Observation, measure_change

# Yields the batches for one fork, and is sent an observation for each that the script got through.
Probing = Generator[list[list[int]], list[Observation], Outcome | None]


def examine(size: int) -> Probing:
    """Run the experiment with a batch of this size. Returns None if the script does not work in a fork."""
    choices = choose_batches(size)
    outcome = yield from _examine_in_one_fork(choices)
    if outcome is None:
        outcome = yield from _examine_in_separate_forks(choices)
    return outcome


def _examine_in_one_fork(choices: list[Batches]) -> Probing:
    """Return the outcome if all batches agree in one fork, as for most scripts; else None. Forks are slow."""
    first = choices[0]
    # The unusual record comes late, to show a running maximum. The repeated pair shows any other state.
    choices = choices[::-1]
    wanted = [*(batches.pair for batches in choices), first.neighbor, first.whole, choices[0].pair]
    seen = yield wanted
    if len(seen) < len(wanted):
        return None
    *pairs, neighbor, whole, again = seen
    if _differ(pairs[0], again) or any(_differ_in_rates(whole, other) for other in seen):
        return None
    for batches, pair in zip(choices, pairs, strict=True):
        if find_coupling(batches, pair, whole, neighbor):
            return None
    if selects_records(pairs[::-1]) or choose_dropped(first, whole):
        return None
    return Outcome(whole, pairs[-1])


def _examine_in_separate_forks(choices: list[Batches]) -> Probing:
    """Compare only steps that have the same number of iterations before them."""
    batch = choices[0].whole
    copies_of_one = batch[-1:] * len(batch) if len(batch) > 1 else choices[0].neighbor

    after_itself = yield [batch, batch]
    if not after_itself:
        return None
    after_copies = yield [copies_of_one, batch]
    neighbors = yield [choices[0].neighbor]
    if not (after_copies and neighbors):
        return None
    whole, copies, neighbor = after_itself[0], after_copies[0], neighbors[0]

    # A generator of the script's own shows only by its effect: each iteration differs, and so does each row.
    repeats = len(after_itself) == 2 and not _differ(whole, after_itself[1])
    if not repeats and copies.spread > copies.tolerance(copies).common:
        whole = replace(whole, draws_tensors=True)

    fault = _find_state(after_itself, after_copies, draws_rows=whole.draws_tensors)
    pairs: list[Observation] = []
    if fault is None:
        fault, pairs = yield from _compare_pairs(choices, whole, neighbor)
    contrast = pairs[-1] if pairs else copies
    if fault is None and any(_differ_in_rates(whole, other) for other in (copies, neighbor, contrast)):
        fault = Fault.RATE

    if fault is not None:
        control = yield [batch, batch]
        if not _repeats(control, after_itself):
            fault = None  # the script draws from the operating system or the clock
    return Outcome(whole, contrast, fault)


def _compare_pairs(
    choices: list[Batches], whole: Observation, neighbor: Observation
) -> Generator[list[list[int]], list[Observation], tuple[Fault | None, list[Observation]]]:
    """Run each pair in a fork of its own, until one shows a fault. Return that fault and the observed pairs."""
    choices = choose_dropped(choices[0], whole) + choices
    pairs: list[Observation] = []
    for batches in choices:
        seen = yield [batches.pair]
        if not seen:  # a script may fail on so few records, as when it computes an AUC
            continue
        pairs += seen
        if fault := find_coupling(batches, seen[0], whole, neighbor):
            return fault, pairs
    if not pairs:  # the neighbor is all that is left to compare
        return find_coupling(replace(choices[0], pair=choices[0].whole), whole, whole, neighbor), pairs
    if len(pairs) == len(choices) and selects_records(pairs):
        return Fault.BATCH, pairs
    return None, pairs


def _repeats(one: list[Observation], other: list[Observation]) -> bool:
    """Return whether two forks with the same batches have taken the same steps."""
    return len(one) == len(other) and not any(map(_differ_at_all, one, other, strict=True))


def _find_state(one: list[Observation], other: list[Observation], *, draws_rows: bool) -> Fault | None:
    """Compare the second steps of two forks, which had the same batch after different ones."""
    if len(one) < 2 or len(other) < 2:
        return None
    if draws_rows and one[0].shapes != other[0].shapes:  # the first steps have left a generator in different states
        return None
    if _differ(one[1], other[1]):
        return Fault.STATE
    return Fault.RATE if _differ_in_rates(one[1], other[1]) else None


def _differ(one: Observation, other: Observation) -> bool:
    return measure_change(one.gradients, other.gradients, one.floor) > one.tolerance(other).common


def _differ_in_rates(one: Observation, other: Observation) -> bool:
    return measure_rate_change(one, other) > 0


def _differ_at_all(one: Observation, other: Observation) -> bool:
    return _differ(one, other) or _differ_in_rates(one, other)
