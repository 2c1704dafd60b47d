"""A job's model as a folder that `from_pretrained` loads. The folder is loaded once before it counts as written."""

from __future__ import annotations

import json
import math
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import transformers
from safetensors.torch import load_file, save_file

from ...api.v1alpha1.base_model import Base
from ...base.files import atomic_write
from ...base.text.sanitize import one_line
from ...client.weights.adapters import plain
from ...errors import ConfigError
from ...model.adapter_config import name_base
from ...model.description import Description, listed
from ...model.model_settings import CONFIGURATION, TOKENIZER, VOCABULARY_FILE
from ...pretrained.contents import CONFIG_FILE
from ...tensors import ties
from ...transport.objects import adapter_files, tokenizer_files
from ...transport.objects.tensor_file import read_layout
from . import rebuild
from .source import MODEL_FILE

_BASE_FOLDER = "base"
_SHOWN_CHARACTERS = 400
_SAVE_IT = "build it as the script does, call save_pretrained, and pass that folder with --files"


@dataclass(frozen=True)
class Sources:
    """What a folder is made of. model: the job's file. files: the user's own configuration and tokenizer."""

    model: Path
    description: Description
    base: Path | None
    files: Path | None
    tell: Callable[[str], None]

    def has_file(self, name: str) -> bool:
        """Return whether the user has supplied this file."""
        return self.files is not None and (self.files / name).is_file()

    @property
    def is_adapter(self) -> bool:
        """Whether the job has trained an adapter."""
        return bool(self.description.adapter) or self.has_file(adapter_files.CONFIG_FILE)


@contextmanager
def explain_errors() -> Iterator[None]:
    """Silence the libraries, whose warnings concern intermediate steps, and turn their errors into ConfigError."""
    logging: Any = transformers.utils.logging
    verbosity = logging.get_verbosity()
    logging.set_verbosity_error()
    logging.disable_progress_bar()
    try:
        with warnings.catch_warnings(action="ignore"):
            yield
    except ConfigError, ModuleNotFoundError:
        raise
    except Exception as e:
        raise ConfigError(f"{type(e).__name__}: {one_line(str(e), _SHOWN_CHARACTERS)}") from e
    finally:
        logging.set_verbosity(verbosity)


def write_whole(sources: Sources, folder: Path) -> None:
    """Write the base with the tensors that the job has trained."""
    blueprint, model = _rebuild_whole(sources)
    _write_tokenizer(sources, blueprint, folder)
    _save_and_verify(model, folder)


def write_configuration(sources: Sources, folder: Path) -> None:
    """Write the files with which the job's own file loads, for a job without a base."""
    settings = sources.description.settings
    if sources.files and sources.has_file(CONFIG_FILE):
        atomic_write(folder / CONFIG_FILE, (sources.files / CONFIG_FILE).read_bytes())
    elif settings and settings.is_whole:
        atomic_write(folder / CONFIG_FILE, json.dumps(settings.config).encode())
    else:
        raise ConfigError(f"no site has sent the model's configuration; {_SAVE_IT}")
    (folder / MODEL_FILE).symlink_to(sources.model.resolve())
    blueprint, model = _rebuild_whole(replace(sources, base=folder))
    _write_tokenizer(sources, blueprint, folder)
    rebuild.settle_ties(model)
    model.config.architectures = [type(model).__name__]
    model.config.save_pretrained(folder)
    rebuild.save_generation(model, folder)
    rebuild.check_same(model, blueprint.kind.from_pretrained(folder, dtype="auto", **rebuild.SAFELY))
    (folder / MODEL_FILE).unlink()


def write_merged(sources: Sources, folder: Path) -> None:
    """Write the base with the job's adapter merged into it."""
    from . import peft_model

    if "num_virtual_tokens" in sources.description.adapter:
        raise ConfigError("--merge: a learned prompt is no part of the base's weights; export it without --merge")
    blueprint, model = _rebuild_adapted(sources, folder)
    for name in (adapter_files.CONFIG_FILE, adapter_files.WEIGHTS_FILE):
        (folder / name).unlink()
    _write_tokenizer(sources, blueprint, folder)
    _save_and_verify(peft_model.merge(model), folder)


