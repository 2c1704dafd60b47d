"""The isolation of a fork from everything that it shares with the script: files, connections and memory.

The usual ways to write a log or a checkpoint succeed without an effect, so that the probes get past them. Any other
attempt to act on the world ends the fork.
"""

from __future__ import annotations

import builtins
import ctypes
import gc
import io
import mmap
import os
import resource
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import reduce
from pathlib import Path
from typing import Any

import torch

_PR_SET_PDEATHSIG = 1
_PR_SET_NO_NEW_PRIVS = 38
_MAP_FIXED = 0x10
_MOST_COPIED_BYTES = 1 << 24  # of one shared mapping
_LANDLOCK_CREATE_RULESET = 444
_LANDLOCK_RESTRICT_SELF = 446
_LANDLOCK_CHANGES = 0x1FF2  # LANDLOCK_ACCESS_FS_WRITE_FILE, REMOVE_* and MAKE_*
_WRITING = os.O_WRONLY | os.O_RDWR
_EFFECTS = (
    "os.chmod", "os.chown", "os.exec", "os.fork", "os.kill", "os.link", "os.posix_spawn", "os.remove", "os.rename",
    "os.rmdir", "os.symlink", "os.system", "os.truncate", "os.utime", "shutil.", "socket.connect", "socket.send",
    "sqlite3.", "subprocess.",
)  # fmt: skip
_SKIPPED_CALLS = {
    "os": ("fsync", "mkdir", "remove", "rename", "replace", "unlink", "utime"),
    "torch": ("save",),
    "torch.utils.tensorboard.writer": ("FileWriter.add_event", "FileWriter.flush"),
    "tensorboardX.writer": ("FileWriter.add_event", "FileWriter.flush"),
    "mlflow": ("log_metric", "log_metrics", "MlflowClient.log_metric", "MlflowClient.log_batch"),
    "wandb": ("log", "sdk.wandb_run.Run.log"),
}


def isolate(kept_descriptor: int, abort: Callable[[str], object]) -> None:
    """Isolate this process for the rest of its life. abort: ends it with a cause."""
    gc.disable()  # a collection would copy most pages, and run the original's finalizers
    libc = ctypes.CDLL(None)
    libc.prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    torch.set_num_threads(1)  # OpenMP's threads are gone
    sys.breakpointhook = lambda *_, **__: None  # the fork has no terminal
    sys.dont_write_bytecode = True
    for number in (signal.SIGINT, signal.SIGTERM):
        with suppress(ValueError):  # outside the main thread
            signal.signal(number, signal.SIG_DFL)

    _unshare_memory(libc)
    _discard_output(kept_descriptor)
    _skip_calls()
    _forbid_native_writes(libc)

    def end_at_effects(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open" and not isinstance(arguments[0], int) and arguments[2] & _WRITING:
            abort(f"the loop changes the file {arguments[0]}")
        if event.startswith(_EFFECTS):
            abort(f"the loop calls {event}")

    sys.addaudithook(end_at_effects)


def limit_memory(more_bytes: int) -> None:
    """Let allocations beyond this size fail. At a container's limit, the kernel would kill the script too."""
    mapped_bytes = int(Path("/proc/self/statm").read_bytes().split()[0]) * mmap.PAGESIZE
    with suppress(ValueError):  # the limit is lower already
        resource.setrlimit(resource.RLIMIT_AS, (mapped_bytes + more_bytes,) * 2)


def _unshare_memory(libc: ctypes.CDLL) -> None:
    """Replace shared tensors, locks and mapped files by copies. Large mappings and those of drivers become read-only."""
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        addresses, permissions, *_ = line.split()
        if permissions != b"rw-s":
            continue
        start, end = (int(each, 16) for each in addresses.split(b"-"))
        region = ctypes.c_void_p(start), ctypes.c_size_t(end - start)
        may_copy = end - start <= _MOST_COPIED_BYTES and not _belongs_to_driver(line)
        content = _read_memory(start, end) if may_copy else b""
        if not content:
            libc.mprotect(*region, mmap.PROT_READ)
            continue
        flags = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _MAP_FIXED
        if libc.mmap(*region, mmap.PROT_READ | mmap.PROT_WRITE, flags, -1, ctypes.c_long(0)) == -1:
            raise MemoryError("cannot copy shared memory")
        ctypes.memmove(start, content, len(content))


def _read_memory(start: int, end: int) -> bytes:
    """Return as much of a region as can be read. Direct access would crash beyond the end of a mapped file."""
    with suppress(OSError), Path("/proc/self/mem").open("rb", buffering=0) as memory:
        return os.pread(memory.fileno(), end - start, start)
    return b""


def _belongs_to_driver(mapping: bytes) -> bool:
    path = mapping.split(maxsplit=5)[-1]
    return path.startswith((b"/dev/", b"anon_inode:")) and not path.startswith((b"/dev/shm/", b"/dev/zero"))


def _discard_output(kept_descriptor: int) -> None:
    """Lead all open files to /dev/null, and those that the script opens to write."""
    nowhere = os.open(os.devnull, os.O_RDWR)
    for entry in list(Path("/proc/self/fd").iterdir()):
        if int(entry.name) not in (kept_descriptor, nowhere):
            os.dup2(nowhere, int(entry.name))
    open_file = builtins.open

    def open_to_discard(file: Any, mode: str = "r", *args: Any, **kwargs: Any) -> Any:
        if not isinstance(file, int) and "r" not in mode:
            file = os.dup(nowhere)
        return open_file(file, mode, *args, **kwargs)

    builtins.open = io.open = open_to_discard


def _skip_calls() -> None:
    """Let the functions that only save or log something do nothing, in the modules that the script has imported."""
    for module, paths in _SKIPPED_CALLS.items():
        for path in paths if module in sys.modules else ():
            *parents, name = path.split(".")
            with suppress(AttributeError):  # another release of the library
                owner = reduce(getattr, parents, sys.modules[module])
                setattr(owner, name, lambda *_, **__: None)


def _forbid_native_writes(libc: ctypes.CDLL) -> None:
    """Make the file system read-only for compiled libraries, which bypass the audit hook. Needs Landlock."""
    forbidden = ctypes.c_uint64(_LANDLOCK_CHANGES)
    ruleset = libc.syscall(_LANDLOCK_CREATE_RULESET, ctypes.byref(forbidden), ctypes.sizeof(forbidden), 0)
    if ruleset >= 0:
        libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        libc.syscall(_LANDLOCK_RESTRICT_SELF, ruleset, 0)
