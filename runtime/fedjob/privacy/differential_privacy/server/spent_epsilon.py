"""The server's upper bound on the ε that each site has spent, and its warnings about the job's noise.

A site trains once for each round in which it has a task, whether or not its update arrives. If it trains more often it
warns (`TrainedAgain`), and its bound is the job's ε, which it never exceeds.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

from ....api import JobSpec
from ....api.accounting import epsilon
from ....api.config import Noise, ServerConfig
from ....base.text.formatting import count_text
from ....server.state import attempt_rounds
from ....server.state.attempt_rounds import AttemptRounds
from ....telemetry.privacy import charged_sites, most_trainings, rounded_up, uncounted_sites
from ....telemetry.records import HISTORY_FILE, JobWarning, PrivacyStatus, RoundRecord, SiteEpsilon, read_history
from ....telemetry.warnings import Text
from ....tensors.dtypes import FLOATS
from ....tensors.tree import Tree
from ... import attempt_settings
from ..settings import mechanism, noise_of

_DROWNING = 10  # norm of the noise divided by that of the updates


class SpentEpsilon:
    """Counts the rounds of each site. history: of earlier processes; None if it is unreadable."""

    def __init__(self, spec: JobSpec, attempts: AttemptRounds, history: Sequence[RoundRecord] | None) -> None:
        self._spec, self._attempts, self._known = spec, attempts, history is not None
        self._noise = {
            site.name: noise_of(spec.privacy, spec.workflow.rounds, site.examples) for site in spec.training_sites
        }
        self._rounds = defaultdict[str, set[int]](set)
        self._completed = 0
        for record in history or ():
            self.add(record)

    def add(self, record: RoundRecord) -> None:
        """Count a completed round."""
        if record.kind == "Train" and self._spec.privacy.differential:
            self._completed = max(self._completed, record.round + 1)
            for site in charged_sites(record):
                self._rounds[site].add(record.round)

    def go_on_from(self, first: int, state: Path) -> None:
        """Record the checkpoint's round, which the history may be ahead of, before any site trains. Raises OSError."""
        if self._spec.privacy.differential is None:
            return
        examples = {site.name: site.examples for site in self._spec.training_sites}
        again = set(range(first, self._completed))
        lost = {site: rounds & again for site, rounds in self._rounds.items()}
        if self._attempts.attempt > 1:  # its samples may differ from those in the history
            lost |= dict.fromkeys(examples, again)
        if (found := self._attempts.training(first, examples, lost)) != self._attempts:
            attempt_rounds.write(state, found)
            self._attempts = found

    def status(
        self,
        warnings: Sequence[JobWarning],
        left_out: int,
        *,
        complete: bool,
        earlier: attempt_settings.Settings | None = None,
    ) -> PrivacyStatus | None:
        """Return what has protected every round; None if neither noise nor masks have.

        left_out: number of further warnings. earlier: the settings of earlier attempts.
        """
        spec = self._spec
        colluding = attempt_settings.tolerated_colluders(earlier or {}, spec)
        if (asked := spec.privacy.differential) is None:
            if colluding is None:
                return None
            return PrivacyStatus(outside=tuple(_unmasked(spec)), colluding_sites=colluding)
        uncounted = uncounted_sites(warnings)
        sites = {}
        for site in (*self._noise, *sorted({*self._rounds, *self._attempts.examples} - self._noise.keys())):
            if (noise := self._only_noise(site)) is None:
                sites[site] = SiteEpsilon(asked.epsilon)
                continue
            spent = epsilon([mechanism(noise, self._trainings(site, complete=complete))], asked.delta)
            bound = rounded_up(spent) if self._known and not left_out and site not in uncounted else math.inf
            sites[site] = SiteEpsilon(min(bound, asked.epsilon), *mechanism(noise, 1))
        unverified = asked.unit == "Record" and any(entry.reason == "ProbesSkipped" for entry in spec.accept or ())
        outside = tuple(_outside(spec))
        return PrivacyStatus(asked.unit, asked.epsilon, asked.delta, sites, outside, colluding, unverified)

    def _only_noise(self, site: str) -> Noise | None:
        """Return the noise of a present or removed site; None if it is unknown, or the site has returned with another."""
        privacy, rounds = self._spec.privacy, self._spec.workflow.rounds
        found = (self._noise.get(site), *(noise_of(privacy, rounds, n) for n in self._attempts.examples.get(site, ())))
        different = {mechanism(noise, 1): noise for noise in found if noise}
        return different.popitem()[1] if len(different) == 1 else None

    def _trainings(self, site: str, *, complete: bool) -> int:
        workflow, attempts, removed = self._spec.workflow, self._attempts, site not in self._noise
        # Each attempt may have left a round open, with another sample than the next one.
        opened = attempts.left_open.get(site, frozenset()) | (set() if complete or removed else {self._completed})
        rounds = self._rounds.get(site, set()) | opened
        completed = max(rounds, default=self._completed) if removed and not attempts.unknown else self._completed
        joined = min(attempts.joined.get(site, 0), completed, *rounds)
        count = len(rounds) + attempts.unknown
        asynchronous = workflow.traits.is_asynchronous
        return most_trainings(count, completed - joined, workflow.rounds - joined, asynchronous=asynchronous)


