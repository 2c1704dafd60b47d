"""A final model as files in a directory. An export adds files there, and never replaces one."""

from __future__ import annotations

import filecmp
import os
import shutil
import tempfile
from collections.abc import Mapping
from pathlib import Path

from ...base.files import exists, sync_file
from ...errors import ConfigError
from ...telemetry.records import LINEAGE_FILE
from ...transport.objects.tokenizer_files import list_names
from .card import CARD_FILE, is_card_of
from .contents import Contents
from .lineage import Lineage
from .source import MODEL_FILE


def write(directory: Path, contents: Contents, card: bytes | None, *, keep_card: bool) -> None:
    """Add the files of an export that a directory lacks. Raises ConfigError.

    keep_card: accept this model's card in the directory in place of `card`, since a person may have completed it.
    """
    files: dict[str, Path | bytes] = {MODEL_FILE: contents.model, **contents.others}
    files[LINEAGE_FILE] = contents.lineage.document().encode()
    try:
        if card is not None and not (keep_card and _has_card(directory, contents.lineage)):
            files[CARD_FILE] = card
        missing = _find_missing(directory, files)
        if contents.lineage.base_model:
            _refuse_other_model(directory, files)
        _add(directory, missing)
    except OSError as e:
        raise ConfigError(f"cannot export to {directory}: {e.strerror or e}") from e


def _has_card(directory: Path, lineage: Lineage) -> bool:
    card = directory / CARD_FILE
    return card.is_file() and is_card_of(card.read_bytes(), lineage)


def _find_missing(directory: Path, files: Mapping[str, Path | bytes]) -> dict[str, Path | bytes]:
    """Return the files that a directory lacks. Raises ConfigError if it has one of them with other contents."""
    missing = {}
    for name, content in files.items():
        path = directory / name
        if not os.path.lexists(path):
            missing[name] = content
        elif not _has_content(path, content):
            remedy = "move it away, or add --no-card" if name == CARD_FILE else "export to another directory"
            raise ConfigError(f"{path} exists with other contents, so nothing was written; {remedy}")
    return missing


def _refuse_other_model(directory: Path, files: Mapping[str, Path | bytes]) -> None:
    """Raise ConfigError for a file that `from_pretrained` would combine with those of the export."""
    for name in ("config.json", "adapter_config.json", *list_names(directory)):
        if name not in files and exists(directory / name):
            raise ConfigError(f"{directory / name} belongs to another model; export to another directory")


def _has_content(path: Path, content: Path | bytes) -> bool:
    if not path.is_file():
        return False
    return path.read_bytes() == content if isinstance(content, bytes) else filecmp.cmp(path, content, shallow=False)


def _add(directory: Path, files: Mapping[str, Path | bytes]) -> None:
    """Write files under temporary names first, so that an interrupted export leaves no partial model."""
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".export-", dir=directory) as staging:
        for name, content in files.items():
            Path(staging, name).parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, bytes):
                Path(staging, name).write_bytes(content)
            else:
                shutil.copyfile(content, Path(staging, name))
            sync_file(Path(staging, name))
        for name in files:
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            Path(staging, name).rename(directory / name)
