"""Logged values arrive once and warnings reach the user, whatever is killed."""

from __future__ import annotations

import json
import threading
import time
from dataclasses import replace

import numpy as np
import pytest

from fedjob import FLModel
from fedjob.api.limits import FLUSH_SECONDS
from fedjob.client.client import Client
from fedjob.client.link import control_stream, log_sender
from fedjob.client.link.backlog import Backlog
from harness.patience import PATIENCE_SECONDS

pytestmark = pytest.mark.integration
MODEL = {"w": np.zeros(2, np.float32)}


def stored(run):
    """Return the lines of metrics.jsonl, without the reader's removal of repetitions."""
    text = (run.folder / "metrics.jsonl").read_text()
    return [json.loads(line) for line in text[: text.rfind("\n") + 1].splitlines()]


def joined(server, site="a", **options):
    return Client(MODEL, config_file=str(server.run.keys / f"{site}.json"), **options)


@pytest.mark.nightly
def test_values_arrive_once_and_in_order_although_the_server_is_killed_twice(host, until, monkeypatch):
    # On a busy machine, the server restarts more slowly than an ending script waits for it.
    for module in (control_stream, log_sender):
        monkeypatch.setattr(module, "FLUSH_SECONDS", replace(FLUSH_SECONDS, value=PATIENCE_SECONDS))
    server, began = host(["a"], workflow={"rounds": 1}), time.time()
    with joined(server) as client:
        client.receive()
        with monkeypatch.context() as patch:  # the server stores values, but its acknowledgements are lost
            patch.setattr(Backlog, "acknowledge", lambda *_: None)
            for number in range(1000):
                client.log("x", number)
                if number == 500:
                    until(lambda: len(stored(server)) > 400)
                    server.popen.kill()
            server.serve_again()
            until(lambda: len(stored(server)) >= 1000)
        client.warn("Odd", "before the second kill")
        client.send(FLModel(params={name: each + 1 for name, each in client.receive().params.items()}))
        assert not client.is_running()
        until(lambda: not any(client._session.rank._gate._inner._logs._backlog.unsent))
        server.popen.kill()
        server.serve_again()
        for number in range(1000, 6000):
            client.log("x", number)
    assert server.wait() == 0
    values = stored(server)
    assert [(v["number"], v["value"]) for v in values] == [(n, n) for n in range(6000)]
    assert began < values[0]["time"] < server.history[0].time < values[-1]["time"] < time.time()
    assert server.status["warnings"] == [{"reason": "Odd", "message": "before the second kill", "sites": ["a"]}]


def test_warnings_come_from_any_thread_and_rank_and_dropped_values_are_counted(host):
    server = host(["a"], workflow={"rounds": 1})
    with joined(server) as client:
        client.receive()
        with joined(server, rank=1) as other:
            other.warn("OnRankOne", "no connection here")
        thread = threading.Thread(target=client.warn, args=("InThread", "one\nline \x1b[2J"))
        thread.start()
        thread.join()
        for number in range(10_123):
            client.log("x", number)
        client.send(FLModel(params={name: each + 1 for name, each in client.receive().params.items()}))
        assert not client.is_running()
    assert server.wait() == 0
    said = {w["reason"]: w["message"] for w in server.status["warnings"]}
    assert said == {
        "InThread": r"one line \x1b[2J",
        "OnRankOne": "no connection here",
        "ValuesDropped": "dropped 123 logged values: a site may log 10,000 in a round",
    }
    assert len(stored(server)) == 10_000


WARNS = """
import numpy as np, fedjob
client = fedjob.init({"w": np.ones(3, np.float32)})
while fedjob.is_running():
    client.warn("FewRows", "<b>few</b> rows")
    fedjob.send(fedjob.FLModel(params={"w": fedjob.receive().params["w"] + 1}))
if fedjob.get_site_name() == "b":
    client.warn("Late", "just before the process dies")
    os._exit(0)
"""


@pytest.mark.nightly
def test_a_run_prints_each_warning_once_and_keeps_it(new_job):
    job = new_job(WARNS, ["a", "b"], workflow={"rounds": 2})
    run = job.run()
    assert job.output.count("<b>few</b> rows") == 1
    assert job.output.count("warning at b: Late: just before the process dies") == 1
    assert [(w["reason"], w["sites"]) for w in run.status["warnings"]] == [("FewRows", ["a", "b"]), ("Late", ["b"])]
    assert "&lt;b&gt;few&lt;/b&gt; rows" in (run.folder / "report.html").read_text()


@pytest.mark.nightly
def test_the_server_waits_for_a_script_that_logs_and_names_one_that_outlives_it(host):
    server = host(["a"], workflow={"rounds": 1})
    with joined(server) as client:
        client.receive()
        client.send(FLModel(params={name: each + 1 for name, each in client.receive().params.items()}))
        assert not client.is_running()
        for number in range(14):
            client.log("slow", number)
            time.sleep(1)
        assert server.wait() == 0
    assert len(stored(server)) == 14
    assert [(w["reason"], w["sites"]) for w in server.status["warnings"]] == [("ValuesDropped", ["a"])]
