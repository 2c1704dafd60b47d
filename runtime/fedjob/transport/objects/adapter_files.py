"""The adapter in a final model, as the two files that `PeftModel.from_pretrained` reads."""

from __future__ import annotations

import json
from pathlib import Path

from ...base.files import atomic_write, make_folder, sync_file
from ...errors import CodecError, StateError
from ...model.description import Description, read_description
from ...tensors.dtypes import ITEM_BYTES
from ...tensors.safetensors import TORCH, Layout, TensorSpec
from ...tensors.tree import LazyTree
from .tensor_file import TensorFile, read_layout, write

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

    Raises OSError, and StateError as `described` does.
    """
    try:
        layout, description = described(model)
    except CodecError:  # it has no header that this version reads, and is passed on as it is
        return []
    sources = {name: layout.by_name[own] for name, own in description.saved.items() if own in layout.by_name}
    if not sources or len(sources) < len(description.saved):
        return []
    specs, at = [], 0
    for name, spec in sorted(sources.items(), key=lambda each: -ITEM_BYTES[each[1].dtype]):
        specs.append(TensorSpec(name, spec.dtype, spec.shape, at, at := at + spec.stop - spec.start))
    file = TensorFile(model, layout, "", b"")
    adapter = LazyTree(Layout(tuple(specs), framework=TORCH), lambda s, a, b: file.read(sources[s.name], a, b))
    make_folder(folder)
    sync_file(write(folder / WEIGHTS_FILE, adapter).path)
    atomic_write(folder / CONFIG_FILE, json.dumps(description.adapter, indent=2, sort_keys=True).encode())
    return [folder / CONFIG_FILE, folder / WEIGHTS_FILE]
