"""Checkpoints: a workflow's state on disk between rounds. Tensors are safetensors files, the rest is one JSON manifest.

Theory of operation
-------------------
A checkpoint must survive two failures. A killed process loses nothing that it has written: renaming a manifest into
place makes the state valid, and the next round begins at once. A power cut loses what is not synced: syncing a large
model takes longer than a round, so it runs in the background of the next rounds, and a second manifest names the last
state that is synced. Until there is one, each state is synced before the next round. `load` takes the first manifest,
or the second if the first is damaged: then some rounds run again, to the same bytes. Files that neither manifest names
are removed. So at most four states exist: one synced, one being synced, the newest, and one being written.
"""

from __future__ import annotations

import json
import logging
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

from blake3 import blake3

from ...base.files import atomic_write, exists, make_folder, recycle, sync_file, sync_folder
from ...base.text.formatting import version_text
from ...errors import StateError
from ...transport.objects import disk_space
from ...transport.objects.tensor_file import TensorFile, existing_file, open_tensor_file, write
from . import CHECKPOINT_VERSION

VERSION = CHECKPOINT_VERSION
_NEWEST, _DURABLE = "checkpoint.json", "durable.json"
_RETRY_SECONDS = 1.0  # between two syncs on a full disk
_Upgrade = Callable[[dict[str, Any]], dict[str, Any]]

log = logging.getLogger(__name__)


def save(
    folder: Path,
    state: Any,
    running_seconds: float,
    first: Callable[[], None] = lambda: None,
    recycled: Path | None = None,
    also: Iterable[Path] = (),
) -> None:
    """Write `state`, a frozen dataclass of trees and JSON values. Lazy trees are computed here, in one pass.

    running_seconds: how long the job has run, over all its processes. first: called once the trees are
    written, before the state becomes valid. recycled: see `files.recycle`. also: files to sync whenever the
    state is synced.
    Raises OSError if a file cannot be written.
    """
    make_folder(folder)
    plain: dict[str, Any] = {}
    trees: dict[str, dict[str, str]] = {}
    for name, value in _entries(state):
        if hasattr(value, "layout"):
            stored = _store(folder, f"{name}-{state.round:06d}.safetensors", value, recycled)
            trees[name] = {"file": stored.path.name, "digest": stored.digest}
        else:
            plain[name] = value
    first()
    known = exists(folder / _DURABLE)
    if not known:  # a power cut would leave no state to fall back to
        _force(folder, [tree["file"] for tree in trees.values()], also)
    version = _version_of(type(state))
    manifest = {"version": version, "runningSeconds": round(running_seconds, 3), "plain": plain, "trees": trees}
    text = json.dumps({**manifest, "check": _check(manifest)}, indent=1).encode()
    atomic_write(folder / _NEWEST, text, durable=not known)


def _version_of(kind: type[Any]) -> int:
    """Return the version of a state's form. A state whose fields have changed declares a higher one."""
    return getattr(kind, "CHECKPOINT_VERSION", VERSION)


def size_of(state: Any) -> int:
    """Return the size of a state's tensor files, in bytes."""
    return sum(value.layout.size for _, value in _entries(state) if hasattr(value, "layout"))


def _entries(state: Any) -> Iterator[tuple[str, Any]]:
    """Yield the fields of a state. A tuple of trees has an entry for each, such as `trees.0`."""
    for f in fields(state):
        value = getattr(state, f.name)
        if isinstance(value, tuple) and value and all(hasattr(each, "layout") for each in value):
            yield from ((f"{f.name}.{at}", each) for at, each in enumerate(value))
        else:
            yield f.name, value


def _fields(trees: Mapping[str, TensorFile]) -> dict[str, Any]:
    """Return the fields of a state that are trees, or tuples of them."""
    found: dict[str, Any] = {name: tree for name, tree in trees.items() if "." not in name}
    for name, count in Counter(name.partition(".")[0] for name in trees if "." in name).items():
        found[name] = tuple(trees[f"{name}.{at}"] for at in range(count))
    return found


def _check(manifest: Mapping[str, Any]) -> str:
    """Return the digest of a manifest without its check. A flipped bit in `round` would otherwise be a valid state."""
    return blake3(json.dumps(manifest, sort_keys=True).encode()).hexdigest()


def _store(folder: Path, name: str, tree: Any, recycled: Path | None) -> TensorFile:
    """Return the tree as a file of this folder: the same one if only the round's number has changed."""
    at = existing_file(tree)
    if at is not None and at.path.parent == folder:
        return at
    return write(folder / name, tree, recycled)


def make_durable(folder: Path, also: Iterable[Path] = (), recycled: Path | None = None) -> None:
    """Sync the newest state and the files in `also` to disk, then remove what it replaces. Raises OSError.

    recycled: where to move removed files. This takes as long as the disk needs for a model; a state that is
    saved meanwhile is left to the next call.
    """
    text = (folder / _NEWEST).read_bytes()
    _sync(folder, text, also)
    _remove_others(folder, text, recycled)


def _sync(folder: Path, manifest: bytes, also: Iterable[Path]) -> None:
    _force(folder, _files(manifest), also)
    atomic_write(folder / _DURABLE, manifest)


