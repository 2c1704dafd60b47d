"""What PEFT and transformers know of a module: its adapter, and the tensors that its checkpoint does not hold."""

from __future__ import annotations

import json
import logging
import re
import sys
from collections.abc import Mapping
from typing import Any

from ...api.config import base_model_folder
from ...model.adapter_config import name_base
from ...model.description import Description
from ...model.prompt_encoder import ENCODER, PROMPT
from ...tensors import torch_module

_WRAPPED = "base_model.model."  # what PeftModel adds to the names of its base
_REFERENCE = re.compile(r"\.(lora_\w+|ia3_l|modules_to_save|trainable_tokens_\w+)\.ref(\.|$)")
_RANDOM_FACTORS = (".lora_A.ref.weight", ".lora_embedding_B.ref")
log = logging.getLogger("fedjob")


def plain(name: str) -> str:
    """Return a name without what torch.compile and activation checkpointing add to it."""
    return name.replace("_orig_mod.", "").replace("_checkpoint_wrapped_module.", "")


def describe(module: Any, first_names: Mapping[str, str]) -> Description:
    """Return the configuration and the saved names of a module's adapter; nothing unless exactly one is active.

    first_names: each name in the state dict -> the first name of that tensor.
    """
    if (peft := sys.modules.get("peft")) is None:
        return Description()
    layers = list(module.named_modules())
    found = [each for each in layers if isinstance(each[1], peft.PeftModel)]
    found = found or [each for each in layers if "peft_config" in vars(each[1])]  # after `add_adapter`
    if len(found) != 1:
        return Description()
    path, model = found[0]
    active = getattr(model, "active_adapters", list(model.peft_config))
    if len(active := list(active() if callable(active) else active)) != 1:
        return Description()
    inside = plain(f"{path}.") if path else ""
    outside = "" if isinstance(model, peft.PeftModel) else _WRAPPED
    saved = {outside + plain(k): inside + plain(own) for k, own in _saved(peft, model, active[0]).items()}
    saved = {name: first_names.get(own, own) for name, own in saved.items()}
    inactive = tuple(name for name in model.peft_config if name != active[0])
    return Description(adapter=_config(model, active[0]), saved=saved, prefixes=(inside, outside), inactive=inactive)


def _saved(peft: Any, model: Any, adapter: str) -> dict[str, str]:
    """Return saved name -> name in the state dict; none if PEFT computes what it saves, other than a prompt."""
    names = list(model.state_dict())
    if model.peft_config[adapter].is_prompt_learning:
        encoder = [name for name in names if name.startswith(f"prompt_encoder.{adapter}.")]
        heads = {name.replace(f".modules_to_save.{adapter}", ""): name for name in names if "modules_to_save" in name}
        if len(encoder) == 1:
            return {PROMPT: encoder[0], **heads}
        if model.peft_config[adapter].peft_type in ("P_TUNING", "PREFIX_TUNING"):
            return {ENCODER + name.removeprefix(f"prompt_encoder.{adapter}."): name for name in encoder} | heads
        return {}
    torch = torch_module.loaded()
    numbers = {name: torch.tensor(at, device="cpu") for at, name in enumerate(names)}  # so that no shard is gathered
    try:
        saved = peft.get_peft_model_state_dict(model, numbers, adapter, save_embedding_layers=False)
        return {name: names[int(number)] for name, number in saved.items()}
    except Exception as e:  # noqa: BLE001 - of any method of PEFT; training does not depend on it
        log.info("the job will write no adapter files: PEFT cannot list this adapter's tensors: %r", e)
        return {}


def _config(model: Any, adapter: str) -> dict[str, Any]:
    """Return `adapter_config.json` as `save_pretrained` writes it."""
    config = {key: _as_json(value) for key, value in model.peft_config[adapter].to_dict().items()}
    base = model.get_base_model() if hasattr(model, "get_base_model") else model
    config["base_model_name_or_path"] = config.get("base_model_name_or_path") or vars(base).get("name_or_path") or None
    if base_model_folder() is not None:  # the server names it
        config = name_base(config, None)
    if config.get("task_type") is None:
        config["auto_mapping"] = {"base_model_class": type(base).__name__, "parent_library": type(base).__module__}
    return dict(json.loads(json.dumps({**config, "inference_mode": True})))


def _as_json(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {str(key): _as_json(each) for key, each in value.items()}
    if isinstance(value, set | frozenset | list | tuple):
        return [_as_json(each) for each in (value if isinstance(value, list | tuple) else sorted(value))]
    if hasattr(value, "tolist"):
        return value.tolist()
    return value if value is None or isinstance(value, str | int | float) else str(value)


def is_merged(module: Any) -> bool:
    """Return whether an adapter is merged into its base, so that the module ignores the adapter's own tensors."""
    if (tuners := sys.modules.get("peft.tuners.tuners_utils")) is None:
        return False
    return any(isinstance(layer, tuners.BaseTunerLayer) and layer.merged for layer in module.modules())


def is_reference(name: str) -> bool:
    """Return whether a tensor belongs to the frozen adapter that TRL keeps as the reference model."""
    return _REFERENCE.search(name) is not None


def replaced(names: Mapping[str, Any]) -> set[str]:
    """Return the tensors whose values need not agree between sites.

    Nothing reads a layer that `modules_to_save` has replaced by a copy, unless another one is tied to it. In a new
    reference adapter, one factor is random and the other zero; that other one also tells trained references apart.
    """
    copied = {name.partition(".modules_to_save.")[0] for name in names if ".modules_to_save." in name}
    originals = {name for name in names if name.partition(".original_module.")[0] in copied}
    read = {id(tensor) for name, tensor in names.items() if name not in originals}
    unread = {name for name in originals if id(names[name]) not in read}
    return unread | {name for name in names if name.endswith(_RANDOM_FACTORS)}


def drawn(module: Any) -> list[Any]:
    """Return the frozen parameters that `from_pretrained` or `resize_token_embeddings` has drawn at random."""
    transformers, found = sys.modules.get("transformers.modeling_utils"), []
    if transformers is None:
        return []
    if not isinstance(module, transformers.PreTrainedModel):
        return [each for child in module.children() for each in drawn(child)]
    parameters = [each for name, each in module.named_parameters() if not is_reference(name)]
    own = [each for each in parameters if type(each) is torch_module.loaded().nn.Parameter]
    frozen = [each for each in own if not each.requires_grad]
    # transformers 5 marks what it has loaded. Where most lack the mark, something else has replaced the parameters.
    unmarked = [each for each in frozen if not getattr(each, "_is_hf_initialized", False)]
    if 2 * len(unmarked) < len(frozen):
        found += unmarked
    if _is_resized(module):
        layers = filter(None, (module.get_input_embeddings(), module.get_output_embeddings()))
        found += [each for layer in layers for each in layer.parameters() if not each.requires_grad]
    return found


def _is_resized(model: Any) -> bool:
    if not model.name_or_path or not (size := getattr(model.config.get_text_config(), "vocab_size", None)):
        return False
    try:
        before = type(model.config).from_pretrained(model.name_or_path, local_files_only=True)
    except OSError, ValueError:
        return False
    return bool(size > getattr(before.get_text_config(), "vocab_size", size))
