"""The best model of a job: kept in its state while the rounds run, and published as `best.safetensors`.

The metrics of a round score the model with which it began. The record names that model's file and its score, which
stays true if the round runs again, so it need not change together with the checkpoint.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from ..api import Best
from ..config import ServerConfig
from ..errors import JobFailed, StateError
from ..objects.files import atomic_write, make_folder, sync_file
from ..objects.tensor_file import linked, open_tensor_file
from ..rounds.coordinator import Coordinator
from ..rounds.record import score_of
from ..telemetry.records import BEST_FILE, BestModel, from_json, to_json
from ..tensors.tree import Tree
from ..text.formatting import plural
from . import final_model

_RECORD = "best.json"


def is_better(rule: Best, value: float, than: BestModel | None) -> bool:
    """Return whether a score beats the best one so far. Of equal scores, the first stays."""
    if than is None or math.isnan(value):
        return not math.isnan(value)
    return value > than.value if rule.goal == "Maximize" else value < than.value


class BestKeeper:
    """Keeps the model with the best score by a rule. completed: rounds that earlier processes have run."""

    def __init__(self, config: ServerConfig, coordinator: Coordinator, rule: Best, completed: int) -> None:
        self._config, self._job, self._rule, self._folder = config, coordinator, rule, config.state / "best"
        self._best = self._recorded()
        self._since = completed if self._best is None else 0  # earlier models are gone

    def _recorded(self) -> BestModel | None:
        try:
            best = from_json(BestModel, json.loads((self._folder / _RECORD).read_bytes()))
        except (OSError, ValueError):
            return None
        return best if (best.metric, best.goal) == (self._rule.metric, self._rule.goal) else None

    def consider(self, rounds: int, scored: Tree | None, model: Callable[[], Tree | None]) -> None:
        """Keep the model after so many rounds if the open round gives it the best score. Raises OSError.

        scored: that model, if the server has it. model: returns it, from the sites if they hold it.
        """
        rule = self._rule
        value, sites = score_of(self._job, rounds, scored, rule.metric)
        if not is_better(rule, value, self._best):
            return
        try:
            tree = model()
        except JobFailed as e:
            if e.reason != "QuorumNotMet":
                raise
            self._warn(f"no site delivered the model after {plural(rounds, 'round')}, which has the best score so far")
            return
        if tree is not None:
            self._keep(tree, BestModel(rule.metric, rule.goal, value, rounds, sites))

    def _keep(self, model: Tree, best: BestModel) -> None:
        make_folder(self._folder)
        file = linked(self._folder / "new", model, self._job.recycled)
        sync_file(file.path)  # cheap: the checkpoint's sync has had a round for it
        file.path.rename(self._folder / file.digest)
        best = replace(best, digest=file.digest)
        atomic_write(self._folder / _RECORD, json.dumps(to_json(best)).encode())
        self._best = best
        for old in [path for path in self._folder.iterdir() if path.name not in (_RECORD, file.digest)]:
            old.unlink()
        if self._since:
            self._warn(f"the best model by {best.metric} is chosen among those after round {self._since} and later")
            self._since = 0

    def publish(self) -> BestModel | None:
        """Write the best model under its public name and describe that file; None if no model was scored."""
        if self._best is None:
            why = f"no site scored a global model by the metric {self._rule.metric}"
            remedy = (
                "pass validation= to train_trees, and name one of the metrics of its objective"
                if self._config.job.spec.workflow.type == "BoostedTrees"
                else "send it with each result, in FLModel(metrics=…), from a site whose policy does not withhold metrics"
            )
            self._job.warn("NoBestModel", f"{why}; {remedy}")
            return None
        try:
            master = open_tensor_file(self._folder / self._best.digest, self._best.digest)
        except StateError as e:
            self._warn(f"the best model is lost: {e}")
            return None
        write = partial(final_model.publish, self._config, master, self._job.record.initial_model, BEST_FILE)
        file = self._job.until_space(write)
        return replace(self._best, digest=file.digest, size=file.size)

    def _warn(self, message: str) -> None:
        self._job.warn("BestModelIncomplete", message)
