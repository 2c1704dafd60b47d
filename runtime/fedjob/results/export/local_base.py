"""The base model of a complete run on this machine, and what it adds to the run's adapter."""

from __future__ import annotations

import contextlib
from pathlib import Path

from ...api.v1alpha1.base_model import Base
from ...errors import ConfigError, FedJobError
from ...model.adapter_config import BASE_KEY, name_base
from ...pretrained.snapshots import find_folder
from ...pretrained.source import LocalBase, resolve
from ...transport.objects import adapter_files, tokenizer_files

_REMEDY = "pass a folder with the original files as --base"


def find_base(base: Base | None, run: Path, given: Path | None = None) -> LocalBase | None:
    """Return a job's base, verified by its digest. given: its folder, if the user names one. Raises ConfigError."""
    if given is not None:
        return _check_given(base, given)
    if base is None:
        return None
    # A run is in runs/ beside its job file, where a relative path starts.
    starts = (run.resolve().parent.parent, Path.cwd())
    start = next((each for each in starts if (each / (base.path or "")).is_dir()), starts[0])
    if not (start / (base.path or "")).is_dir():
        raise ConfigError(f"the base model is no longer in {base.path}; pass its folder with --base")
    return resolve(base, start, _REMEDY)


def _check_given(base: Base | None, folder: Path) -> LocalBase:
    named = (base or Base(path=".")).model_copy(update={"path": str(folder)})
    try:
        return resolve(named, Path.cwd(), _REMEDY)
    except ConfigError as e:
        raise ConfigError(f"--base: {folder}: {e.__cause__ or e}") from e


def complete_adapter(model: Path, folder: Path, base: Base | None, *, is_local: bool) -> None:
    """Add the tokenizer to the adapter in a folder, and the path of a base without a name, if this machine has the base.

    is_local: the sites ran on this machine, so a path that they state is the user's own.
    """
    if not (folder / adapter_files.CONFIG_FILE).is_file():
        return
    with contextlib.suppress(FedJobError, OSError):  # `fedjob export` explains what is missing
        _, description = adapter_files.described(model)
        stated = description.adapter.get(BASE_KEY) if is_local else None
        source = _find_without_download(base, model.parent) if base else find_folder(stated)
        if source is None:
            return
        if base and not base.name:
            adapter_files.write_config(folder, name_base(description.adapter, str(source)))
        if description.settings and description.settings.tokenizer is not None:
            tokenizer_files.write_tokenizer(folder, description.settings.tokenizer, source)


def _find_without_download(base: Base, run: Path) -> Path | None:
    if base.path is None:
        return find_folder(base.name, base.revision)
    found = find_base(base, run)
    return found.folder if found else None
