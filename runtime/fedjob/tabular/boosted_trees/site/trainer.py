"""A site's part in boosted trees. Its own copy of the job, not the server, bounds what it answers."""

from __future__ import annotations

import logging
import threading
from typing import TYPE_CHECKING, Any

import numpy as np

from ....api.config import SiteConfig
from ....api.v1alpha1.workflows.boosted_trees import BoostedTreesOptions
from ....base.text.formatting import round_text
from ....client.outbound.withheld import NOT_ALLOWED
from ....client.peers.keyring import Keyring
from ....errors import LocalProtocolError
from ....privacy.secure_aggregation.roster import read, to_json
from ....privacy.secure_aggregation.site.secure_sum import NewKey, SumMasker
from ....tensors.tree import Block, Tree
from ....workflows.encodings import bytes_in, opaque
from ....workflows.peers import Message
from ....workflows.requests import ANSWER, ANSWERED, NEW_KEY, REQUEST, digest_of
from ...answering import answer_requests, decline_requests, refuse
from .. import cuts, tasks
from ..ensemble import Ensemble, read_ensemble
from ..rows import Rows
from ..tasks import COLUMNS, COUNT, LOSS, Columns, Request
from .training_table import read_rows
from .trees import Trees

if TYPE_CHECKING:
    from ....client.client import Client

_CALL = "train_trees(): "
_REPEATS = 3  # times the requests that the job needs: a tree begins again when a site is lost
log = logging.getLogger("fedjob")


def take_part(client: Client, features: Any, labels: Any, weights: Any, validation: Any) -> Trees | None:
    """See `fedjob.train_trees`."""
    config = client.config
    if (kind := config.workflow["type"]) != "BoostedTrees":
        raise LocalProtocolError(f"{_CALL}spec.workflow.type is {kind}, expected BoostedTrees")
    options = BoostedTreesOptions.model_validate(config.workflow["options"])
    try:
        site = BoostingSite(config, client.keyring, _rows(features, labels, weights, validation, options), options)
    except ValueError as e:
        log.error("%s", e)
        decline_requests(client, tasks.TASK_KINDS, str(e))
        raise
    answer_requests(client, tasks.TASK_KINDS, lambda task, _: site.answer(task))
    if site.final is None:
        log.warning("%sthis site did not get the final model", _CALL)
    return site.final


def _rows(features: Any, labels: Any, weights: Any, validation: Any, o: BoostedTreesOptions) -> Rows:
    training, held_out = read_rows(features, labels, weights, o, _CALL), None
    if not len(training.labels):
        raise ValueError(f"{_CALL}features has no rows")
    if validation is not None:
        if not isinstance(validation, tuple | list) or len(validation) != 2:
            raise ValueError(f"{_CALL}validation must be a pair, (features, labels)")
        held_out = read_rows(validation[0], validation[1], None, o, f"{_CALL}validation ")
        for name in sorted(training.columns.keys() ^ held_out.columns.keys())[:1]:
            fix = "pass two tables with the same columns, or two matrices"
            raise ValueError(f"{_CALL}the column {name!r} is in only one of features and validation; {fix}")
    return Rows(training, held_out)


