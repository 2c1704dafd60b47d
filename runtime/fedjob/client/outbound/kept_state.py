"""State that a training script keeps at its site between rounds, such as its control variates in SCAFFOLD.

Each state is a file, named by the task whose result it came with. The script gets it back once the server says
that this result counted; until then it has the one before. So a site whose result came too late, or whose process
was killed while it sent, continues from where the global model does.
"""

from __future__ import annotations

import logging
import mmap
from pathlib import Path
from typing import Any

from ...base.files import sync_file, sync_folder
from ...errors import StateError
from ...tensors.safetensors import view
from ...tensors.tree import Tree, in_memory
from ...transport.objects.tensor_file import TensorFile, linked, open_tensor_file, read_values, write
from ...transport.wire import wire_pb2 as wire

_SAVED = 2  # a server that has lost power may go back by one round
_MAPPED_BYTES = 16 << 20  # a smaller file is read, because a mapping holds a file descriptor
log = logging.getLogger("fedjob")


def save(folder: Path, key: wire.Key, state: Any) -> None:
    """Save the state that a script sends with the result of a task. Raises CodecError or OSError."""
    if key.HasField("sender"):
        log.warning("%s is a task of site %s: its result cannot have state to keep", key.kind, key.sender.site)
        return
    save_tree(folder, key, in_memory(state))


def save_tree(folder: Path, key: wire.Key, state: Tree) -> None:
    """Save a state that goes with the result of a task of the server, block by block. Raises as `save` does."""
    folder.mkdir(parents=True, exist_ok=True)
    drop(folder, key)
    saved = write(folder / "keep.safetensors", state)
    saved.path.rename(folder / f"{_stem(key)}{saved.digest}")


def link(folder: Path, key: wire.Key, state: TensorFile) -> None:
    """Let a file be the state that goes with the result of a task of the server. Raises OSError."""
    drop(folder, key)
    linked(folder / f"{_stem(key)}{state.digest}", state, folder / "recycled")


def sync(folder: Path, key: wire.Key) -> None:
    """Flush the state that goes with the result of a task to disk, if there is one. Raises OSError."""
    for path in folder.glob(f"{_stem(key)}*"):
        sync_file(path)
        sync_folder(folder)
        sync_folder(folder.parent)


def drop(folder: Path, key: wire.Key) -> None:
    """Delete the state that came with the result of a task: the result does not count."""
    for path in folder.glob(f"{_stem(key)}*"):
        path.unlink()


def load(folder: Path, counted: int) -> Any | None:
    """Return the values in the `last_file`, None without one."""
    file = last_file(folder, counted)
    return values(file.path) if file else None


def doubt(folder: Path, counted: int, *, late: bool) -> str:
    """Return what is wrong with the state that `load` has just returned; "" if it is that of the last result.

    late: a result may count in a later round than that of its task.
    """
    rounds = max((int(path.name.split("-")[1]) + 1 for path in folder.glob("keep-*")), default=0)
    if rounds >= counted or (rounds and late):
        return ""
    found = f"continues from the state that it kept in round {rounds}" if rounds else "has lost the state that it kept"
    return (
        f"the script {found}, although the site has trained up to round {counted}; state outlives a pod only on "
        "pods.stateClaim, and with the same data and secrets"
    )


def loaded_path(folder: Path) -> Path:
    """Return the file whose values `load` has just returned."""
    return max(folder.glob("keep-*"))


def values(path: Path) -> Any:
    """Return the values in a file. Large ones stay in the page cache, which ranks share, until they are changed."""
    if path.stat().st_size < _MAPPED_BYTES:
        return read_values(path)
    with path.open("rb") as file:
        return view(memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)))


def last_file(folder: Path, counted: int) -> TensorFile | None:
    """Return the state of the last result that counted, None without one; delete what is no longer needed.

    counted: number of rounds up to that of the last result that counted.
    """
    saved = sorted(folder.glob("keep-*"))
    usable = [path for path in saved if int(path.name.split("-")[1]) < counted][-_SAVED:]
    for path in saved:
        if path not in usable:
            path.unlink()
    for path in reversed(usable):
        try:
            return open_tensor_file(path, path.name.rpartition("-")[2])
        except StateError as e:  # after a power cut
            log.warning("lost the state of a round: %s", e)
            path.unlink(missing_ok=True)
    return None


def _stem(key: wire.Key) -> str:
    return f"keep-{key.round:06d}-{key.ask:03d}-"
