"""The folder of one task, through which a resident client and a script exchange the task and its answer.

The resident client writes `task` and a file for each of its parts. The script writes the parts of its answer, and
`answer` last. Both are messages of the wire protocol. The script may be on another machine and is not trusted with the
resident client's keys, so that client follows no link here.
"""

from __future__ import annotations

import base64
import contextlib
import os
import stat
import weakref
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO

from google.protobuf.message import DecodeError, Message

from ...api.config import TASK_ANSWER_FILE
from ...api.v1alpha1.defects import KINDS
from ...base.files import atomic_write, atomic_writer, read_at, remove_temporary
from ...errors import CodecError
from ...model import PARTS
from ...model.task_kinds import ADDED
from ...telemetry.warnings import checked
from ...tensors.safetensors import Encoder
from ...tensors.tree import from_reader, to_encoder
from ...transport.objects.chunks import CHUNK_BYTES
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.decode import read_message
from ...transport.wire.options import MAX_MESSAGE_BYTES
from ..connection import Take
from ..messages import take_file

_TASK, _ANSWER, _FAREWELL = "task", TASK_ANSWER_FILE, "farewell"
_EVENTS = "events"  # a line for each logged value and warning; the script creates it when it joins
_TAKEN = "events-taken"  # how many bytes of them the resident client has sent
_ANSWER_PARTS = (*PARTS, ADDED)


@dataclass(frozen=True)
class Answer:
    """A script's result, or why it declines its task. parts, paths: its tensors and their files, by name."""

    announce: wire.Announce
    parts: Mapping[str, Encoder]
    paths: Mapping[str, Path]


class TaskFolder:
    """The files of one task. Every method raises OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path

    # ------------------------------------------------------------------------------------------ the resident client

    def name_parts(self, task: wire.Task) -> list[Path]:
        """Return the file for each part of a task."""
        return [self.path / f"{_TASK}-{number}" for number in range(len(task.parts))]

    def write_task(self, task: wire.Task) -> None:
        """Write the task, after its parts."""
        unpacked = wire.Task()
        unpacked.CopyFrom(task)
        unpacked.takes_packed = False  # the resident client packs the result, after its filters
        atomic_write(self.path / _TASK, unpacked.SerializeToString())

    def has_begun(self) -> bool:
        """Return whether the script has joined."""
        return _EVENTS in self._list_names()

    def take_events(self) -> Iterator[wire.Upward]:
        """Yield the logged values and warnings that no process has taken yet."""
        if not self.has_begun():
            return
        taken = self._read(_TAKEN) or b""
        start = int(taken) if taken.isdigit() and len(taken) < 19 else 0
        with self._open(_EVENTS) as file:
            file.seek(start)
            while (line := file.readline(2 * MAX_MESSAGE_BYTES)).endswith(b"\n"):
                with contextlib.suppress(ValueError, DecodeError):
                    yield from _admit_event(read_message(wire.Upward, base64.b64decode(line)))
            end = file.tell() - len(line)
        if end != start:
            atomic_write(self.path / _TAKEN, str(end).encode(), durable=False)

    def read_answer(self) -> Answer | None:
        """Return the script's answer, None without one. Raises CodecError if it is damaged."""
        announce = self._parse(_ANSWER, wire.Announce)
        if announce is None:
            return None
        names = [part.name for part in announce.parts]
        if not set(names) <= set(_ANSWER_PARTS):
            raise CodecError(f"{self.path / _ANSWER}: has other parts than {', '.join(_ANSWER_PARTS)}")
        files = {name: f"{_ANSWER}-{name}" for name in names}
        parts = {name: self._open_tensors(file) for name, file in files.items()}
        return Answer(announce, parts, {name: self.path / file for name, file in files.items()})

    def read_farewell(self) -> wire.Farewell | None:
        """Return why the script has left, None if it has not said so."""
        said = self._parse(_FAREWELL, wire.Farewell)
        return None if said is None else wire.Farewell(reason=said.reason, message=said.message)

    # --------------------------------------------------------------------------------------------------- the script

    def begin(self) -> wire.Task:
        """Note that the script has joined, and return its task."""
        (self.path / _EVENTS).touch()
        return read_message(wire.Task, (self.path / _TASK).read_bytes())

    def read_part(self, task: wire.Task, name: str, take: Take) -> None:
        """Pass the bytes of a part of the task to `take`."""
        paths = {part.name: path for part, path in zip(task.parts, self.name_parts(task), strict=True)}
        take_file(paths[name], take)

    def add_event(self, event: wire.Upward) -> None:
        """Leave a logged value or a warning for the resident client."""
        with (self.path / _EVENTS).open("ab") as file:
            file.write(base64.b64encode(event.SerializeToString()) + b"\n")

    def write_answer(self, announce: wire.Announce, parts: Sequence[Encoder]) -> None:
        """Write the answer durably, as it is all that remains of the script's work."""
        for part, encoder in zip(announce.parts, parts, strict=True):
            path = self.path / f"{_ANSWER}-{part.name}"
            remove_temporary(path)
            with atomic_writer(path) as file:
                for start in range(0, part.size, CHUNK_BYTES):
                    file.write(encoder.read(start, min(start + CHUNK_BYTES, part.size)))
        atomic_write(self.path / _ANSWER, announce.SerializeToString())

    def write_farewell(self, farewell: wire.Farewell) -> None:
        """Write why the script leaves."""
        atomic_write(self.path / _FAREWELL, farewell.SerializeToString(), durable=False)

    # ------------------------------------------------------------------------------------------------------- within

    def _list_names(self) -> set[str]:
        """Unlike the lookup of one name, a listing refreshes the cache of NFS."""
        return {path.name for path in self.path.iterdir()}

    def _open(self, name: str) -> IO[bytes]:
        # A link could lead to the resident client's key, and a pipe would block it.
        descriptor = os.open(self.path / name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.close(descriptor)
            raise CodecError(f"{self.path / name}: not a regular file")
        return os.fdopen(descriptor, "rb")

    def _read(self, name: str) -> bytes | None:
        if name not in self._list_names():
            return None
        with self._open(name) as file:
            return file.read(MAX_MESSAGE_BYTES)

    def _parse[M: Message](self, name: str, kind: type[M]) -> M | None:
        data = self._read(name)
        try:
            return None if data is None else read_message(kind, data)
        except DecodeError:
            raise CodecError(f"{self.path / name}: damaged") from None

    def _open_tensors(self, name: str) -> Encoder:
        file = self._open(name)
        tree = from_reader(partial(_read_range, file.fileno()))
        weakref.finalize(tree, file.close)
        size = os.fstat(file.fileno()).st_size
        if size != tree.layout.size:
            raise CodecError(f"{self.path / name}: has {size} bytes, but its header describes {tree.layout.size}")
        return to_encoder(tree)


def _read_range(descriptor: int, start: int, size: int) -> bytes:
    return read_at(descriptor, size, start)


def _admit_event(event: wire.Upward) -> Iterator[wire.Upward]:
    """Yield the value, the warnings or the defect of an event, and nothing else of it. Raises ValueError for an invalid warning."""
    if event.HasField("value"):
        yield wire.Upward(value=event.value)
    for warning in event.log.warnings:
        reason, message = checked(warning.reason, warning.message)
        yield wire.Upward(log=wire.Log(warnings=[wire.SiteWarning(reason=reason, message=message)]))
    if event.log.defect.reason in KINDS:
        yield wire.Upward(log=wire.Log(defect=event.log.defect))