class BoostingSite:
    """Answers tasks, from any thread. final: the job's result, once the server has sent it."""

    def __init__(self, config: SiteConfig, keyring: Keyring | None, rows: Rows, options: BoostedTreesOptions) -> None:
        self._config, self._rows, self._options = config, rows, options
        self._masker = SumMasker(config, keyring, len(config.sites)) if keyring else None
        self._lock = threading.Lock()  # a cancelled task may still be at work
        self._asked: set[str] = set()
        self._cuts: Block | None = None  # of the first model with trees, once the cuts are no longer open
        self._first_tree: int | None = None  # the round of this process's first histogram
        self.final: Trees | None = None

    def answer(self, task: Message) -> Message:
        """Return the result of a task. Raises PeerFailed if the job does not allow it, ValueError if it is damaged."""
        data = bytes_in(task.parts[REQUEST])
        request, digest = read(Request, data), digest_of(data)
        with self._lock:
            if why := self._objection(task, request, digest):
                refuse(self._config, NOT_ALLOWED, f"the server asks for {why}")
            if not self._has_model(task, request.model):
                return Message(task.kind, task.round, meta={ANSWERED: ""})
            try:
                part = self._columns(task, request) if task.kind == COLUMNS.name else self._sums(task, request, digest)
            except NewKey:
                return Message(task.kind, task.round, meta={ANSWERED: NEW_KEY})
            parts = {ANSWER: part, **self._first_sums(task, request)}
        is_told = self._masker is None and task.kind == COLUMNS.name
        examples = len(self._rows.training.labels) if is_told else 1
        return Message(task.kind, task.round, parts, num_examples=examples, meta={ANSWERED: digest})

    def _objection(self, task: Message, request: Request, digest: str) -> str:
        """Return what a request asks for beyond the job, or ""."""
        o, rounds, paths = self._options, self._config.workflow["rounds"], request.paths
        if task.round >= rounds + (task.kind in (COLUMNS.name, LOSS.name)):
            return f"{round_text(task.round)}, but this site has accepted {rounds} (spec.workflow.rounds)"
        if request.metrics and self._config.withhold_metrics:
            return "metrics, which this site withholds"
        if task.kind == COUNT.name and (
            (task.round and not self._are_cuts_open(task)) or not 0 <= request.level < cuts.LEVELS
        ):
            return "counts beyond those that find the cuts"
        if any(len(each) > cuts.FINER * o.bins for each in request.prefixes):
            return "finer counts than spec.workflow.options.bins needs"
        if not 0 <= request.level < (o.max_depth if paths else cuts.LEVELS):
            return "a deeper tree than spec.workflow.options.maxDepth"
        if len(paths) > o.outputs * 2**request.level or any(len(path.branches) != request.level for path in paths):
            return "other nodes than those of one level"
        if digest not in self._asked and len(self._asked) >= _REPEATS * (cuts.LEVELS + rounds * (o.max_depth + 2)):
            return f"more than {_REPEATS} times the sums that the job needs"
        self._asked.add(digest)
        return ""

    def _are_cuts_open(self, task: Message) -> bool:
        """Return whether the server may find new cuts: until this process has helped to grow a tree."""
        return self._masker is None and self._cuts is None and self._first_tree in (None, task.round)

    def _has_model(self, task: Message, digest: str) -> bool:
        """Change to the model of a task; return False if that needs a part which the task lacks."""
        own = self._rows.model
        if not digest or (own is not None and own.digest == digest):
            return True
        if own is not None and (part := task.parts.get(tasks.LAST_TREES)):
            model = own.with_trees(read_ensemble(part).trees())
            if model.digest == digest:
                return self._use(task, model, follows=True)
        part = task.parts.get(tasks.MODEL)
        return part is not None and self._use(task, read_ensemble(part), follows=False)

    def _use(self, task: Message, model: Ensemble, *, follows: bool) -> bool:
        o = self._options
        if (model.objective, model.outputs) != (o.objective, o.outputs) or model.cuts.shape[1] not in (0, o.bins):
            refuse(self._config, NOT_ALLOWED, "the server's model has another objective or other bins than the job")
        # Histograms over two sets of cuts would reveal the values between them.
        if self._cuts is not None and not np.array_equal(self._cuts, model.cuts):
            refuse(self._config, NOT_ALLOWED, "the server has changed the cuts")
        if {*model.features} == self._rows.training.columns.keys():  # else the server names the difference
            if len(model.sizes) and not self._are_cuts_open(task):
                self._cuts = model.cuts
            self._rows.use(model, follows=follows)
        return True

    def _columns(self, task: Message, request: Request) -> Tree:
        if request.final and self._rows.model is not None:
            self.final = Trees(self._rows.model)
        elif not request.final:
            log.info("%s of %d: growing trees", round_text(task.round), self._config.workflow["rounds"])
        introduction = self._masker.introduction() if self._masker else ""
        metrics = not self._config.withhold_metrics
        names, validates = tuple(self._rows.training.columns), metrics and self._rows.validates
        told = Columns(names, metrics, validates, introduction, self._are_cuts_open(task))
        return opaque(to_json(told))

    def _first_sums(self, task: Message, request: Request) -> dict[str, Tree]:
        """Return the sums that a roll call asks for in advance; nothing if the server should ask for them itself."""
        rows = self._rows
        if task.kind != COLUMNS.name or not request.paths or request.level or self._masker is not None:
            return {}
        if rows.model is None or rows.model.digest != request.model or task.round >= self._config.workflow["rounds"]:
            return {}
        if self._are_cuts_open(task):  # a histogram over cuts that are then replaced would reveal more
            return {}
        try:
            roots = rows.histograms(request.paths, request.exponents)
        except ValueError:  # the exponents are only a guess
            return {}
        checksum = int(np.frombuffer(rows.digest, np.int64, 1)[0])
        return tasks.first_sums(checksum, rows.totals(metrics=not self._config.withhold_metrics), roots)

    def _sums(self, task: Message, request: Request, digest: str) -> Tree:
        rows = self._rows
        if rows.model is None or rows.model.digest != request.model:
            refuse(self._config, NOT_ALLOWED, "the server asks for sums without a model of this site's columns")
        if task.kind == COUNT.name:
            sums, name = rows.counts(request.level, request.prefixes), f"counts {request.level}"
        elif task.kind == LOSS.name:
            sums, name = rows.totals(metrics=request.metrics), "loss" if rows.model.cuts.size else "base"
        else:
            sums, name = rows.histograms(request.paths, request.exponents), f"histograms {request.level}"
            self._first_tree = task.round if self._first_tree is None else self._first_tree
        checksum = np.frombuffer(rows.digest, np.int64, 1)
        if self._masker is None:
            return tasks.part_of(int(checksum[0]), sums)
        integers = np.concatenate([checksum, sums.ravel()])
        return self._masker.masked(task, name, digest, integers, rows.digest.hex())
