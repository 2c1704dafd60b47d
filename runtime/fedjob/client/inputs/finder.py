"""States the inputs of a script's model in the header of each result."""

from __future__ import annotations

import functools
import json
import logging
import sys
from typing import TYPE_CHECKING

from ...api.limits import ANSWER_TEXT
from ...base.heap import find_instances
from ...model.inputs import Columns, Inputs
from ...telemetry import logs
from ..weights import frozen, leaves
from . import vocabulary
from .columns import Shape, find_tables
from .current import find_usage
from .usage import Names, Usage

if TYPE_CHECKING:
    from ..messages import Result
    from ..weights.module_watch import ModuleWatch

log = logging.getLogger("fedjob.inputs")


def add_to_header(header: str, inputs: Inputs) -> str:
    """Return the header of a result with the inputs, if any are known and it has room for them."""
    if not inputs:
        return header
    stated = json.dumps(json.loads(header) | {"inputs": inputs.to_dict()}, ensure_ascii=False)
    return stated if len(stated.encode()) <= ANSWER_TEXT.value else header


class InputFinder:
    """Finds the inputs of one script."""

    def __init__(self, module_watch: ModuleWatch) -> None:
        self._module_watch = module_watch
        self._vocabulary: str | None = None  # until the first result for a model
        self._has_selection = functools.cache(_has_selection)
        self._logged: set[Columns] = set()

    def find(self, result: Result) -> Inputs:
        """Return the inputs of the model that a result belongs to, if the sites share its weights."""
        if result.received_layout is None or not _shares_weights(result):
            return Inputs()
        usage = find_usage() or Usage()
        exchanged = {spec.shape for spec in result.received_layout.specs}
        if self._vocabulary is None:
            self._vocabulary = self._find_vocabulary(result, usage, exchanged)
        return Inputs(self._find_tables(result, usage, exchanged), self._vocabulary)

    def _find_tables(self, result: Result, usage: Usage, exchanged: set[Shape]) -> tuple[Columns, ...]:
        if not usage.arrays:
            return ()
        personal = self._list_shapes(result) - exchanged
        tables = find_tables(usage, exchanged, personal, self._has_selection)
        for table in tables:
            if table not in self._logged:
                self._logged.add(table)
                _log_columns(table)
        return tables

    def _find_vocabulary(self, result: Result, usage: Usage, exchanged: set[Shape]) -> str:
        watch = self._module_watch
        named = getattr(watch.tokenizer, "tokenizer", watch.tokenizer)  # a processor has one
        if named is None and not usage.encoders:
            return ""

        if watch.module is not None:
            rows, personal_rows = _count_embedded(watch)
        else:
            rows = _count_rows(exchanged)
            personal_rows = _count_rows(self._list_shapes(result) - exchanged)
            if _is_adapter(result):
                rows = sys.maxsize  # the embedding is part of the frozen base model
        if named is not None:
            return vocabulary.digest_named(named, personal_rows)
        return vocabulary.digest_recorded(list(usage.encoders.values()), exchanged, rows, personal_rows)

    def _list_shapes(self, result: Result) -> set[Shape]:
        """Return the shapes of the script's tensors, whether they are exchanged or not."""
        module = self._module_watch.module
        own = [result.model.params, result.model.keep, frozen.tensors(module) if module is not None else None]
        return {tuple(each.shape) for each in leaves.leaves(own).values() if hasattr(each, "shape")}


def _shares_weights(result: Result) -> bool:
    """Return whether all sites use the weights of a result's task for the same inputs."""
    traits = result.config.traits
    if traits.runs_user_code:  # it may keep a model for each site, or give each a part of one
        return result.is_of_training and not result.task.key.HasField("sender") and result.model.params is not None
    return traits.has_global_model and not traits.exchanges_activations


def _has_selection(names: Names) -> bool:
    """Return whether the process has a list of some of these columns, or of all in another order."""
    known = set(names)
    lists = (each[:] for each in find_instances(list) if type(each) is list and 1 < len(each) <= len(names))
    return any(all(type(name) is str and name in known for name in each) and tuple(each) != names for each in lists)


def _log_columns(table: Columns) -> None:
    """Log the names even in a local run, as the failure may have only their digests."""
    if not log.isEnabledFor(logging.INFO):
        logs.show_info(log)
    log.info("columns of the model's input: %s", ", ".join(table.names))


def _count_embedded(watch: ModuleWatch) -> tuple[int, int]:
    """Return the rows of a module's largest embedding, and of the largest that the site trains for itself."""
    personal = {id(each) for name, each in frozen.tensors(watch.module).items() if not watch.chosen(name)}
    layers = [layer for layer in watch.module.modules() if isinstance(vars(layer).get("num_embeddings"), int)]
    own = [layer for layer in layers if any(id(each) in personal and each.requires_grad for each in layer.parameters())]
    rows = max((layer.num_embeddings for layer in layers), default=0)
    personal_rows = max((layer.num_embeddings for layer in own), default=0)
    return rows, personal_rows


def _count_rows(shapes: set[Shape]) -> int:
    return max((shape[0] for shape in shapes if len(shape) == 2), default=0)


def _is_adapter(result: Result) -> bool:
    assert result.received_layout is not None
    return any("lora_" in name for name in result.received_layout.by_name)