def _remove_others(folder: Path, manifest: bytes, recycled: Path | None, after: int = -1) -> None:
    """Remove the files that neither this manifest nor the newest names. after: spare those up to this round."""
    newest = (folder / _NEWEST).read_bytes()
    keep = {*_files(manifest), *_files(newest)}
    # A file of a later round belongs to the state that is being saved now.
    at = _round(newest)
    found = [p for p in folder.glob("*.safetensors") if p.name not in keep]
    old = [p for p in found if after < int(p.stem.rpartition("-")[2]) <= at]
    if recycled is not None:
        recycle(old, recycled)
    for path in old:
        path.unlink(missing_ok=True)


def _force(folder: Path, names: Iterable[str], also: Iterable[Path]) -> None:
    """Sync files and their folders, before a manifest names them."""
    paths = [*(folder / name for name in names), *also]
    for path in paths:
        sync_file(path)
    for place in {folder, *(path.parent for path in paths)}:
        sync_folder(place)


def _files(manifest: bytes) -> list[str]:
    return [tree["file"] for tree in json.loads(manifest)["trees"].values()]


def _round(manifest: bytes) -> int:
    return int(json.loads(manifest)["plain"]["round"])


def tidy(folder: Path) -> None:
    """Remove the partial files of a killed process. Call this before the first `save`."""
    for path in folder.glob(".*"):
        path.unlink()


class BackgroundSync:
    """Syncs the newest state to disk on its own thread, while rounds continue. also, recycled: as in `make_durable`."""

    def __init__(self, folder: Path, also: Iterable[Path] = (), recycled: Path | None = None) -> None:
        self._folder, self._also, self._recycled = folder, tuple(also), recycled
        self._changed, self._removing = threading.Condition(), threading.Lock()
        self._due = self._over = False
        self._syncing = b""  # the manifest
        self._thread = threading.Thread(target=self._run, name="keeper", daemon=True)
        self._thread.start()

    def saved(self) -> None:
        """Sync the state that was just saved."""
        with self._changed:
            self._due = True
            self._changed.notify_all()

    def wait(self) -> None:
        """Wait until the newest state is synced and older ones are removed, or that has failed."""
        with self._changed:
            self._changed.wait_for(lambda: not (self._due or self._syncing))

    def remove_skipped(self) -> None:
        """Remove the states that were saved and replaced during the current sync. Raises OSError."""
        with self._changed, self._removing:
            if self._syncing:
                _remove_others(self._folder, self._syncing, self._recycled, after=_round(self._syncing))

    def close(self, seconds: float) -> None:
        """Wait until the newest state is synced, at most `seconds`."""
        self._over = True
        self.saved()
        self._thread.join(seconds)

    def _run(self) -> None:
        over = was_full = False
        while not over:
            try:
                with self._changed:
                    # On a full disk, no further state may come: the next round needs the space of the older one.
                    self._changed.wait_for(lambda: self._due, _RETRY_SECONDS if was_full else None)
                    self._due, over = False, self._over
                    self._syncing = (self._folder / _NEWEST).read_bytes()
                _sync(self._folder, self._syncing, [path for path in self._also if exists(path)])
                with self._removing:
                    _remove_others(self._folder, self._syncing, self._recycled)
                was_full = False
            except (OSError, ValueError, KeyError) as e:  # the last synced state stays valid
                is_full = isinstance(e, OSError) and disk_space.is_full(e)
                if not (is_full and was_full):
                    when = "once there is space" if is_full else "after the next round"
                    log.warning("cannot sync the checkpoint to disk: %s; retrying %s", e, when)
                was_full = is_full
            with self._changed:
                self._syncing = b""
                self._changed.notify_all()


def load(
    folder: Path, kind: type[Any], known: Callable[[Any], bool] = lambda _: True, upgrade: _Upgrade = dict
) -> tuple[Any, float] | None:
    """Return the newest complete state as a `kind`, and its running seconds; None if there is none.

    known: whether everything else that belongs to a state exists. If a power cut has lost it, the last
    synced state is used. upgrade: returns the stored fields as those of today's `kind`.
    Raises StateError, naming the file, if anything is missing, truncated, altered or of another version,
    and OSError if a file cannot be written.
    """
    newest, durable = folder / _NEWEST, folder / _DURABLE
    if not exists(newest) and not exists(durable):
        return None
    try:
        found = _load(newest, kind, upgrade)
        if known(found[0]) or not exists(durable):
            return found
        why = "the history does not have its rounds"
    except StateError as e:
        if not exists(durable):
            raise
        why = str(e)
    log.warning("the newest checkpoint is damaged: %s; falling back to the last one synced to disk", why)
    found = _load(durable, kind, upgrade)
    atomic_write(newest, durable.read_bytes(), durable=False)  # now it is the newest
    return found


def _load(path: Path, kind: type[Any], upgrade: _Upgrade) -> tuple[Any, float]:
    try:
        manifest = json.loads(path.read_bytes())
        if manifest["version"] not in range(VERSION, _version_of(kind) + 1):
            raise StateError(f"{path}: {version_text(manifest['version'], _version_of(kind))}")
        if manifest.pop("check", None) != _check(manifest):
            raise StateError(f"{path}: altered: its digest does not match")
        trees = {name: open_tensor_file(path.parent / t["file"], t["digest"]) for name, t in manifest["trees"].items()}
        values = upgrade({**manifest["plain"], **_fields(trees)})
        return kind(**values), float(manifest["runningSeconds"])
    except OSError as e:
        raise StateError(f"{path}: {e.strerror}") from e
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError) as e:
        raise StateError(f"{path}: not a checkpoint of {kind.__module__}: {e!r}") from e
