"""The file of `spec.model.initial.path` in a local run."""

from __future__ import annotations

import contextlib
import logging
from pathlib import Path

from ..base.files import exists, list_matches, make_folder
from ..errors import ConfigError, StateError
from ..server.state.job_record import JobRecord
from ..transport.objects import checkpoint_folder, model_file
from ..transport.objects.tensor_file import TensorFile, file_digest

_CONVERTED = "converted.safetensors"
log = logging.getLogger("fedjob.local")


def checked(path: Path, stated: str | None, state: Path) -> Path:
    """Return the model's file. stated: spec.model.initial.digest. Raises ConfigError and OSError."""
    try:
        began = _began_with(state)
        file = state / _CONVERTED
        if not began:
            file.unlink(missing_ok=True)
        if not exists(file):
            make_folder(state)
            file = checkpoint_folder.prepare(path, file, stated or began)
        layout = model_file.layout_of(file)
        model_file.adapter_config(file)
        digest = file_digest(file) if stated or began else ""
        model_file.check_digest(path, digest, stated)
    except ConfigError as e:
        raise ConfigError(f"spec.model.initial.path: {e}") from e
    if began and began != digest:
        log.warning("%s has changed since the run began with it; the run continues from its own model", file)
    elif not began and (name := model_file.first_diverged(TensorFile(file, layout, "", b""), list(layout.by_name))):
        log.warning("%s: tensor %r has NaN or infinity, which updates must return unchanged", file, name)
    return file


def _began_with(state: Path) -> str:
    """Return the digest of the model from which a resumed run has started, "" if it has not started."""
    with contextlib.suppress(StateError):  # the server reports it
        if (origin := JobRecord(state, 0).origin) and any(list_matches(state / "checkpoint", "*")):
            return origin.digest
    return ""
