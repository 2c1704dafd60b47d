"""A site's part in boosted trees. Its own copy of the job, not the server, bounds what it answers."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Any, override

import numpy as np

from ....api.config import SiteConfig
from ....api.v1alpha1.workflows.boosted_trees import BoostedTreesOptions
from ....base.text.formatting import round_text
from ....client.peers.keyring import Keyring
from ....errors import LocalProtocolError
from ....model import FLModel
from ....privacy.secure_aggregation.roster import to_json
from ....privacy.secure_aggregation.secure_sum import HIDDEN
from ....tensors.tree import Block, Tree
from ....workflows.encodings import opaque
from ....workflows.peers import Message
from ....workflows.requests import ANSWER
from ...sums.member import Member, serve
from .. import cuts, tasks
from ..ensemble import Ensemble, read_ensemble
from ..rows import TRAINING_INTEGERS, Rows
from ..tasks import COLUMNS, COUNT, LOSS, Columns, Request
from .evaluator import add_scores, evaluate, read_model
from .training_table import read_rows
from .trees import Trees

if TYPE_CHECKING:
    from ....client.client import Client

_CALL = "train_trees(): "
log = logging.getLogger("fedjob")


def take_part(client: Client, features: Any, labels: Any, weights: Any, validation: Any) -> Trees | None:
    """See `fedjob.train_trees`."""
    config = client.config
    if (kind := config.workflow["type"]) != "BoostedTrees":
        raise LocalProtocolError(f"{_CALL}spec.workflow.type is {kind}, expected BoostedTrees")
    read_tables = partial(_rows, features, labels, weights, validation, config.min_count)
    if client.is_evaluate_only():
        return evaluate(client, read_tables)
    options = BoostedTreesOptions.model_validate(config.workflow["options"])

    def create() -> BoostingSite:
        return BoostingSite(config, client.keyring, read_tables(options), options)

    site = serve(client, tasks.TASK_KINDS, create)
    if site.final is None:
        log.warning("%sthis site did not get the final model", _CALL)
    return site.final


def _rows(features: Any, labels: Any, weights: Any, validation: Any, min_count: int, o: BoostedTreesOptions) -> Rows:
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
    is_small = held_out is not None and held_out.is_too_small(o.objective, min_count)
    return Rows(training, held_out, withholds_validation=is_small)


class BoostingSite(Member[Request]):
    """Answers the requests of boosted trees. final: the job's result, once the server has sent it."""

    def __init__(self, config: SiteConfig, keyring: Keyring | None, rows: Rows, options: BoostedTreesOptions) -> None:
        requests = cuts.LEVELS + config.workflow["rounds"] * (options.max_depth + 2)
        super().__init__(config, keyring, Request, rows.digest, requests)
        self._rows = rows
        self._options = options
        self._cuts: Block | None = None  # of the first model with trees, once the cuts are no longer open
        self._first_tree: int | None = None  # the round of this process's first histogram
        self.final: Trees | None = None

    @override
    def respond(self, task: Message, request: Request) -> Message:
        if not self._has_model(task, request.model):
            return self.ask_again(task)
        if task.kind != COLUMNS.name:
            return self._sums(task, request)
        parts = {ANSWER: self._columns(task, request), **self._first_sums(task, request)}
        is_scored = self._rows.validates and not self.config.withhold_metrics
        meta = {tasks.SPLIT: self._rows.split} if is_scored and not self.is_masked else {}
        return self.report_present(task, parts, len(self._rows.training.labels), **meta)

    @override
    def answer_script_task(self, client: Client, received: FLModel) -> None:
        """Add the final model's predictions of the validation rows to a pooled evaluation."""
        if self.is_masked:
            client.skip("with secure aggregation, a site that grows trees sends only masked sums")
            return
        try:
            model = read_model(received)
            if (model.objective, model.outputs) != (self._options.objective, self._options.outputs):
                raise ValueError("the server's model has another objective than the job")
            add_scores(client, model, self._rows.validation)
        except ValueError as e:
            client.skip(str(e))
        else:
            client.send(FLModel(metrics={}))

    @override
    def find_objection(self, task: Message, request: Request) -> str:
        o, rounds, paths = self._options, self.config.workflow["rounds"], request.paths
        if task.round >= rounds + (task.kind in (COLUMNS.name, LOSS.name)):
            return f"{round_text(task.round)}, but this site has accepted {rounds} (spec.workflow.rounds)"
        if request.metrics and self.config.withhold_metrics:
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
        return ""

    def _are_cuts_open(self, task: Message) -> bool:
        """Return whether the server may find new cuts: until this process has helped to grow a tree."""
        return not self.is_masked and self._cuts is None and self._first_tree in (None, task.round)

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
            self.refuse("the server's model has another objective or other bins than the job")
        # Histograms over two sets of cuts would reveal the values between them.
        if self._cuts is not None and not np.array_equal(self._cuts, model.cuts):
            self.refuse("the server has changed the cuts")
        if {*model.features} == self._rows.training.columns.keys():  # else the server names the difference
            if len(model.sizes) and not self._are_cuts_open(task):
                self._cuts = model.cuts
            self._rows.use(model, follows=follows)
        return True

    def _columns(self, task: Message, request: Request) -> Tree:
        if request.final and self._rows.model is not None:
            self.final = Trees(self._rows.model)
        elif not request.final:
            log.info("%s of %d: growing trees", round_text(task.round), self.config.workflow["rounds"])
        metrics = not self.config.withhold_metrics
        names, validates = tuple(self._rows.training.columns), metrics and self._rows.validates
        told = Columns(names, metrics, validates, self.introduce(), self._are_cuts_open(task), compact=True)
        return opaque(to_json(told))

    def _first_sums(self, task: Message, request: Request) -> dict[str, Tree]:
        """Return the sums that a roll call asks for in advance; nothing if the server should ask for them itself."""
        rows = self._rows
        if task.kind != COLUMNS.name or not request.paths or request.level or self.is_masked:
            return {}
        if rows.model is None or rows.model.digest != request.model or task.round >= self.config.workflow["rounds"]:
            return {}
        if self._are_cuts_open(task):  # a histogram over cuts that are then replaced would reveal more
            return {}
        try:
            roots = rows.histograms(request.paths, request.exponents, request.find_layout(rows.model))
        except ValueError:  # the exponents are only a guess
            return {}
        metrics = not self.config.withhold_metrics
        return tasks.first_sums(self.checksum, rows.totals(metrics=metrics, scores=metrics), roots)

    def _sums(self, task: Message, request: Request) -> Message:
        rows = self._rows
        if rows.model is None or rows.model.digest != request.model:
            self.refuse("the server asks for sums without a model of this site's columns")
        if task.kind == COUNT.name:
            sums, name = rows.counts(request.level, request.prefixes), f"counts {request.level}"
        elif task.kind == LOSS.name:
            sums = rows.totals(metrics=request.metrics, scores=request.has_scores)
            name = "loss" if rows.model.cuts.size else "base"
            if self.is_masked and rows.withholds_validation:  # else the total could be one other site's
                sums[TRAINING_INTEGERS:] = HIDDEN
        else:
            sums = rows.histograms(request.paths, request.exponents, request.find_layout(rows.model))
            name = f"histograms {request.level}"
            self._first_tree = task.round if self._first_tree is None else self._first_tree
        return self.report_sums(task, name, sums)
