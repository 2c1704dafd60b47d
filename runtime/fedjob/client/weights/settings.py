"""Finds what a script has changed in the configuration and the tokenizer of its Hugging Face model."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import sys
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...api.config import base_model_folder
from ...model import model_settings
from ...model.model_settings import CONFIGURATION, TOKENIZER, VOCABULARY_FILE, Change, ModelSettings
from ...pretrained.snapshots import find_folder
from ...transport.objects import tokenizer_files
from .adapters import plain

# These describe a process, not the model. Trainers turn the cache off.
_OF_PROCESS = ("architectures", "dtype", "torch_dtype", "transformers_version", "use_cache", "gradient_checkpointing")
log = logging.getLogger("fedjob")


def find_settings(module: Any, tokenizer: Any) -> ModelSettings | None:
    """Return the settings of the one model of transformers that a module trains, within the limits; else None."""
    models = find_models(module, "")
    if len(models) > 1:
        models = {name: each for name, each in models.items() if any(p.requires_grad for p in each.parameters())}
    if len(models) != 1:
        return None
    prefix, model = models.popitem()
    kind = next(each for each in type(model).__mro__ if not each.__name__.startswith("FSDP"))
    dtype = str(getattr(model.config, "dtype", None) or model.dtype).removeprefix("torch.")
    settings = ModelSettings(kind.__name__, plain(prefix), dtype, bool(getattr(model, "is_quantized", False)))
    try:
        settings = _add_configuration(settings, model)
    except Exception as e:  # noqa: BLE001 - of any model; training does not depend on it
        log.info("an export will need --files: cannot describe the model's configuration: %r", e)
        settings = replace(settings, missing=(CONFIGURATION,))
    try:
        settings = _add_tokenizer(settings, model, tokenizer)
    except Exception as e:  # noqa: BLE001 - of any tokenizer
        log.info("an export will need --files: cannot describe the tokenizer: %r", e)
        settings = replace(settings, missing=(*settings.missing, TOKENIZER))
    return next((each for each in (settings, settings.without_tokenizer()) if each.fits), settings.without_text())


def find_models(module: Any, prefix: str) -> dict[str, Any]:
    """Return the outermost models of transformers, by the prefix of their tensors."""
    modeling = sys.modules.get("transformers.modeling_utils")
    if modeling is None or module is None:
        return {}
    if isinstance(module, modeling.PreTrainedModel):
        return {prefix: module}
    found: dict[str, Any] = {}
    for name, child in module.named_children():
        found |= find_models(child, f"{prefix}{name}.")
    return found


def explain_other_labels(module: Any, job: ModelSettings) -> str:
    """Return a label that has another ID in a module than in the job's model; "" if there is none.

    Other names alone prove nothing, because they may be translations.
    """
    theirs = job.config.get("id2label")
    if not isinstance(theirs, dict):
        return ""
    models = {plain(prefix): model for prefix, model in find_models(module, "").items()}
    if job.prefix not in models:
        return ""
    ours = models[job.prefix].config.id2label or {}
    numbers = {str(label): number for number, label in theirs.items()}
    for number, label in ours.items():
        if str(label) in numbers and str(theirs.get(str(number))) != str(label):
            return f"the label {label!r} has the ID {number} here, but {numbers[str(label)]} in the job's model"
    return ""


def _add_configuration(settings: ModelSettings, model: Any) -> ModelSettings:
    generation = getattr(model, "generation_config", None)
    base = base_model_folder()
    if base is None:
        stated = {key: value for key, value in list_values(generation).items() if value is not None}
        return replace(settings, is_whole=True, config=list_values(model.config), generation=stated)
    original = type(model.config).from_pretrained(base)
    settings = replace(settings, config=find_changed_values(original, model.config))
    if generation is None:
        return settings
    if (base / "generation_config.json").is_file():
        original = type(generation).from_pretrained(base)
    else:
        original = type(generation).from_model_config(original)
    return replace(settings, generation=find_changed_values(original, generation))


def find_changed_values(original: Any, config: Any) -> dict[str, Any]:
    """Return the keys in which a configuration of transformers differs from another, with its values."""
    before = list_values(original)
    return {key: value for key, value in list_values(config).items() if before.get(key) != value}


def list_values(config: Any) -> dict[str, Any]:
    """Return a configuration of transformers as JSON values, without what belongs to this process or machine."""
    if config is None:
        return {}
    return dict(_drop_local(model_settings.clean(json.loads(json.dumps(config.to_dict())))))


def _drop_local(value: Any) -> Any:
    if isinstance(value, list):
        return [_drop_local(each) for each in value if not _is_path(each)]
    if not isinstance(value, dict):
        return value
    return {key: _drop_local(each) for key, each in value.items() if key not in _OF_PROCESS and not _is_path(each)}


def _is_path(value: Any) -> bool:
    return isinstance(value, str) and value.startswith("/") and "/" in value.strip("/") and os.path.lexists(value)


def _add_tokenizer(settings: ModelSettings, model: Any, tokenizer: Any) -> ModelSettings:
    if not hasattr(tokenizer, "save_pretrained"):
        return settings
    saved = _save(tokenizer)
    whole = {name: {"whole": content} for name, content in saved.items()}
    base = base_model_folder()
    if base is None:  # whoever exports the model may not have its base
        with contextlib.suppress(TypeError):  # a binary file
            if (complete := replace(settings, tokenizer=whole)).fits:
                return complete
        base = find_folder(model.name_or_path, getattr(model.config, "_commit_hash", None))
    changes = _find_changes(saved, type(tokenizer), base) if base and tokenizer_files.list_names(base) else whole
    found = replace(settings, tokenizer=changes)
    model_settings.read_settings(json.loads(found.encode()))  # raises for what the server would refuse
    return found


def _find_changes(saved: dict[str, Any], kind: Any, base: Path) -> dict[str, Change]:
    """Return the changes that make the saved files of the base's; none if the script has changed nothing."""
    unchanged = _save(kind.from_pretrained(base, local_files_only=True, trust_remote_code=False))
    if saved == unchanged:
        return {}
    originals = {name: tokenizer_files.read_content(base / name) for name in saved if (base / name).is_file()}
    if VOCABULARY_FILE in originals:  # saving rewrites the vocabulary in a newer notation
        originals[VOCABULARY_FILE]["model"] = unchanged[VOCABULARY_FILE]["model"]
    return {name: model_settings.find_change(originals.get(name), content) for name, content in saved.items()}


def _save(tokenizer: Any) -> dict[str, Any]:
    """Return the contents of the files that a tokenizer or processor saves. Raises ValueError for unknown files."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        tokenizer.save_pretrained(temporary)
        names = tokenizer_files.list_names(folder)
        if len(names) != sum(path.is_file() for path in folder.rglob("*")):
            raise ValueError("it has code, or files of an unknown kind")
        saved = {name: model_settings.clean_file(name, tokenizer_files.read_content(folder / name)) for name in names}
    if VOCABULARY_FILE in saved:  # each call of the tokenizer sets these
        saved[VOCABULARY_FILE] |= {"padding": None, "truncation": None}
    return {name: _drop_local(content) if name.endswith("_config.json") else content for name, content in saved.items()}
