"""The base of lossless deltas at a site: the file of the last model, exactly as it was downloaded."""

from __future__ import annotations

import contextlib
import logging
import shutil
import threading
from pathlib import Path

from ...api.config import SiteConfig, state_limit_bytes
from ...api.v1alpha1.workflows.overlap import count_site_models
from ...base.text.formatting import bytes_text
from ...errors import CodecError
from ...transport.objects.disk_space import DELTA_BASE
from ...transport.objects.tensor_file import TensorFile, read_layout

log = logging.getLogger("fedjob")
_PREFIX = f"{DELTA_BASE}."
_REPLACED = f"replaced-{DELTA_BASE}"  # the next download overwrites it, which is cheaper than a new file
_STATE_MODELS = 6  # three states of a workflow, in master weights of up to twice the size
_RESIDUAL_MODELS = 3
_SERVER_MODELS = 16  # checkpoints with master weights and an optimizer's state, and the server's own deltas


def find(folder: Path) -> TensorFile | None:
    """Return the base, unless its header is unreadable. Damage to its data shows when a chunk fails its digest."""
    for path in folder.glob(f"{_PREFIX}*"):
        with contextlib.suppress(OSError, CodecError):
            return TensorFile(path, read_layout(path), path.name.removeprefix(_PREFIX), b"")
    return None


def replace(folder: Path, digest: str, source: Path | None, *, recycles: bool) -> None:
    """Make the file of a complete download the base, as a hard link. Without a file, keep no base.

    recycles: the previous base is kept for `reuse`.
    """
    try:
        for path in folder.glob(f"{_PREFIX}*"):
            path.replace(folder / _REPLACED)
        if source is not None:
            (folder / f"{_PREFIX}{digest}").hardlink_to(source)
    except OSError as e:
        log.info("cannot keep the model for lossless deltas: %s", e)
    if source is None or not recycles:
        _delete_in_background(folder / _REPLACED)


def reuse(folder: Path, path: Path) -> None:
    """Move the file of the replaced base to `path`, unless that exists or the file has another name too."""
    with contextlib.suppress(OSError):
        if (folder / _REPLACED).stat().st_nlink == 1 and not path.exists():
            (folder / _REPLACED).rename(path)


def delete(folder: Path) -> None:
    """Delete the base, if there is one."""
    for path in (*folder.glob(f"{_PREFIX}*"), folder / _REPLACED):
        _delete_file(path)


def _delete_in_background(path: Path) -> None:
    """Delete a file without keeping the script waiting: freeing it takes up to a second per GiB."""
    try:
        threading.Thread(target=_delete_file, args=(path,), name="fedjob-delete", daemon=True).start()
    except RuntimeError:  # no thread starts while the interpreter exits
        _delete_file(path)


def _delete_file(path: Path) -> None:
    with contextlib.suppress(OSError):
        path.unlink()


def has_room(config: SiteConfig, size: int) -> bool:
    """Return whether the work folder can take a further model of `size` bytes, besides all that the job needs there."""
    limit = state_limit_bytes()
    if limit is not None and limit < _find_least_limit(config, size):
        return False
    try:
        config.work.mkdir(parents=True, exist_ok=True)
        reusable = sum(path.stat().st_size for path in config.work.glob(_REPLACED))
        # State that a script keeps grows by up to its own size in a round, and no setting of the job shows it.
        needed = (1 + count_other_models(config)) * size + _count_kept_bytes(config.work)
        return shutil.disk_usage(config.work).free + reusable >= needed
    except OSError:
        return False


def may_crowd_others(config: SiteConfig, size: int) -> bool:
    """Return whether bases may take space that the server or another site needs, as all share a disk in a local run."""
    if not config.is_local:
        return False
    site_models = 3 + count_other_models(config)  # with the base, the next one, and its update at the server
    try:
        config.work.mkdir(parents=True, exist_ok=True)
        needed = len(config.sites) * (site_models * size + _count_kept_bytes(config.work)) + _SERVER_MODELS * size
        return shutil.disk_usage(config.work).free < needed
    except OSError:  # `has_room` decides
        return False


def explain_lack_of_room(config: SiteConfig, size: int) -> str:
    """Return the warning of a site that needs a base and has no room for it."""
    problem = f"the site has no room to keep the previous model ({bytes_text(size)}), so it transfers whole models"
    limit, least = state_limit_bytes(), _find_least_limit(config, size)
    if limit is not None and limit < least:
        return (
            f"{problem}; raise ephemeral-storage in trainer.resources.limits to {bytes_text(least)}, "
            "or set pods.stateClaim in the site's policy"
        )
    return f"{problem}; free disk space for its state directory"


def _find_least_limit(config: SiteConfig, size: int) -> int:
    # A pod above its limit is evicted without any error of a write, and the script's own files count too.
    return 2 * (2 + count_other_models(config)) * size


def _count_kept_bytes(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.rglob("keep-*"))


def count_other_models(config: SiteConfig) -> int:
    """Return the most room that the site's other files take, in models."""
    count = 1  # the received model of a job that exchanges differences, or a spare
    count += _STATE_MODELS if config.traits.sites_keep_correction else 0
    count += count_site_models(config.traits) if config.overlaps else 0
    count += _RESIDUAL_MODELS if config.int8_diff else 0
    count += 1 if config.masking else 0  # the update before it is masked
    count += 2 if config.noise else 0  # the last noised update and the next
    return count
