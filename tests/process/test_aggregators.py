"""A job with aggregators is the same job: in its model, in what it records of sites, and after kills."""

from __future__ import annotations

import queue
import shutil
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import load

from fedjob import FLModel
from fedjob.client.client import Client
from fedjob.local.child import AGGREGATOR
from fedjob.local.paths import SPOOLS
from fedjob.telemetry.records import read_metrics
from fedjob.transport.objects.chunks import Range
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.channel import Channel, hello
from fedjob.transport.wire.status import Gone, PermissionDenied
from fedjob.trust.security import certificates

SITES = "abcdefg"


@pytest.fixture
def aggregator() -> Iterator[Callable[..., subprocess.Popen[bytes]]]:
    """Start an aggregator of a hosted server, by its number."""
    started = []

    def start(hosted: Any, number: int) -> subprocess.Popen[bytes]:
        process = hosted.run.processes[f"{AGGREGATOR}{number}"]
        with (hosted.folder / "logs" / f"{process.name}.log").open("ab") as log:
            started.append(subprocess.Popen(process.command, env=process.environment, stdout=log, stderr=log))
        return started[-1]

    yield start
    for popen in started:
        popen.kill()
        popen.wait()


def train(hosted: Any, site: str) -> None:
    """Play a site. Its float64 tensor shows any change in the order of a sum; c diverges once, and e skips once."""
    model = {"w": np.zeros(300_000, np.float32), "fine": np.zeros(99), "steps": np.zeros(1, np.int64)}
    model["tied"] = model["w"]
    with Client(model, config_file=str(hosted.run.keys / f"{site}.json")) as client:
        while (got := client.receive(60)) is not None:
            turn, chance = (site, got.current_round), np.random.default_rng([ord(site), got.current_round])
            client.log("seen", ord(site))
            if client.get_task_name() == "validate":
                client.send(FLModel(metrics={"score": ord(site)}))
            elif turn == ("e", 1):
                client.skip("no data")
            else:
                moment = got.optimizer_params["m"].sum() if got.optimizer_params else 0.0
                params = {n: (v + chance.normal(moment, 9, v.shape)).astype(v.dtype) for n, v in got.params.items()}
                params["w"][0] = np.nan if turn == ("c", 0) else 0.0
                params["tied"] = params["w"]
                state = {"m": chance.random(3 + (turn == ("g", 0)), np.float32)}
                client.send(FLModel(params=params, optimizer_params=state, meta={"num_examples": ord(site) - 96}))


def told(hosted: Any) -> list[Any]:
    """Return what a run has recorded of its sites."""
    rounds = [
        (r.kind, r.missing, r.metrics, r.details, {n: (s.examples, s.bytes_up) for n, s in r.sites.items()})
        for r in hosted.history
    ]
    values = sorted((v.site, v.number, v.round, v.key, v.value) for v in read_metrics(hosted.folder / "metrics.jsonl"))
    return [rounds, values, [(site["name"], site["rounds"]) for site in hosted.status["sites"]]]


@pytest.fixture
def both(host: Any, aggregator: Any, until: Any) -> Callable[..., tuple[Any, Any]]:
    """Run a job without aggregators, and with two."""

    def run(count: int, summation: str, **spec: Any) -> Any:
        exchange = spec.setdefault("model", {}).setdefault("exchange", {})
        exchange["losslessDeltas"] = "Never"  # else the machine's load would decide how many bytes travel
        hosted = host(SITES, folder=f"with-{count}", server={"aggregators": count, "summation": summation}, **spec)
        for number in range(count):
            aggregator(hosted, number)
        until(lambda: "listening" in (log := hosted.log("server")) and log.count(" connected") >= count)  # no back-off
        with ThreadPoolExecutor(len(SITES)) as pool:
            list(pool.map(lambda site: train(hosted, site), SITES))
        assert hosted.wait() == 0, hosted.story()
        return hosted

    return lambda summation, **spec: (run(0, summation, **spec), run(2, summation, **spec))


def test_law_sums_in_order_give_the_bytes_and_the_records_of_a_single_server(both: Any) -> None:
    workflow = {"rounds": 3, "clientsPerRound": 6, "quorum": 4, "options": {"evaluate": True}}
    flat, tree = both("InOrder", workflow=workflow, model={"exchange": {"params": "Diff", "dtype": "F32"}})
    assert tree.model == flat.model
    assert told(tree) == told(flat)
    assert [tree.missing(0), tree.missing(1)] == [{"c": "NotFinite"}, {"e": "Declined"}]
    assert "round 1: dropping optimizer_params" in tree.log("server")


@pytest.mark.nightly
def test_law_parallel_sums_differ_from_a_single_server_by_a_rounding(both: Any) -> None:
    flat, tree = (load(run.model) for run in both("Parallel", workflow={"rounds": 1, "quorum": 4}))
    np.testing.assert_allclose(tree["fine"], flat["fine"], rtol=0, atol=1e-13)
    np.testing.assert_array_max_ulp(tree["w"], flat["w"], 1)
    assert tree["steps"] == flat["steps"]


