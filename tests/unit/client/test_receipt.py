"""What a script and its log learn from a receipt."""

from __future__ import annotations

import logging

import numpy as np
import pytest

from fedjob import client, testing
from fedjob.api import FedAvg
from fedjob.client import Receipt
from fedjob.client.session import log_receipt
from fedjob.local.simulation.site import Site

pytestmark = pytest.mark.usefixtures("_idle_sites")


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
    with caplog.at_level(logging.WARNING, "fedjob"):
        log_receipt(receipt)
    assert caplog.messages == said


def test_what_is_logged_after_an_answer_is_of_the_round_answered_last(monkeypatch: pytest.MonkeyPatch) -> None:
    def script() -> None:
        while model := client.receive():
            client.log("loss", 0.5)
            client.send(model)
            client.log("loss", 0.25)
        client.log("loss", 0.125)

    told = []
    monkeypatch.setattr(Site, "send_event", lambda _, event: told.append(event))  # a simulated server drops values
    testing.run(FedAvg(rounds=2), {"w": np.zeros(1)}, {"a": testing.Script(script)})
    logged = [(event.value.round, event.value.value) for event in told if event.HasField("value")]
    assert logged == [(0, 0.5), (0, 0.25), (1, 0.5), (1, 0.25), (1, 0.125)]
