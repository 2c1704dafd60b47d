"""Calls of the client API after the end of the session."""

from __future__ import annotations

import logging
import threading

import numpy as np
import pytest

from fedjob import client, testing
from fedjob.api import FedAvg
from fedjob.errors import LocalProtocolError


@pytest.fixture
def left(monkeypatch: pytest.MonkeyPatch) -> client.Client:
    """A client that has left its job, as the one that `init` has made."""
    clients = []

    def script() -> None:
        clients.append(client.joined())
        while model := client.receive():
            model.params["w"] += 1
            client.send(model)

    testing.run(FedAvg(rounds=1), {"w": np.zeros(1)}, {"a": testing.Script(script)})
    gone = clients[0]
    gone.shutdown()
    monkeypatch.setattr(client, "_client", gone)
    return gone


def test_values_logged_after_the_end_are_dropped_from_any_thread(
    left: client.Client, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.WARNING, "fedjob"):
        client.log("loss", 0.5)
        thread = threading.Thread(target=client.log, args=("loss", 0.5))
        thread.start()
        thread.join()
    assert caplog.messages == ["fedjob.log('loss'): this process has left the job; dropping this value and later ones"]
    with pytest.raises(TypeError, match="value is a str"):
        client.log("loss", "high")


def test_a_dying_process_keeps_its_last_words(left: client.Client, caplog: pytest.LogCaptureFixture) -> None:
    left.exiting = True
    with caplog.at_level(logging.WARNING, "fedjob"):
        client.log("loss", 0.5)
    assert caplog.messages == []


@pytest.mark.usefixtures("left")
def test_what_needs_a_session_says_that_it_is_over(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(LocalProtocolError, match="has left the job"):
        client.get_task_name()
    monkeypatch.setattr(client, "_client", None)
    with pytest.raises(LocalProtocolError, match=r"call fedjob\.init\(\) first"):
        client.log("loss", 0.5)
