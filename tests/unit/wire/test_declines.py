"""The cause beside the text of a declined task."""

from __future__ import annotations

import pytest

from fedjob.api.limits import NAME, SENTENCE
from fedjob.base.failure import Failure
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.declines import decline, read_decline
from fedjob.transport.wire.decode import read_message

KEY = wire.Key(kind="Train")


def received(announce):
    return read_decline(read_message(wire.Announce, announce.SerializeToString()))


def test_a_failure_arrives_as_data_and_as_text():
    failure = Failure("BadBatch", "NaN: in a batch", "b")
    why = received(decline(KEY, failure))
    assert (why.reason, why.message, why.cause) == ("Declined", "b: BadBatch: NaN: in a batch", failure)


def test_a_text_is_not_parsed():
    text = "b: BadBatch: NaN"
    assert received(decline(KEY, text)).cause is None
    assert received(wire.Announce(key=KEY, declined=text)).cause is None


def test_a_long_message_is_cut_and_keeps_its_cause():
    why = received(decline(KEY, Failure("BadBatch", "é" * SENTENCE.value, "b")))
    assert len(why.message.encode()) <= SENTENCE.value
    assert str(why.cause) == why.message


@pytest.mark.parametrize(
    ("reason", "site"),
    [("two words", "b"), ("A" * 65, "b"), ("", "b"), ("BadBatch", ""), ("BadBatch", "b" * (NAME.value + 1))],
)
def test_an_invalid_cause_is_ignored(reason, site):
    announce = wire.Announce(key=KEY, declined="b: BadBatch: NaN", cause=wire.Cause(reason=reason, site=site))
    assert received(announce).cause is None
