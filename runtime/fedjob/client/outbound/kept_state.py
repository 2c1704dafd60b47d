"""State that a training script keeps at its site between rounds, such as its control variates in SCAFFOLD.

Each state is a file, named by the task whose result it came with. The script gets it back once the server says
that this result counted; until then it has the one before. So a site whose result came too late, or whose process
was killed while it sent, continues from where the global model does.
"""

from __future__ import annotations

import errno
import logging
import mmap
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...api.endings import STATE_UNWRITABLE
from ...base.files import atomic_writer, list_matches, remove_temporary, sync_file, sync_folder
from ...errors import StateError
from ...tensors.safetensors import view
from ...tensors.tree import Tree, in_memory
from ...transport.objects.tensor_file import TensorFile, linked, open_tensor_file, read_values, write
from ...transport.wire import wire_pb2 as wire

_SAVED = 2  # a server that has lost power may go back by one round
_MAPPED_BYTES = 16 << 20  # a smaller file is read, because a mapping holds a file descriptor
_SPARE_BYTES = 16 << 20  # for an audit log on the same volume
_UNWRITABLE = (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EACCES)
log = logging.getLogger("fedjob")


def save(folder: Path, key: wire.Key, state: Any) -> None:
    """Save the state that a script sends with the result of a task. Raises CodecError or OSError."""
    if key.HasField("sender"):
        log.warning("%s is a task of site %s: its result cannot have state to keep", key.kind, key.sender.site)
        return
    save_tree(folder, key, in_memory(state))


def save_tree(folder: Path, key: wire.Key, state: Tree, recycled: Path | None = None) -> TensorFile:
    """Save a state that goes with the result of a task of the server, block by block. Raises as `save` does.

    recycled: see `files.recycle`.
    """
    with explain_errors():
        folder.mkdir(parents=True, exist_ok=True)
        drop(folder, key)
        saved = write(folder / "keep.safetensors", state, recycled)
        return replace(saved, path=saved.path.rename(folder / f"{_stem(key)}{saved.digest}"))


def link(folder: Path, key: wire.Key, state: TensorFile) -> None:
    """Let a file be the state that goes with the result of a task of the server. Raises OSError."""
    drop(folder, key)
    linked(folder / f"{_stem(key)}{state.digest}", state, folder / "recycled")


def sync(folder: Path, key: wire.Key) -> None:
    """Flush the state that goes with the result of a task to disk, if there is one. Raises OSError."""
    for path in list_matches(folder, f"{_stem(key)}*"):
        sync_file(path)
        sync_folder(folder)
        sync_folder(folder.parent)


def drop(folder: Path, key: wire.Key) -> None:
    """Delete the state that came with the result of a task: the result does not count."""
    for path in list_matches(folder, f"{_stem(key)}*"):
        path.unlink()


def load(folder: Path, counted: int, *, is_ahead: bool = False) -> Any | None:
    """Return the values in the `last_file`, None without one."""
    file = last_file(folder, counted, is_ahead=is_ahead)
    return values(file.path) if file else None


def find_round(folder: Path, counted: int) -> int:
    """Return the round, from 1, of the newest state that has counted; 0 without one. Reads no file."""
    rounds = (_round_of(path) + 1 for path in list_matches(folder, "keep-*"))
    return max((number for number in rounds if number <= counted), default=0)


@contextmanager
def explain_errors() -> Iterator[None]:
    """Add the remedy to an OSError from a full or unwritable state directory."""
    try:
        yield
    except OSError as e:
        if e.errno not in _UNWRITABLE:
            raise
        raise OSError(e.errno, f"{e.strerror}: {STATE_UNWRITABLE}") from e


def loaded_path(folder: Path) -> Path:
    """Return the file whose values `load` has just returned."""
    return max(list_matches(folder, "keep-*"))


def copy_newest(folder: Path, target: Path) -> None:
    """Copy the newest state, if there is one. Raises OSError, also if the copy would fill its volume."""
    newest = max(list_matches(folder, "keep-*"), default=None)
    if newest is None:
        return
    remove_temporary(target)
    if newest.stat().st_size + _SPARE_BYTES > shutil.disk_usage(target.parent).free:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(target.parent))
    with newest.open("rb") as source, atomic_writer(target) as copy:
        shutil.copyfileobj(source, copy)


def values(path: Path) -> Any:
    """Return the values in a file. Large ones stay in the page cache, which ranks share, until they are changed."""
    if path.stat().st_size < _MAPPED_BYTES:
        return read_values(path)
    with path.open("rb") as file:
        return view(memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)))


def last_file(folder: Path, counted: int, *, is_ahead: bool = False) -> TensorFile | None:
    """Return the state of the last result that counted, None without one; delete what is no longer needed.

    counted: number of rounds up to that of the last result that counted. is_ahead: the server may not have that result
    yet, so one more state stays.
    """
    for path in list_stale(folder, counted, is_ahead=is_ahead):
        path.unlink()
    for path in sorted(list_matches(folder, "keep-*"), reverse=True):
        try:
            return open_tensor_file(path, path.name.rpartition("-")[2])
        except StateError as e:
            log.warning("lost the state of a round: %s", e)
            path.unlink(missing_ok=True)
    return None


def list_stale(folder: Path, counted: int, *, is_ahead: bool = False) -> list[Path]:
    """Return the states that no task can need. See `last_file`."""
    saved = sorted(list_matches(folder, "keep-*"))
    usable = [path for path in saved if _round_of(path) < counted][-(_SAVED + is_ahead) :]
    return [path for path in saved if path not in usable]


def _round_of(path: Path) -> int:
    return int(path.name.split("-")[1])


def _stem(key: wire.Key) -> str:
    return f"keep-{key.round:06d}-{key.ask:03d}-"