def of_run(config: ServerConfig) -> SpentEpsilon:
    """Return the count with the rounds of earlier processes, also those whose checkpoint is lost."""
    spec = config.job.spec
    unknown = AttemptRounds(attempt=config.attempt, unknown=config.attempt - 1)
    if spec.privacy.differential is None:
        return SpentEpsilon(spec, unknown, [])
    try:
        history = read_history(config.run / HISTORY_FILE)
    except OSError, ValueError:  # the run reports it
        return SpentEpsilon(spec, unknown, None)
    completed = max((record.round + 1 for record in history if record.kind == "Train"), default=0)
    sites = [site.name for site in spec.training_sites]
    return SpentEpsilon(spec, attempt_rounds.updated(config.state, config.attempt, sites, completed), history)


def _unmasked(spec: JobSpec) -> Iterator[str]:
    if spec.workflow.traits.starts_from_model and spec.model.initial is None:
        yield "the initial model, which one site has provided"


def _outside(spec: JobSpec) -> Iterator[str]:
    if spec.model.initial is not None and (earlier := spec.model.initial.from_job):
        yield f"what the initial model has learned from the same data in job {earlier}"
    for each in spec.inputs or ():
        yield f"what its input from job {each.from_job} tells about the same data"
    if not spec.privacy.withholds_metrics:
        yield "metrics, logged values, meta and texts of errors (metrics: Send)"
        if spec.best:
            yield "the choice of the best model"
        if spec.workflow.stop_when:
            yield "the round in which stopWhen ends the job"
    if spec.evaluators:
        yield "whatever the sites with evaluateOnly report about their own data"


def warnings_of(spec: JobSpec, model: Tree | None) -> Iterator[Text]:
    """Yield the warnings about a job's differential privacy. model: the initial one."""
    if (asked := spec.privacy.differential) is None:
        return
    if asked.unit == "Site" and model is not None:
        noise, workflow = noise_of(spec.privacy, spec.workflow.rounds, None), spec.workflow
        assert noise is not None
        numbers = sum(each.count for each in model.layout.specs if each.dtype in FLOATS)
        updates = workflow.rounds * (workflow.clients_per_round or len(spec.training_sites))
        # Updates add up at best, and their noise by the square root.
        if (ratio := 2 * noise.multiplier * math.sqrt(numbers / updates)) >= _DROWNING:
            yield (
                "NoiseDominates",
                f"over the whole job, the noise on {count_text(numbers)} numbers has {ratio:,.0f} times the norm of "
                "the largest change that the clip allows; use the unit Record, exchange fewer numbers, or add sites",
            )
