"""The adapter in a final model, as the files that `PeftModel.from_pretrained` reads."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np

from ...api.limits import PROMPT_NUMBERS
from ...base.files import atomic_write, make_folder, sync_file
from ...errors import CodecError, StateError
from ...model.description import Description, read_description
from ...model.prompt_encoder import ENCODER, PROMPT, Matrix, encode_prompt
from ...tensors.dtypes import ITEM_BYTES
from ...tensors.safetensors import TORCH, Layout, TensorSpec
from ...tensors.tree import LazyTree
from .tensor_file import TensorFile, read_layout, write
from .tokenizer_files import write_tokenizer

CONFIG_FILE, WEIGHTS_FILE = "adapter_config.json", "adapter_model.safetensors"


def described(path: Path) -> tuple[Layout, Description]:
    """Return the header of a model's file, and the description in it. Raises OSError, CodecError or StateError."""
    layout = read_layout(path)
    try:
        return layout, read_description(layout.description)
    except ValueError as e:
        raise StateError(f"{path}: {e}") from e


def write_adapter(model: Path, folder: Path) -> list[Path]:
    """Write the adapter of a final model to a folder and return its files; none if the model has no whole adapter.

    They include the tokenizer if a site has sent all of it. Raises OSError, and StateError as `described` does.
    """
    if not write_weights(model, folder):
        return []
    _, description = described(model)
    write_config(folder, description.adapter)
    tokenizer = write_tokenizer(folder, description.settings.tokenizer, None) if description.settings else []
    return [folder / CONFIG_FILE, folder / WEIGHTS_FILE, *tokenizer]


def write_config(folder: Path, config: Mapping[str, Any]) -> None:
    """Write an adapter's configuration. Raises OSError."""
    atomic_write(folder / CONFIG_FILE, json.dumps(config, indent=2, sort_keys=True).encode())


def read_config(folder: Path) -> dict[str, Any]:
    """Return an adapter's configuration. Raises OSError and ValueError."""
    return dict(json.loads((folder / CONFIG_FILE).read_bytes()))


def write_weights(model: Path, folder: Path, encoder_limit: float = PROMPT_NUMBERS.value) -> bool:
    """Write the tensors of a final model's adapter, and return whether it has all. Raises as `write_adapter` does.

    encoder_limit: most numbers of a prompt encoder to read into memory.
    """
    try:
        layout, description = described(model)
    except CodecError:  # it has no header that this version reads, and is passed on as it is
        return False
    sources = {name: layout.by_name[own] for name, own in description.saved.items() if own in layout.by_name}
    if not sources or len(sources) < len(description.saved):
        return False
    file = TensorFile(model, layout, "", b"")
    computed = {}
    if encoder := {name.removeprefix(ENCODER): sources.pop(name) for name in list(sources) if name.startswith(ENCODER)}:
        if (prompt := _compute_prompt(file, encoder, encoder_limit)) is None:
            return False
        sources[PROMPT] = TensorSpec(PROMPT, "F32", prompt.shape, 0, prompt.nbytes)
        computed[PROMPT] = prompt.reshape(-1)

    def read(spec: TensorSpec, start: int, stop: int) -> Any:
        return computed[spec.name][start:stop] if spec.name in computed else file.read(sources[spec.name], start, stop)

    specs, at = [], 0
    for name, spec in sorted(sources.items(), key=lambda each: -ITEM_BYTES[each[1].dtype]):
        specs.append(TensorSpec(name, spec.dtype, spec.shape, at, at := at + spec.stop - spec.start))
    make_folder(folder)
    sync_file(write(folder / WEIGHTS_FILE, LazyTree(Layout(tuple(specs), framework=TORCH), read)).path)
    return True


def _compute_prompt(file: TensorFile, encoder: Mapping[str, TensorSpec], limit: float) -> Matrix | None:
    """Return the output of a prompt encoder; None if it is too large, or of an unknown kind."""
    if sum(spec.count for spec in encoder.values()) > limit:
        return None
    blocks = {name: file.read(spec, 0, spec.count).reshape(spec.shape) for name, spec in encoder.items()}
    try:
        return encode_prompt({name: block.astype(np.float32, copy=False) for name, block in blocks.items()})
    except LookupError, ValueError:
        return None