def write_adapter(sources: Sources, folder: Path, public: Base | None, destination: Path | None) -> None:
    """Write the job's adapter. public: its base. destination: where the folder will be; None in a registry.

    The folder must have no config.json, with which transformers would take model.safetensors for the base.
    """
    from . import peft_model

    blueprint, model = _rebuild_adapted(sources, folder)
    tokenizer_size = _write_tokenizer(sources, blueprint, folder)
    rebuild.save_generation(model.get_base_model(), folder)
    config = adapter_files.read_config(folder)
    task = config.get("task_type")
    if changed := peft_model.find_base_changes(blueprint, task, tokenizer_size):
        why = f"the script has changed the base model's {listed(changed)}"
        if destination is None:
            raise ConfigError(f"{why}, which an adapter cannot hold; add --merge, or export to a directory")
        _write_changed_base(sources, blueprint, folder)
        published = name_base(config, str(destination.resolve() / _BASE_FOLDER))
        sources.tell(f"{why}, so the adapter refers to a copy in {destination / _BASE_FOLDER}")
    elif public and public.name:
        published = name_base(config, public.name, public.revision)
    else:
        published = config
        sources.tell(
            f"the base model has no public name (spec.model.base.name), so the adapter refers to {sources.base}"
        )
    rebuild.check_same(model, peft_model.load_as_user(folder, task, blueprint.dtype))
    adapter_files.write_config(folder, published)


def _write_changed_base(sources: Sources, blueprint: rebuild.Blueprint, folder: Path) -> None:
    base = rebuild.load_base(blueprint, unknown=0.0)
    rebuild.configure_generation(base, sources.description.settings, sources.files)
    rebuild.save_model(base, folder / _BASE_FOLDER)
    tokenizer_files.write_tokenizer(folder / _BASE_FOLDER, None, folder)  # `pipeline` takes the base's
    adapter_files.write_config(folder, name_base(adapter_files.read_config(folder), str(folder / _BASE_FOLDER)))


def _draw_blueprint(sources: Sources) -> rebuild.Blueprint:
    assert sources.base is not None
    settings = sources.description.settings
    if settings and CONFIGURATION in settings.missing and not sources.has_file(CONFIG_FILE):
        raise ConfigError(f"the script changes the model's configuration, which no site has sent; {_SAVE_IT}")
    if settings is None and not sources.has_file(CONFIG_FILE):
        sources.tell("using the base model's configuration; if the script changes it, pass it with --files")
    if settings and settings.is_quantized:
        sources.tell(
            "the sites quantized the base model; only the adapter on that quantization gives their exact logits"
        )
    return rebuild.draw_blueprint(sources.base, settings, sources.files)


def _rebuild_whole(sources: Sources) -> tuple[rebuild.Blueprint, Any]:
    settings = sources.description.settings
    prefix = settings.prefix if settings else ""
    layout = read_layout(sources.model)
    stored = load_file(sources.model)
    tensors = _rename({name: stored[name] for name in layout.by_name}, prefix)
    if any(".lora_" in name for name in tensors):
        raise ConfigError(f"no site has described a single active adapter; {_SAVE_IT}")
    largest = max((each for each in tensors.values() if each.is_floating_point()), key=lambda each: each.numel())
    blueprint = replace(_draw_blueprint(sources), dtype=largest.dtype)
    model = rebuild.load_base(blueprint)
    rebuild.configure_generation(model, settings, sources.files)
    rebuild.load_weights(model, tensors, _rename(ties.marked(layout, "torch"), prefix))
    rebuild.check_complete(model)
    digests = _rename(sources.description.frozen, prefix)
    rebuild.check_frozen(model, Description(digests).without(tensors))
    return blueprint, model


