"""Decoding of messages, with untrusted text sanitized (`text.sanitize`) before any caller sees it.  PURE"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Any

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from ...api.limits import SENTENCE
from ...base.text.sanitize import one_line

# Fields with JSON, plain or packed, are left as they are: the parser's caller bounds and validates them.
JSON = frozenset(
    f"fedjob.v1.{name}"
    for name in ("Announce.header", "Task.header", "Relayed.header", "End.tables", "FinalModel.description")
)


def read_message[M: Message](kind: type[M], data: bytes) -> M:
    """Decode a message and sanitize its text. Raises protobuf's own error for invalid data."""
    return harmless(kind.FromString(data))


def harmless[M: Message](message: M) -> M:
    """Sanitize a message's text in place and return the message.

    Each text becomes one line of bounded length, without characters that act on a terminal.
    """
    for field, value in message.ListFields() if _has_text(message.DESCRIPTOR) else ():
        if field.type == FieldDescriptor.TYPE_MESSAGE:
            for inner in _each(value):
                harmless(inner)
        elif field.type == FieldDescriptor.TYPE_STRING and field.full_name not in JSON:
            plain = [one_line(text, SENTENCE.value) for text in _each(value)]
            if isinstance(value, str):
                setattr(message, field.name, plain[0])
            else:
                value[:] = plain
    return message


def _each(value: Any) -> Iterable[Any]:
    # Protobuf 5 lacks a field's `is_repeated`, and protobuf 7 its `label`.
    return (value,) if isinstance(value, str | Message) else value


@cache
def _has_text(kind: Descriptor) -> bool:
    """Return whether a message type has text, nested or not. The most frequent types, chunks and ranges, have none."""
    return any(
        field.type == FieldDescriptor.TYPE_STRING
        or (field.type == FieldDescriptor.TYPE_MESSAGE and _has_text(field.message_type))
        for field in kind.fields
    )
