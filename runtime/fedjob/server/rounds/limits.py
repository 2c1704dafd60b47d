"""Deadlines and bounds of a job's rounds, from its spec."""

from __future__ import annotations

from dataclasses import dataclass, replace

from ...api import Acceptance, OperatingPoint
from ...model import ParamsType
from ...model.task_kinds import TaskKind
from ...tensors.precision import KEEP
from ...workflows.peers import Close
from .quorum import Rule


@dataclass(frozen=True)
class Limits:
    """Deadlines and bounds. Times are seconds of running time.

    params_type: of updates, FULL or DIFF. wire_dtype: see `precision.wire_dtype`. max_bytes: of one task or
    result.
    max_examples: that one result may state, or None. int8_diff: whether sites pack their differences.
    clip: the norm to which they clip them, or None. accept: the defects that do not fail the job.
    """

    round_seconds: float
    wait_seconds: float
    site_lost_seconds: float
    start_seconds: float
    active_seconds: float
    needs_every_site: bool = False  # see `JobSpec`
    allows_skips: bool = True  # a script may sit out a round that needs every site
    params_type: str = ParamsType.FULL
    wire_dtype: str = KEEP
    rounds_stochastically: bool = False  # whether sites round weights as spec.model.rounding: Stochastic asks
    max_bytes: int = 1 << 62
    max_examples: int | None = None
    int8_diff: bool = False
    clip: float | None = None
    accept: tuple[Acceptance, ...] = ()
    rounds: int | None = None  # of training
    best_metric: str = ""  # selects the best model
    operating_point: OperatingPoint | None = None
    overlaps: bool = False  # see `OverlapOptions`
    oldest_client: tuple[int, int] | None = None  # see `ServerConfig`
    slowdown: int = 1
    verifies_replay: bool = False  # the workflow may not be deterministic; see `state.sent_tasks`

    def choose_rule(
        self,
        kind: TaskKind,
        quorum: int,
        close: Close = "Deadline",
        required: frozenset[str] = frozenset(),
        *,
        is_optional: bool = False,
    ) -> Rule:
        """Return when a task closes.

        is_optional: its sender copes with a missing result. It still waits for one if the job needs every site.
        """
        awaits_all = self.needs_every_site and close == "Deadline" and not kind.ignores_required
        # A workflow passes a quorum of 0 if it counts the updates itself, and for evaluations, which in a job without
        # training rounds are the result.
        makes_result = quorum > 0 or kind.trains or self.rounds == 0
        return Rule(
            quorum=quorum,
            deadline_seconds=self.round_seconds,
            close=close,
            required=frozenset() if kind.ignores_required else required,
            wait_seconds=self.wait_seconds if awaits_all or not is_optional else 0.0,
            awaits_all=awaits_all,
            needs_all=awaits_all and makes_result and not is_optional,
            allows_skips=self.allows_skips,
        )

    def slowed(self, factor: int) -> Limits:
        """Return the limits for sites that get only one part in `factor` of the time."""
        times = ("round_seconds", "wait_seconds", "site_lost_seconds", "start_seconds", "active_seconds", "slowdown")
        return replace(self, **{name: getattr(self, name) * factor for name in times})