def _rebuild_adapted(sources: Sources, folder: Path) -> tuple[rebuild.Blueprint, Any]:
    """Write the adapter's files, which name the local base, and load them."""
    from . import peft_model

    description = sources.description
    config = dict(description.adapter) or adapter_files.read_config(sources.files or folder)
    peft_model.check_config(config)
    blueprint = _draw_blueprint(sources)
    _write_adapter_weights(sources, folder)
    own_class = {"base_model_class": blueprint.kind.__name__, "parent_library": blueprint.kind.__module__}
    config |= {"inference_mode": True, "auto_mapping": None if config.get("task_type") else own_class}
    adapter_files.write_config(folder, name_base(config, str(sources.base)))
    base = rebuild.load_base(blueprint)
    rebuild.configure_generation(base, description.settings, sources.files)
    model = peft_model.load_adapter(base, folder)
    rebuild.check_complete(model)
    rebuild.check_frozen(model, Description(_rename(description.frozen, *description.prefixes), config))
    return blueprint, model


def _write_adapter_weights(sources: Sources, folder: Path) -> None:
    description = sources.description
    names = read_layout(sources.model).by_name.keys() - description.saved.values() - description.frozen.keys()
    if beside := sorted(name for name in names if not plain(name).startswith(description.prefixes[0])):
        raise ConfigError(f"the job has also trained {listed(beside)}, which the adapter cannot hold")
    if adapter_files.write_weights(sources.model, folder, encoder_limit=math.inf):
        return
    # No site has listed the adapter's tensors. `load_adapter` checks these names.
    tensors = _rename(load_file(sources.model), *description.prefixes)
    saved = {name.replace(".modules_to_save.", ".").replace(".default", ""): each for name, each in tensors.items()}
    save_file(saved, folder / adapter_files.WEIGHTS_FILE, {"format": "pt"})


def _rename(values: Mapping[str, Any], old_prefix: str, new_prefix: str = "") -> dict[str, Any]:
    return {new_prefix + plain(name).removeprefix(old_prefix): value for name, value in values.items()}


def _write_tokenizer(sources: Sources, blueprint: rebuild.Blueprint, folder: Path) -> int:
    """Write the tokenizer that the script has used, and return its size; 0 without one."""
    if sources.files and tokenizer_files.list_names(sources.files):
        tokenizer_files.write_tokenizer(folder, None, sources.files)
    else:
        _write_tokenizer_of_job(sources, blueprint, folder)
    if not any((folder / name).is_file() for name in (VOCABULARY_FILE, "tokenizer_config.json")):
        return 0
    auto: Any = transformers.AutoTokenizer
    return len(auto.from_pretrained(folder, config=blueprint.config, local_files_only=True, trust_remote_code=False))


def _write_tokenizer_of_job(sources: Sources, blueprint: rebuild.Blueprint, folder: Path) -> None:
    settings = sources.description.settings
    changes = settings.tokenizer if settings else None
    if sources.base is None:
        if not tokenizer_files.write_tokenizer(folder, changes, None):
            sources.tell("the export has no tokenizer; to add it, pass the base model's folder with --base")
        return
    has_grown = rebuild.count_tokens(blueprint.config) > rebuild.count_tokens(blueprint.read_base_config())
    has_changed = has_grown or (settings is not None and TOKENIZER in settings.missing)
    if changes is None and has_changed:
        raise ConfigError(f"the script changes the tokenizer, which no site has sent; {_SAVE_IT}")
    if tokenizer_files.write_tokenizer(folder, changes, sources.base) and changes is None:
        sources.tell("using the base model's tokenizer; if the script changes it, pass it with --files")


def _save_and_verify(model: Any, folder: Path) -> None:
    rebuild.settle_ties(model)
    rebuild.save_model(model, folder)
    rebuild.check_same(model, type(model).from_pretrained(folder, dtype="auto", **rebuild.SAFELY))
