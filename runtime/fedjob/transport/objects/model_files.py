"""A published model and its twins, the same model in the formats of XGBoost and PEFT.

The model's file gets its name last and loses it first. So wherever it exists, the twins beside it are its own.
"""

from __future__ import annotations

import contextlib
import shutil
from pathlib import Path

from ...base.files import exists, make_folder, sync_file, sync_folder
from ...telemetry.records import BEST_FILE, LINEAGE_FILE
from ...telemetry.site_record import MODEL_FILE
from .adapter_files import CONFIG_FILE, WEIGHTS_FILE, write_adapter
from .tokenizer_files import list_names
from .xgboost_file import write_xgboost


def place(file: Path, path: Path) -> None:
    """Rename a model's file to `path`, and write its twins. Raises OSError, and StateError if it is damaged."""
    sync_file(file)
    staging = path.with_name(f".{path.stem}-twins")  # a full disk must not cost the former model
    shutil.rmtree(staging, ignore_errors=True)
    staging.mkdir()
    try:
        twins = {each: adapter_folder(path) / each.relative_to(staging) for each in write_adapter(file, staging)}
        twins |= dict.fromkeys(write_xgboost(file, staging / "trees.json"), path.with_suffix(".json"))
        if twins:
            path.unlink(missing_ok=True)
            sync_folder(path.parent)
        for staged, twin in twins.items():
            make_folder(twin.parent)
            staged.rename(twin)
            sync_folder(twin.parent)
    finally:
        shutil.rmtree(staging, ignore_errors=True)
    file.rename(path)
    sync_folder(path.parent)


def remove(path: Path) -> None:
    """Remove a model and its twins, as far as they exist. Raises OSError."""
    adapter = adapter_folder(path)
    tokenizer = [adapter / name for name in list_names(adapter)] if (adapter / CONFIG_FILE).exists() else []
    for file in (path, path.with_suffix(".json"), *tokenizer, adapter / CONFIG_FILE, adapter / WEIGHTS_FILE):
        file.unlink(missing_ok=True)
    if adapter != path.parent:
        with contextlib.suppress(OSError):  # it is missing, or has other files
            adapter.rmdir()


def find(path: Path) -> Path:
    """Return the model's file in the folder of a run or an export; any other path as it is."""
    if not path.is_dir():
        return path
    model, best = path / MODEL_FILE, path / BEST_FILE
    # Some stored MLflow exports have only this name. In a run's folder, it is no substitute for the final model.
    is_export_of_best = not exists(model) and best.exists() and (path / LINEAGE_FILE).exists()
    return best if is_export_of_best else model


def adapter_folder(model: Path) -> Path:
    """Return the folder of a published model's adapter."""
    return model.parent if model.name == MODEL_FILE else model.with_suffix("")
