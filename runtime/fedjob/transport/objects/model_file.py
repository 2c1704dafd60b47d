"""The file of `spec.model.initial.path`: where it is, and why it is no model."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import numpy as np

from ...api.limits import DESCRIPTION_TEXT
from ...base.files import is_dir, is_file
from ...errors import CodecError, ConfigError
from ...model.description import read_description
from ...tensors import precision
from ...tensors.conversion import widened
from ...tensors.safetensors import Layout, header_length, parse
from ...tensors.tree import blocks
from .adapter_files import CONFIG_FILE, WEIGHTS_FILE
from .tensor_file import TensorFile

_CONVERT = "convert it with safetensors.torch.save_file(state_dict, path)"
_SHARDS = "name the folder instead"
_PICKLE = f"a pickle, as torch.save writes it, not safetensors; {_CONVERT}"
_BEGINNINGS = {
    b"version https://git-lfs": "a Git LFS pointer, not the model; get the model with `git lfs pull`",
    b"/annex/objects/": "a git-annex pointer, not the model; get the model with `git annex get`",
    b"<": "an HTML or XML page, not a model; download the file itself, not the page that shows it",
    b"PK\x03\x04": f"a ZIP archive, as torch.save, numpy.savez and Keras write it, not safetensors; {_CONVERT}",
    b"\x89HDF": f"an HDF5 file, not safetensors; {_CONVERT}",
    b"GGUF": f"a GGUF file, not safetensors; {_CONVERT}",
    b"\x1f\x8b": "compressed with gzip; unpack it",
    **dict.fromkeys((b"\x80\x02", b"\x80\x03", b"\x80\x04", b"\x80\x05"), _PICKLE),
}
_SHARD = re.compile(r"-\d{5}-of-(\d{5})\.safetensors$")
_SNIFFED_BYTES = 1024


def located(path: Path) -> Path:
    """Return a model's file: `path` itself, or the adapter in that folder. Raises ConfigError and OSError."""
    if is_dir(path):
        path /= WEIGHTS_FILE
    if not is_file(path):
        shards = path.with_name(f"{path.name}.index.json").is_file()
        raise ConfigError(f"no such file: {path}" + (f"; {_SHARDS}" if shards else ""))
    # In the cache of Hugging Face, an adapter is a link to a file with another name and no configuration beside it.
    return path.parent.resolve() / path.name if path.name == WEIGHTS_FILE else path.resolve()


def layout_of(path: Path) -> Layout:
    """Return the header of a model's file. Raises ConfigError, which names the file and the cause, and OSError."""
    with path.open("rb") as file:
        size, start = os.fstat(file.fileno()).st_size, file.read(_SNIFFED_BYTES)
        try:
            if (length := header_length(start)) > size and start[8:9] == b"{":
                raise ConfigError(f"{path}: truncated after {size} bytes, within its header; copy or download it again")
            file.seek(0)
            layout = parse(file.read(length))
            read_description(layout.description)
        except (CodecError, ValueError) as e:
            raise ConfigError(f"{path}: {_kind(start) or e}") from None
    if size != layout.size:
        what = "truncated" if size < layout.size else "damaged"
        raise ConfigError(f"{path}: {what}: has {size} bytes, its header says {layout.size}; copy or download it again")
    return layout


def _kind(start: bytes) -> str:
    """Return what a file is that is no safetensors, and the fix; "" if that is unknown."""
    text = start.removeprefix(b"\xef\xbb\xbf").lstrip()
    if not start:
        return "is empty; copy or download it again"
    if start[8:10] == b'{"':  # its first bytes are a length
        return ""
    if text.startswith(b"{") and b'"weight_map"' in text:
        return f"is the index of a sharded model; {_SHARDS}"
    return next((f"is {kind}" for beginning, kind in _BEGINNINGS.items() if text.startswith(beginning)), "")


def adapter_config(path: Path) -> bytes:
    """Return the configuration beside an adapter that PEFT has saved, else b"". Raises ConfigError and OSError."""
    beside = path.with_name(CONFIG_FILE)
    if path.name != WEIGHTS_FILE or not is_file(beside):
        return b""
    with beside.open("rb") as file:
        text = file.read(DESCRIPTION_TEXT.value + 1)
    try:
        valid = len(text) <= DESCRIPTION_TEXT.value and isinstance(json.loads(text), dict)
    except ValueError, RecursionError:
        valid = False
    if not valid:
        raise ConfigError(f"{beside}: expected a JSON object of at most {DESCRIPTION_TEXT.value} bytes; save it again")
    return text


def check_whole(path: Path) -> None:
    """Raise ConfigError for one shard of a model, which is a valid file by itself."""
    if (shard := _SHARD.search(path.name)) and int(shard[1]) > 1:
        raise ConfigError(f"{path}: is one of {int(shard[1])} shards; {_SHARDS}")


def check_digest(path: Path, found: str, stated: str | None) -> None:
    """Raise ConfigError if a file's digest is not that of spec.model.initial.digest."""
    if stated not in (None, found):
        raise ConfigError(
            f"{path}: has digest {found}, expected {stated} (spec.model.initial.digest); use the right file, or "
            "change the digest before the job starts"
        )


def first_diverged(file: TensorFile, names: list[str]) -> str:
    """Return the first of these tensors that has NaN, or +inf among weights; "" if there is none.

    Attention masks have -inf, and the observers of quantization begin with nothing but infinity.
    """
    for spec in (file.layout.by_name[name] for name in names):
        for at in blocks(spec):
            if not precision.fits(block := file.read(spec, *at), spec.dtype):
                numbers = widened(block)
                if np.isnan(numbers).any() or (np.isposinf(numbers).any() and numbers[np.isfinite(numbers)].any()):
                    return spec.name
    return ""
