"""No text in any message of the wire reaches the code as the other side wrote it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from hypothesis import given
from hypothesis import strategies as st

from fedjob.api.limits import SENTENCE
from fedjob.base.text.sanitize import one_line
from fedjob.transport.wire import frames
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.decode import JSON, read_message

KINDS = [wire.DESCRIPTOR.message_types_by_name[name] for name in sorted(wire.DESCRIPTOR.message_types_by_name)]


def is_repeated(field: FieldDescriptor) -> bool:
    return field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED  # protobuf 5


def filled(kind: Descriptor, text: str) -> Message:
    """A message with this text in every place for text, but one of each choice: the last."""
    message = GetMessageClass(kind)()
    for field in kind.fields:
        if field.type == FieldDescriptor.TYPE_MESSAGE:
            inner = filled(field.message_type, text)
            value = getattr(message, field.name)
            value.append(inner) if is_repeated(field) else value.CopyFrom(inner)
        elif field.type == FieldDescriptor.TYPE_STRING:
            getattr(message, field.name).append(text) if is_repeated(field) else setattr(message, field.name, text)
    return message


def texts(message: Message) -> Iterator[tuple[str, str]]:
    """Every text in a message, with its field's name."""
    for field, value in message.ListFields():
        for each in value if is_repeated(field) else [value]:
            if field.type == FieldDescriptor.TYPE_MESSAGE:
                yield from texts(each)
            elif field.type == FieldDescriptor.TYPE_STRING:
                yield field.full_name, each


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
@given(text=st.one_of(st.text(st.characters(codec="utf-8"), min_size=1), st.just("\x1b[2J\r\n" * 1000)))
def test_every_text_of_every_message_is_one_harmless_line(kind: Descriptor, text: str) -> None:
    for field, arrived in texts(read_message(GetMessageClass(kind), filled(kind, text).SerializeToString())):
        assert arrived == (text if field in JSON else one_line(text, SENTENCE.value))


def test_long_documents_arrive_whole() -> None:
    text = "x" * 2 * SENTENCE.value
    end, offer = wire.End(tables=text), wire.FinalModel(description=text)
    for sent in (wire.Downward(end=end), wire.Downward(final_model=offer)):
        assert read_message(wire.Downward, sent.SerializeToString()) == sent


def test_what_is_harmless_arrives_as_it_was_sent() -> None:
    sent = wire.Downward(task=wire.Task(key=wire.Key(kind="Train", round=3), parts=[wire.Part(name="params", size=9)]))
    assert read_message(wire.Downward, sent.SerializeToString()) == sent
    assert frames.read_small(wire.Announce, wire.Announce(declined="a\nb").SerializeToString()).declined == "a b"
