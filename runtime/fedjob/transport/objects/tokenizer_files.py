"""The files of a tokenizer in a folder, and a site's changes to them."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ...base.files import atomic_write, make_folder
from ...errors import ConfigError
from ...model.model_settings import TOKENIZER_FILE, Change, apply_change

_RARE_VOCABULARY = re.compile(r"\w.*\.(tokenizer|tiktoken)|tokenizer\.model\.v[0-9]\w*")


def list_names(folder: Path) -> list[str]:
    """Return the relative paths of a folder's tokenizer, processor and chat templates."""
    paths = (*folder.glob("*"), *folder.glob("additional_chat_templates/*"))
    names = (path.relative_to(folder).as_posix() for path in paths if path.is_file())
    return sorted(filter(TOKENIZER_FILE.fullmatch, names))


def read_content(path: Path) -> Any:
    """Return a file as parsed JSON, text or bytes, by its suffix. Raises OSError and ValueError."""
    data = path.read_bytes()
    if path.suffix == ".json":
        return json.loads(data)
    return data.decode() if path.suffix in (".jinja", ".txt") else data


def needs_base(changes: Mapping[str, Change] | None) -> bool:
    """Return whether a tokenizer takes anything from the base model's."""
    return not changes or any("whole" not in change for change in changes.values())


def write_tokenizer(folder: Path, changes: Mapping[str, Change] | None, base: Path | None) -> list[Path]:
    """Write the base's tokenizer with these changes, and return its files; none if that needs a missing base.

    Raises OSError, and ConfigError if the changes are to another tokenizer.
    """
    if base is None and needs_base(changes):
        return []
    source = base or Path()
    changes = changes or {name: {} for name in list_names(source)}
    if base is not None and needs_base(changes):
        changes = {**{name: {} for name in _list_companions(base)}, **changes}
    contents = {folder / name: _render(source / name, change) for name, change in changes.items()}
    for path, content in contents.items():
        make_folder(path.parent)
        atomic_write(path, content)
    return list(contents)


def _list_companions(folder: Path) -> list[str]:
    """Return the files that sites never send: rare vocabularies, and a processor's further tokenizers."""
    names = [path.name for path in folder.glob("*") if _RARE_VOCABULARY.fullmatch(path.name) and path.is_file()]
    for directory in folder.glob("*_tokenizer"):
        names += [f"{directory.name}/{name}" for name in list_names(directory)]
    return sorted(names)


def _render(original: Path, change: Change) -> bytes:
    try:
        if not change:
            return original.read_bytes()
        content = apply_change(None if "whole" in change else read_content(original), change)
    except (FileNotFoundError, KeyError, TypeError, ValueError) as e:
        raise ConfigError(f"{original}: is missing, or is not the file that the script has loaded") from e
    # No indentation, which would multiply the size of deeply nested values.
    return (content if isinstance(content, str) else json.dumps(content, ensure_ascii=False)).encode()
