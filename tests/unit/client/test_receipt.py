"""What a script and its log learn from a receipt."""

from __future__ import annotations

import logging
from types import SimpleNamespace
from typing import Any, cast

import pytest

from fedjob import client
from fedjob.client import Client, Receipt
from fedjob.model.task_kinds import FOR_SCRIPTS
from fedjob.telemetry.counters import ClientCounters
from fedjob.wire import wire_pb2 as wire


def at_work(connection: Any) -> Client:
    """A client with this connection, or none, as on ranks other than 0."""
    joined = Client.__new__(Client)
    joined.config = cast(Any, SimpleNamespace(site="a", include=(), only_noised=False, int8_diff=False))
    joined.closed, joined.group, joined._connection = False, None, connection
    joined._workflow_runs, joined._offers_later, joined._unchecked_gpu = True, False, ""
    joined._not_final = joined._offered = joined._task = joined._model = joined._noised = joined._outputs = None
    joined.ranks = SimpleNamespace(rank=0)
    return joined


@pytest.mark.parametrize(
    ("receipt", "said"),
    [
        (Receipt(True), []),
        (Receipt(True, "Declined", "no data today"), []),  # the script gave the reason itself
        (Receipt(True, "", "3 of 67 metrics are left out"), ["result accepted; 3 of 67 metrics are left out"]),
        (Receipt(False, "PastRound", "it is over"), ["result not accepted: PastRound: it is over"]),
    ],
)
def test_what_did_not_count_is_said(receipt: Receipt, said: list[str], caplog: pytest.LogCaptureFixture) -> None:
    joined = at_work(None)
    with caplog.at_level(logging.WARNING, "fedjob"):
        assert joined._put_aside(receipt) is receipt
    assert caplog.messages == said


def test_what_is_logged_after_an_answer_is_of_the_round_answered_last(monkeypatch: pytest.MonkeyPatch) -> None:
    tasks, said = [wire.Task(key=wire.Key(kind="Train", round=7)), None], list[wire.Upward]()
    connection = SimpleNamespace(
        counters=ClientCounters(), tell=said.append, next_task=lambda _: tasks.pop(0), done=lambda _: None
    )
    joined = at_work(connection)
    joined._holder, joined._turn, joined._kinds = None, None, FOR_SCRIPTS
    joined._warnings = SimpleNamespace(collect=lambda: None)
    monkeypatch.setattr(client, "_client", joined)
    assert client.is_running()
    client.log("loss", 0.5)
    joined._put_aside(Receipt(True))
    client.log("loss", 0.25)
    assert not client.is_running()
    client.log("loss", 0.125)
    assert [(each.value.round, each.value.value) for each in said] == [(7, 0.5), (7, 0.25), (7, 0.125)]
