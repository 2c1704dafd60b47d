"""A job's adapter on its base model: loaded, checked and merged by PEFT."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import peft
import torch
from safetensors.torch import load_file

from ...client.weights.settings import list_values
from ...errors import ConfigError
from ...model.adapter_config import find_unsafe_key
from ...model.description import listed
from ...transport.objects.adapter_files import WEIGHTS_FILE
from .rebuild import SAFELY, Blueprint, count_tokens

# The same inputs give the same logits whatever these keys of a configuration are. The tokenizer sets vocab_size.
_HARMLESS_ENDINGS = ("dropout", "dropout_prob", "dropout_rate", "pdrop", "_token_id", "problem_type", "vocab_size")
_HARMLESS_BEGINNINGS = ("output_", "return_dict", "router_aux_loss", "loss_type")
_AUTO_CLASSES = {
    "CAUSAL_LM": "AutoPeftModelForCausalLM",
    "SEQ_2_SEQ_LM": "AutoPeftModelForSeq2SeqLM",
    "SEQ_CLS": "AutoPeftModelForSequenceClassification",
    "TOKEN_CLS": "AutoPeftModelForTokenClassification",
    "QUESTION_ANS": "AutoPeftModelForQuestionAnswering",
    "FEATURE_EXTRACTION": "AutoPeftModelForFeatureExtraction",
}
_MERGE_ERROR = {4: 0.01, 2: 0.2}  # relative change of the output that rounding can explain, by bytes of a weight
_PROBE_TOKENS = 8


def check_config(config: Mapping[str, Any]) -> None:
    """Raise ConfigError for an adapter that cannot be rebuilt safely from the base alone."""
    if key := find_unsafe_key(config):
        raise ConfigError(f"the adapter's {key} names code or files, which an export does not load")
    method = str(config.get("init_lora_weights"))
    if method.startswith(("pissa_niter", "corda", "lora_ga")):
        raise ConfigError(
            f"init_lora_weights {method[:40]!r} changes the base model in a way that loading cannot repeat; use "
            "'pissa', or make the changed model the job's base"
        )


def load_adapter(base: Any, folder: Path) -> Any:
    """Return a model with the adapter in a folder. Raises ConfigError unless its tensors fit exactly."""
    model = peft.get_peft_model(base, peft.PeftConfig.from_pretrained(str(folder)))
    tensors = load_file(folder / WEIGHTS_FILE)
    needed = peft.get_peft_model_state_dict(model, save_embedding_layers=False)
    if missing := [name for name in needed if name not in tensors]:
        raise ConfigError(f"the job's model lacks the adapter's {listed(missing)}; let the job exchange these tensors")
    report = peft.set_peft_model_state_dict(model, tensors)
    if unknown := [name for name in report.unexpected_keys if name not in needed]:
        raise ConfigError(f"PEFT would ignore the job's tensors {listed(unknown)}")
    return model.eval()


def load_as_user(folder: Path, task: str | None, dtype: Any) -> Any:
    """Return the model that PEFT's automatic class makes of an export."""
    auto = getattr(peft, _AUTO_CLASSES.get(task or "", "AutoPeftModel"))
    return auto.from_pretrained(str(folder), dtype=dtype, **SAFELY)


def find_base_changes(blueprint: Blueprint, task: str | None, tokenizer_size: int) -> list[str]:
    """Return the changed keys of the configuration that an adapter needs, and that PEFT would not restore."""
    original = blueprint.read_base_config()
    changed = _find_changed_keys(list_values(original), list_values(blueprint.config))
    needed = {key for key in changed if not (key.endswith(_HARMLESS_ENDINGS) or key.startswith(_HARMLESS_BEGINNINGS))}
    needed |= changed & {"decoder_start_token_id", "image_token_id", "video_token_id", "audio_token_id"}
    if task != "CAUSAL_LM":  # a classifier finds its last token by this one
        needed |= changed & {"pad_token_id"}
    if count_tokens(original) and count_tokens(blueprint.config) != max(count_tokens(original), tokenizer_size):
        needed.add("vocab_size")
    return sorted(needed)


def _find_changed_keys(before: Mapping[str, Any], after: Mapping[str, Any]) -> set[str]:
    changed = set()
    for key, value in after.items():
        if key.endswith("_config") and isinstance(value, dict) and isinstance(before.get(key), dict):
            changed |= _find_changed_keys(before[key], value)
        elif value != before.get(key):
            changed.add(key)
    return changed


@torch.no_grad()
def merge(model: Any) -> Any:
    """Return the base with the adapter in its weights. Raises ConfigError if that changes the model's output."""
    base = model.get_base_model()
    expected = _probe(base)
    tied = [
        each for each in (base.config, base.config.get_text_config()) if getattr(each, "tie_word_embeddings", False)
    ]
    _untie_output(base)
    merged = model.merge_and_unload(safe_merge=True)
    for config in tied:  # PEFT has cleared it, but `settle_ties` decides by the values
        config.tie_word_embeddings = True
    if expected is not None:
        error = float((_probe(merged) - expected).norm() / expected.norm())
        if error > _MERGE_ERROR.get(merged.dtype.itemsize, _MERGE_ERROR[4]):
            raise ConfigError(f"merging changes the model's output by {error:.0%}; export it without --merge")
    return merged


def _untie_output(model: Any) -> None:
    """Give the output layer its own weight: merging an adapter into a tied one would change the embedding too."""
    if (layer := model.get_output_embeddings()) is None:
        return
    for each in layer.modules():
        if "weight" in dict(each.named_parameters(recurse=False)):
            each.weight = torch.nn.Parameter(each.weight.clone(), requires_grad=False)


def _probe(model: Any) -> Any:
    """Return a language model's output for a few tokens; None if it needs other inputs."""
    if model.main_input_name != "input_ids":
        return None
    tokens = torch.linspace(0, count_tokens(model.config) // 2, _PROBE_TOKENS, device=model.device).long()[None]
    more = {"decoder_input_ids": tokens} if getattr(model.config, "is_encoder_decoder", False) else {}
    try:
        return model(input_ids=tokens, **more)[0].float()
    except AttributeError, TypeError, ValueError:
        return None
