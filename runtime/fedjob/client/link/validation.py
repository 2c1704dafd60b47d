"""Validation of tasks from the server, before a site names, writes or allocates anything by them.  PURE"""

from __future__ import annotations

import re

from ...api.limits import PART_BYTES, SENTENCE
from ...base.text.sanitize import one_line
from ...errors import RemoteProtocolError
from ...model import PARTS
from ...model.task_kinds import CONTROL, FOR_SCRIPTS, SEALED_TASK
from ...transport.wire import wire_pb2 as wire

_DIGEST = re.compile(r"[0-9a-f]{64}")


def validate_task(event: wire.Downward) -> wire.Downward:
    """Return the event if it is valid. Raises RemoteProtocolError if it holds a task that no fedjob server sends."""
    if parts := event.task.parts or event.relayed.parts:
        names = [part.name for part in parts]
        if len(set(names)) < len(names):
            raise RemoteProtocolError(
                f"invalid task from the server: duplicate part in {one_line(', '.join(names), SENTENCE.value)}"
            )
        for part in parts:
            _check(part, for_script=event.task.key.kind in FOR_SCRIPTS and not event.task.note)
    return event


def _check(part: wire.Part, *, for_script: bool) -> None:
    known = (
        part.name in (*PARTS, CONTROL, SEALED_TASK) if for_script else part.name.isidentifier() and part.name.isascii()
    )
    if not known:
        raise RemoteProtocolError(
            f"invalid task from the server: unknown part {one_line(repr(part.name), SENTENCE.value)}; "
            f"known: {', '.join(PARTS)}"
        )
    if not _DIGEST.fullmatch(part.digest):
        raise RemoteProtocolError(
            f"invalid task from the server: invalid digest {one_line(repr(part.digest), SENTENCE.value)} of {part.name}"
        )
    if part.HasField("packed") and not (_DIGEST.fullmatch(part.packed.digest) and part.packed.size <= part.size):
        raise RemoteProtocolError(f"invalid task from the server: invalid digest or size of the packed {part.name}")
    if part.size > (most := PART_BYTES.value):
        raise RemoteProtocolError(f"invalid task from the server: {part.name} has {part.size} bytes; at most {most}")
