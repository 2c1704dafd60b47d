"""Logged values between a site's memory and the server's file."""

import asyncio
from dataclasses import replace

from fedjob.client.link import backlog
from fedjob.client.link.backlog import Backlog, Sent
from fedjob.server.aggregators.batches import EVENT_BYTES
from fedjob.server.logged import Logged
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.telemetry.events import values_file
from fedjob.telemetry.records import read_metrics
from fedjob.transport.wire import wire_pb2 as wire


def logs(process, values, key="x"):
    waiting = Backlog(process)
    for value in values:
        waiting.add(wire.Upward(value=wire.Value(key=key, value=value, step=-1)))
    return waiting


def serve(folder, *messages):
    """Pass messages of a site to a new server; return its warnings."""
    job = Coordinator(["a"], frozenset(), Limits(60, 0, 60, 60, 60), folder)

    async def take():
        logged = Logged(job, values_file(folder / "metrics.jsonl"), folder)
        for message in messages:
            await logged.take("a", message)

    asyncio.run(take())
    return [warning.message for warning in job.warnings.shown()[0]]


def values(folder):
    return [each.value for each in read_metrics(folder / "metrics.jsonl")]


def test_a_torn_line_is_written_again_and_the_others_are_not(tmp_path):
    message, file = logs("p", range(3)).next(Sent()), tmp_path / "metrics.jsonl"
    serve(tmp_path, message)
    file.write_bytes(file.read_bytes()[:-5])
    assert serve(tmp_path, message, message) == []
    assert values(tmp_path) == [0, 1, 2]


def test_a_restarted_script_that_repeats_a_round_does_not_double_its_curve(tmp_path):
    serve(tmp_path, logs("p", [1, 2]).next(Sent()), logs("q", [11, 12, 13]).next(Sent()))
    assert values(tmp_path) == [11, 12, 13]
    assert len((tmp_path / "metrics.jsonl").read_text().splitlines()) == 5


def test_the_server_counts_what_a_full_backlog_has_dropped(tmp_path, monkeypatch):
    monkeypatch.setattr(backlog, "UNSENT_VALUES", replace(backlog.UNSENT_VALUES, value=3))
    [warning] = serve(tmp_path, logs("p", range(10)).next(Sent()))
    assert warning.startswith("dropped 7 logged values")
    assert values(tmp_path) == [7, 8, 9]


def test_an_acknowledgement_of_more_than_was_logged_loses_no_later_value():
    waiting = logs("p", range(2))
    waiting.acknowledge(2**63, 99)
    waiting.add(wire.Upward(value=wire.Value(key="x", value=5)))
    message = waiting.next(Sent())
    assert (message.first, [each.value for each in message.values]) == (2, [5])


def test_the_largest_message_passes_an_aggregator():
    waiting = logs("p" * 16, [0.1] * 1000, key="\U0001f600" * 1000)
    waiting.add(wire.Upward(log=wire.Log(warnings=[wire.SiteWarning(reason="R" * 64, message="x" * 1000)] * 16)))
    assert wire.Upward(log=waiting.next(Sent())).ByteSize() + 400 * 32 < EVENT_BYTES  # with times, rounds and steps
