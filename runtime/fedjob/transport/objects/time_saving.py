"""Whether lossless deltas save time, judged by how long a site's earlier transfers took.  PURE

Coding competes with the transfer itself for CPU time and disk, so fewer bytes can take longer. The first transfer
is plain, the second is coded, and each further one takes the way that has been faster. Links and loads change, so the
slower way is tried again now and then.
"""

from __future__ import annotations

from collections import deque

_TRIAL_COST = 0.03  # share of all transfer time that trials of the slower way may add
_FEWEST_BETWEEN_TRIALS = 8  # transfers
_MOST_BETWEEN_TRIALS = 100
_FIRST_COST = 1.25  # a first transfer also opens connections and allocates files
_BASE_COST = 1.05  # keeping a base also takes time outside the transfer, so a tie goes to plain transfers


class TimeSaving:
    """The transfers of one direction. A *pace* is in seconds per byte of the plain object.

    opposite: the other direction. A process's first download can take twice the usual time, as it allocates the model,
    so until the second plain one, the pace of plain uploads counts too.
    """

    def __init__(self, opposite: TimeSaving | None = None) -> None:
        self._opposite = opposite
        # The better of two counts, so one disturbed transfer changes nothing.
        self._plain_paces: deque[float] = deque(maxlen=2)
        self._coded_paces: deque[float] = deque(maxlen=2)
        self._was_coded = False
        self._streak = 0  # transfers in a row that took the same way

    def chooses_deltas(self) -> bool:
        """Return whether the next transfer is to be coded."""
        if not self._plain_paces:
            return False
        if not self._coded_paces:
            return True
        coded = min(self._coded_paces) * _BASE_COST
        plain = self._estimate_plain_pace()
        are_deltas_faster = coded <= plain
        extra_time = max(coded, plain) / min(coded, plain) - 1
        between_trials = min(max(extra_time / _TRIAL_COST, _FEWEST_BETWEEN_TRIALS), _MOST_BETWEEN_TRIALS)
        is_trial_due = self._was_coded == are_deltas_faster and self._streak >= between_trials
        return not are_deltas_faster if is_trial_due else are_deltas_faster

    def needs_base(self) -> bool:
        """Return whether to keep a base: deltas are untried or in use, or their next trial is due."""
        return not self._coded_paces or self._was_coded or self.chooses_deltas()

    def record(self, seconds: float, size: int, *, is_coded: bool) -> None:
        """Count the uninterrupted transfer of a whole object. seconds, size: both positive."""
        paces = self._coded_paces if is_coded else self._plain_paces
        paces.append(seconds / size)
        self._streak = self._streak + 1 if is_coded == self._was_coded else 1
        self._was_coded = is_coded

    def _estimate_plain_pace(self) -> float:
        if len(self._plain_paces) > 1:
            return min(self._plain_paces)
        # Too low an estimate costs one plain transfer, which corrects it.
        pace = self._plain_paces[0] / _FIRST_COST
        if self._opposite and self._opposite._plain_paces:
            return min(pace, self._opposite._estimate_plain_pace())
        return pace
