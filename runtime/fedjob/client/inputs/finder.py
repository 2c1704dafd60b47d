"""States the inputs of a script's model in the header of each result."""

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from ...api.limits import ANSWER_TEXT
from ...base.heap import find_instances
from ...model.inputs import Columns, Inputs, digest_texts
from ...telemetry import logs
from ..weights import frozen, leaves
from .data_frames import find_use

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
        self._vocabulary: str | None = None  # until the first result
        self._logged: set[Columns] = set()

    def find(self, result: Result) -> Inputs:
        """Return the inputs of the model that a result belongs to, if the sites share its weights."""
        traits = result.config.traits
        if not traits.has_global_model or traits.trains_freely:
            return Inputs()
        if self._vocabulary is None:
            self._vocabulary = _digest_vocabulary(self._module_watch)
        return Inputs(self._find_tables(result), self._vocabulary)

    def _find_tables(self, result: Result) -> tuple[Columns, ...]:
        use = find_use()
        if use is None or result.received_layout is None:
            return ()
        exchanged = {spec.shape for spec in result.received_layout.specs}
        module = self._module_watch.module
        own = [result.model.params, result.model.keep, frozen.tensors(module) if module is not None else None]
        shapes = {tuple(each.shape) for each in leaves.leaves(own).values() if hasattr(each, "shape")}
        tables = use.find_inputs(exchanged, personal=shapes - exchanged)

        for table in tables:
            if table not in self._logged:
                self._logged.add(table)
                _log_columns(table)
        return tables


def _log_columns(table: Columns) -> None:
    """Log the names even in a local run, as the failure may have only their digests."""
    if not log.isEnabledFor(logging.INFO):
        logs.show_info(log)
    log.info("columns of the model's input: %s", ", ".join(table.names))


def _digest_vocabulary(watch: ModuleWatch) -> str:
    """Return the digest of the vocabulary of a model of transformers; "" if it is unknown, or the site's own."""
    if "transformers" not in sys.modules or watch.module is None:
        return ""
    from ..weights.settings import find_models

    embeddings = _list_embeddings(list(find_models(watch.module, "").values()))
    trained = {id(weight) for weight in embeddings if weight.requires_grad}
    if any(id(each) in trained and not watch.chosen(name) for name, each in frozen.tensors(watch.module).items()):
        return ""  # each site has an embedding of its own

    tokenizer = getattr(watch.tokenizer, "tokenizer", watch.tokenizer)  # a processor has one
    if hasattr(tokenizer, "get_vocab"):
        return _digest_tokens(tokenizer)
    # Only a trainer names its tokenizer. Of several in the process, none is known to be the model's.
    digests = set(map(_digest_tokens, _list_tokenizers())) if embeddings else set()
    return digests.pop() if len(digests) == 1 else ""


def _list_embeddings(models: Sequence[Any]) -> list[Any]:
    """Return the weights with which models embed tokens."""
    weights = []
    for model in models:
        try:
            layer = model.get_input_embeddings()
        except NotImplementedError:
            continue
        if hasattr(layer, "num_embeddings"):
            weights.append(layer.weight)
    return weights


def _list_tokenizers() -> list[Any]:
    tokenization = sys.modules.get("transformers.tokenization_utils_base")
    return find_instances(tokenization.PreTrainedTokenizerBase) if tokenization is not None else []


def _digest_tokens(tokenizer: Any) -> str:
    try:
        vocabulary = tokenizer.get_vocab()
    except NotImplementedError:  # as for a tokenizer of code points
        return ""
    return digest_texts(sorted(f"{number} {token}" for token, number in vocabulary.items()))
