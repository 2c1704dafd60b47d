"""What `save_pretrained` writes, as one file with the tensors that `from_pretrained` makes of it."""

from __future__ import annotations

import json
import logging
import os
import subprocess
import sys
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ...api.limits import BASE_TEXT_BYTES
from ...errors import ConfigError
from ...tensors.safetensors import TORCH, Layout, TensorSpec, place_specs
from ...tensors.tree import Block, LazyTree, Tree
from . import adapter_files, model_file
from .tensor_file import TensorFile, file_digest, write

_WEIGHTS = "model.safetensors"
_INDEX = "model.safetensors.index.json"
_CONFIG = "config.json"
_AS_BASE = "name the folder as spec.model.base.path instead, and load it in the script"
log = logging.getLogger("fedjob")


def prepare(path: Path, target: Path, pinned: str | None = None) -> Path:
    """Return the file of the model at a path: the user's own, or `target` if it had to be merged or converted.

    pinned: a digest; a file that has it is taken as it is. Raises ConfigError and OSError.
    """
    if path.is_dir() and not (path / adapter_files.WEIGHTS_FILE).exists():
        return _prepare_folder(path, target)
    file = model_file.located(path)
    model_file.layout_of(file)
    if path.name != _WEIGHTS or (pinned and file_digest(file) == pinned):
        return file
    try:
        return target if _convert(path.parent, [file], target, keeps_unused=True) else file
    except ConfigError as e:  # the configuration beside a file may not be meant for it
        log.warning("using %s without conversion: %s", path, e)
        return file


def _prepare_folder(folder: Path, target: Path) -> Path:
    files = _find_weights(folder)
    model = _merge(files)
    if _convert(folder, files, target):
        return target
    if files == [folder / _WEIGHTS]:
        return files[0].resolve()
    return write(target, model).path


def _find_weights(folder: Path) -> list[Path]:
    """Return the single file or the shards. Saving into a used folder leaves the former index or file behind."""
    single = folder / _WEIGHTS
    index = folder / _INDEX
    places = _read_index(index) if index.exists() else {}
    shards = sorted(set(places.values()))
    missing = [shard.name for shard in shards if not shard.is_file()]
    if single.is_file() and (missing or not shards):
        return [single]
    if not shards:
        raise ConfigError(f"{folder}: {_why_no_weights(folder)}")
    if missing:
        raise ConfigError(f"{folder}: lacks the shard {missing[0]!r:.100}; copy or download it again")
    if single.is_file() and single not in shards:
        raise ConfigError(f"{folder}: has both {_WEIGHTS} and shards; delete whichever is left from an earlier save")
    present = {name for shard in shards for name in model_file.layout_of(shard).by_name}
    if absent := places.keys() - present:
        raise ConfigError(f"{index}: lists {min(absent)!r:.100}, which no shard has; save or download the model again")
    return shards


def _read_index(path: Path) -> dict[str, Path]:
    """Return tensor name -> shard."""
    places = _read_object(path).get("weight_map")
    is_valid = isinstance(places, dict) and all(isinstance(each, str) and "/" not in each for each in places.values())
    if not places or not is_valid:
        raise ConfigError(f"{path}: expected a weight_map that names files in its folder; save the model again")
    return {name: path.parent / shard for name, shard in places.items()}


def _read_object(path: Path) -> dict[str, Any]:
    with path.open("rb") as file:
        text = file.read(BASE_TEXT_BYTES.value)
    try:
        found = json.loads(text)
    except ValueError, RecursionError:
        found = None
    if not isinstance(found, dict):
        raise ConfigError(f"{path}: expected a JSON object of at most {BASE_TEXT_BYTES.value} bytes; save it again")
    return found


def _why_no_weights(folder: Path) -> str:
    if any(folder.glob("model-*-of-*.safetensors")):
        return f"has shards, but no {_INDEX}; copy or download it too"
    neither = f"has no {adapter_files.WEIGHTS_FILE} and no {_WEIGHTS}"
    if other := min(folder.glob("*.safetensors"), default=None):
        return f"{neither}; for another model, name its file, such as {other.name}"
    return f"{neither}; expected a folder in which save_pretrained has written safetensors"


def _merge(files: Sequence[Path]) -> Tree:
    """Return the tensors of all files, in the order of their names."""
    holders: dict[str, TensorFile] = {}
    for path in files:
        file = TensorFile(path, model_file.layout_of(path), "", b"")
        if twice := holders.keys() & file.layout.by_name:
            raise ConfigError(f"{path}: has {min(twice)!r:.100}, as another shard does; save the model again")
        holders |= dict.fromkeys(file.layout.by_name, file)

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        holder = holders[spec.name]
        return holder.read(holder.layout.by_name[spec.name], start, stop)

    specs = [holders[name].layout.by_name[name] for name in sorted(holders)]
    return LazyTree(Layout(place_specs(specs), framework=TORCH), read)


def _convert(folder: Path, files: Sequence[Path], target: Path, *, keeps_unused: bool = False) -> bool:
    """Write the tensors as transformers loads them. Return False, and write nothing, if it changes none.

    keeps_unused: see `pretrained.conversion.convert`.
    """
    config = _read_object(folder / _CONFIG) if (folder / _CONFIG).is_file() else {}
    if not config.get("architectures"):
        return False
    if config.get("quantization_config"):
        raise ConfigError(f"{folder}: has quantized weights, which cannot be averaged; {_AS_BASE}")
    if not (find_spec("transformers") and find_spec("torch")):
        raise ConfigError(
            f"{folder}: reading this checkpoint needs transformers and torch; install the sites' versions here, or "
            f"{_AS_BASE}"
        )
    target.unlink(missing_ok=True)
    # In a process of its own, which returns its memory and keeps torch's threads out of a command that forks.
    done = subprocess.run(
        [sys.executable, "-P", "-m", "fedjob.pretrained.conversion", target, *files],
        input=json.dumps({"config": config, "keeps_unused": keeps_unused}),
        env=os.environ | {"HF_HUB_OFFLINE": "1"},
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        check=False,
    )
    if done.returncode:
        last_line = done.stderr.strip().rpartition("\n")[2]
        why = last_line if done.returncode > 0 else "it was killed, possibly for lack of memory"
        raise ConfigError(f"{folder}: transformers cannot load it: {why:.300}; correct the folder, or {_AS_BASE}")
    return target.exists()