def test_a_site_cannot_pose_as_an_aggregator_or_use_another_one(host: Any, aggregator: Any) -> None:
    hosted = host("ab", workflow={"rounds": 1}, server={"aggregators": 2})
    for number in range(2):
        aggregator(hosted, number)
    a, b = hosted.puppet("a"), hosted.puppet("b")
    a.offer({"w": np.zeros(2)})
    assert b.answer(b.task(), FLModel(params={"w": np.full(2, 9.0)})).accepted
    keys, digest = certificates.read(hosted.run.keys / "b"), a.task().parts[0].digest
    root, other, own = (
        Channel(at, "localhost", keys) for at in (f"127.0.0.1:{hosted.run.port}", *hosted.run.aggregators)
    )
    posing = wire.Upward(batch=wire.Batch(items=[wire.Item(aggregator=0)]))
    for call in (root.attend(iter([posing])), root.fetch_range(digest, Range(0, 0, 0)), root.submit(iter([]))):
        with pytest.raises(PermissionDenied, match="only the job's aggregators"):
            list(call)
    with pytest.raises(PermissionDenied, match="no such site"):
        list(other.attend(iter([hello(1)])))
    with pytest.raises(Gone, match="no open task of b"):
        list(own.fetch(digest, Range(0, 0, 0)))
    for channel in (root, other, own):
        channel.close()


@pytest.mark.security
@pytest.mark.integration
def test_an_aggregator_speaks_only_for_its_own_sites(host: Any, aggregator: Any) -> None:
    hosted = host("ab", workflow={"rounds": 1}, server={"aggregators": 2})
    for number in range(2):
        aggregator(hosted, number)
    a, b = hosted.puppet("a"), hosted.puppet("b")
    a.offer({"w": np.zeros(2)})
    task = b.task()
    assert a.answer(a.task(), FLModel(params={"w": np.ones(2)})).accepted
    declined = wire.Announce(key=task.key, attempt=1, upload="1" * 32, declined="not its own words")
    claims = [
        {"opened": True},
        {"download": task.parts[0].digest},
        {"announced": declined},
        {"stored": wire.Stored(announce=declined)},
    ]
    items = [wire.Item(id=f"{site}{n}", site=site, **claim) for site in ("b", "x") for n, claim in enumerate(claims)]
    root = Channel(f"127.0.0.1:{hosted.run.port}", "localhost", certificates.read(hosted.run.keys / "server"))

    def answers(first: wire.Item) -> list[wire.Item]:
        upward = queue.SimpleQueue[wire.Upward | None]()
        upward.put(wire.Upward(batch=wire.Batch(items=[first, *items])))
        found = (item for event in root.attend(iter(upward.get, None)) for item in event.batch.items if item.id)
        try:
            return list(islice(found, len(items)))
        finally:
            upward.put(None)

    for first in (wire.Item(aggregator=2), wire.Item()):
        with pytest.raises(PermissionDenied, match="expected an aggregator from 0 to 1"):
            answers(first)
    for item in answers(wire.Item(aggregator=0)):
        assert (item.closed.refused or item.answer.verdict.message) == f"{item.id[0]} is no site of aggregator 0"
    root.close()
    assert hosted.site("b")["state"] not in ("Declined", "Lost")
    assert b.answer(task, FLModel(params={"w": np.ones(2)})).accepted


SCRIPT = """
import os, time
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(2)})
site = fedjob.system_info()["site_name"]
while (got := fedjob.receive()) is not None:
    with open(f"trained-{site}", "a") as file:
        print(got.current_round, file=file)
    while site == "a" and not os.path.exists(f"go-{got.current_round}"):
        time.sleep(0.01)
    step = 2 * got.keep["step"] if got.keep else np.full(2, 1.0 if site == "a" else 5.0)
    fedjob.send(fedjob.FLModel(params={"w": got.params["w"] + step}, keep={"step": step}))
    open(f"sent-{site}-{got.current_round}", "w").close()
"""


@pytest.mark.nightly
def test_kills_change_nothing_and_a_site_trains_again_only_if_its_result_is_lost(new_job: Any, until: Any) -> None:
    job = new_job(SCRIPT, "ab", workflow={"rounds": 2}, server={"aggregators": 2})
    run = job.start()
    until(lambda: run.is_held(0, training="a", answered="b"))
    run.kill("server", "aggregator.1")
    (job / "go-0").touch()
    until(lambda: run.is_held(1, training="a", answered="b"))
    until((job / "sent-b-1").exists)  # without its receipt, it would only send the result again
    shutil.rmtree(run.folder / SPOOLS / "1" / "round-000001")
    (job / "go-1").touch()
    assert run.wait() == 0, run.story()
    assert load(run.model)["w"].tolist() == [3.0 + 6.0] * 2
    assert (job.lines("trained-a"), job.lines("trained-b")) == (["0", "1"], ["0", "1", "1"])
    assert not (run.folder / SPOOLS).exists()
