"""A revoked site that does not cooperate, against real servers, aggregators and peers.

The hub is a stand-in that only answers reports; tests/e2e/control_plane/operator/test_remote_sites.py has the real one.
"""

from __future__ import annotations

import contextlib
import json
import queue
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer

import numpy as np
import pytest
from safetensors.numpy import load

from fedjob import FLModel
from fedjob.api import config
from fedjob.client import messages
from fedjob.client.client import Client
from fedjob.client.peers.peer_link import PeerLink
from fedjob.errors import NotAdmitted, TransportError
from fedjob.local.child import AGGREGATOR, SERVER
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, Range, digest
from fedjob.transport.wire import frames
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.channel import Channel, hello
from fedjob.transport.wire.status import PermissionDenied
from fedjob.trust.security import certificates
from fedjob.trust.security.tls import server_context

pytestmark = [pytest.mark.security, pytest.mark.integration]

OFTEN = "import sys; from fedjob.server import __main__ as m; m.hub_reporter.PERIOD_SECONDS = 0.05; sys.exit(m.main())"
POLICY = {"siteLostSeconds": 100}


class Hub(HTTPServer):
    """Answers the reports of a server. revoked: None while it fails."""

    def __init__(self, stack):
        super().__init__(("127.0.0.1", 0), _Reply)
        self.revoked, self._stack = [], stack

    def prepare(self, run):
        """Listen with the certificate of the server, and let that report here."""
        settings = config.read_server(run.keys / "server.json")
        self.socket = server_context(certificates.read(settings.tls)).wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        self._stack.callback(self.shutdown)
        report = config.Report(url=f"https://127.0.0.1:{self.server_port}/", server_name="localhost")
        config.write(run.keys / "server.json", settings.model_copy(update={"report": report}))
        run.processes[SERVER].command = [sys.executable, "-c", OFTEN, str(run.keys / "server.json")]


class _Reply(BaseHTTPRequestHandler):
    def do_PUT(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        revoked = self.server.revoked
        text = json.dumps({"revoked": revoked}).encode()
        self.send_response(503 if revoked is None else 200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


@pytest.fixture
def hub(stack):
    return stack.enter_context(Hub(stack))


@pytest.fixture
def stack():
    with contextlib.ExitStack() as made:
        yield made


def start_aggregators(hosted, stack):
    started = [
        stack.enter_context(subprocess.Popen(process.command, env=process.environment))
        for name, process in hosted.run.processes.items()
        if name.startswith(AGGREGATOR)
    ]
    for popen in started:
        stack.callback(popen.kill)
    return started


def channel_of(hosted, site, stack):
    settings = hosted.settings(site)
    channel = Channel(settings.server, settings.server_name, certificates.read(settings.tls))
    return stack.enter_context(contextlib.closing(channel))


def kept_open(stack, *first):
    """Return a stream of messages that never ends by itself, and how to add one."""
    waiting = queue.SimpleQueue()
    for message in first:
        waiting.put(message)
    stack.callback(waiting.put, None)
    return iter(waiting.get, None), waiting.put


def is_refused(call):
    """Return whether a call is refused for good. It may fail otherwise, but must not get an answer."""
    try:
        answers = list(call)
    except TransportError as e:
        return isinstance(e, PermissionDenied)
    assert all(answer.HasField("welcome") or answer.end.reason == "NotAdmitted" for answer in answers)
    return False


def filled(value, size=4):
    return FLModel(params={"w": np.full(size, value, np.float32)}, meta={"num_examples": 1})


@pytest.mark.parametrize("aggregators", [0, pytest.param(1, marks=pytest.mark.nightly)])
def test_a_revoked_site_loses_its_streams_and_its_updates_until_it_is_approved(host, hub, stack, until, aggregators):
    size, workflow = 8 * CHUNK_BYTES, {"rounds": 3, "quorum": 1}  # 32 MiB: more than gRPC sends ahead
    hosted = host("abc", hub.prepare, workflow=workflow, server={"aggregators": aggregators}, failurePolicy=POLICY)
    running = start_aggregators(hosted, stack)
    a = hosted.puppet("a")
    a.offer(filled(0, size).params)
    c, task = hosted.puppet("c"), a.task()
    assert c.answer(c.task(), filled(100, size)).accepted

    b, [part] = channel_of(hosted, "b", stack), task.parts
    control = b.attend(kept_open(stack, hello(1))[0])
    assert any(event.HasField("task") for event in control)
    download = b.fetch(part.digest, Range(0, 0, part.size))
    received = [next(download)]
    announce, [tensors] = messages.announcement(task, filled(100, size), {}, hosted.settings("b"))
    announce.attempt, announce.upload = 1, "b" * 32
    announced = wire.Frame(announce=announce).SerializeToString()
    sent, send = kept_open(stack, announced)
    upload = b.submit(sent)
    assert next(upload).HasField("want")
    send(frames.chunk_frame(Chunk(0, 0, digest(data := tensors.read(0, CHUNK_BYTES)), data)))

    hub.revoked = ["b", "c"]
    with pytest.raises(PermissionDenied, match="revoked"):
        list(upload)
    with pytest.raises(PermissionDenied, match="revoked"):
        received.extend(download)
    assert len(received) < part.size // CHUNK_BYTES
    with pytest.raises(PermissionDenied, match="revoked"):
        list(control)
    with pytest.raises(NotAdmitted, match="revoked"):
        c.task(number=1)

    def all_calls_are_refused():
        b.reconnect(certificates.read(hosted.settings("b").tls))
        calls = b.attend(iter([hello(1)])), b.fetch(part.digest, Range(0, 0, CHUNK_BYTES)), b.submit(iter([announced]))
        return all([is_refused(call) for call in calls])  # noqa: C419 - makes each call

    assert all_calls_are_refused()
    hub.revoked = None
    for popen in (hosted.popen, *running):
        popen.kill()
        popen.wait()
    hosted.serve_again()
    start_aggregators(hosted, stack)
    until(all_calls_are_refused, pause=0.05)
    assert a.answer(task, filled(1, size)).accepted
    second = a.task(number=1)
    assert np.all(a.fetch(second)["w"] == 1)

    hub.revoked = ["c"]
    until(lambda: "site b is admitted again" in hosted.log("server"))
    assert a.answer(second, filled(2, size)).accepted
    last, back = a.task(number=2), hosted.puppet("b")
    assert back.answer(back.task(number=2), filled(5, size)).accepted
    assert a.answer(last, filled(3, size)).accepted
    assert hosted.wait() == 0, hosted.story()
    assert [record.contributors for record in hosted.history] == [("a",), ("a",), ("a", "b")]
    assert np.all(load(hosted.model)["w"] == 4)


@pytest.mark.parametrize("restarts", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_fedbuff_drops_an_update_that_waits_in_its_buffer(host, hub, restarts):
    """With a restart, the site is revoked while the server is down."""
    workflow = {"type": "FedBuff", "rounds": 1, "quorum": 2}
    hosted = host("abc", hub.prepare, workflow=workflow, failurePolicy=POLICY)
    a, b, c = map(hosted.puppet, "abc")
    a.offer(filled(0).params)
    assert c.answer(c.task(), filled(100)).accepted
    if restarts:
        hosted.popen.kill()
        hosted.popen.wait()
    hub.revoked = ["c"]
    if restarts:
        hosted.serve_again()
    with pytest.raises(NotAdmitted):
        c.task(number=1)
    for site in (a, b):
        assert site.answer(site.task(), filled(1)).accepted
    assert hosted.wait() == 0, hosted.story()
    assert hosted.history[0].contributors == ("a", "b")
    assert load(hosted.model)["w"].tolist() == [1] * 4


@pytest.mark.parametrize(
    "kind", ["Swarm", *(pytest.param(kind, marks=pytest.mark.nightly) for kind in ("Split", "Gossip", "PeerCyclic"))]
)
def test_peers_serve_a_revoked_site_nothing_and_go_on_without_it(host, hub, stack, until, monkeypatch, kind):
    """Site c stops in its second round, keeps its connections, and calls a site that it knows."""
    names, addresses, listen = ("a", "c", "top"), {}, PeerLink.listen
    monkeypatch.setattr(
        PeerLink, "listen", lambda link, *rest: addresses.setdefault(link._config.site, listen(link, *rest))
    )
    workflow = {"type": kind, "rounds": 3, "quorum": 2, "options": {"peers": "Direct"}}
    hosted = host(names, hub.prepare, workflow=workflow, failurePolicy=POLICY)
    model = {"w": np.zeros(4), "top.w": np.zeros(4)}
    clients = {
        name: stack.enter_context(Client(model, config_file=str(hosted.run.keys / f"{name}.json"))) for name in names
    }
    checked = threading.Event()
    stack.callback(checked.set)

    def train(name, rounds):
        while (got := clients[name].receive(60)) is not None and got.current_round < rounds:
            if got.current_round == 2:
                checked.wait()
            with got.cut if kind == "Split" else contextlib.nullcontext() as cut:
                if cut and cut.is_top:
                    for batch in cut.batches():
                        batch.reply(batch.value)
                elif cut:
                    cut.call(np.ones(2))
                clients[name].send(FLModel(params={key: value + 1 for key, value in got.params.items()}))
        return got

    pool = ThreadPoolExecutor()
    stack.callback(pool.shutdown, wait=False)
    others = [pool.submit(train, name, 3) for name in ("a", "top")]
    assert train("c", 1).current_round == 1
    settings = hosted.settings("c")
    link = PeerLink(settings, lambda: certificates.read(settings.tls))
    file = next((hosted.settings("top").work / "held").glob("[0-9a-f]*"))

    whole = Range(0, 0, file.stat().st_size)
    assert list(link.download(addresses["top"], file.name, whole, "challenge"))
    hub.revoked = ["c"]
    until(lambda: len(hosted.history) == 2)
    with pytest.raises(PermissionDenied, match="revoked site c"):
        list(link.download(addresses["top"], file.name, whole, "challenge"))
    checked.set()
    assert [other.result(60) for other in others] == [None, None]
    for client in clients.values():
        client.shutdown()
    assert hosted.wait() == 0, hosted.story()
    assert [record.contributors for record in hosted.history] == [names, ("a", "top"), ("a", "top")]
    assert not [each for each in hosted.history[2].transfers if "c" in (each.sender, each.receiver)]


def test_a_site_that_is_revoked_after_the_offer_of_the_final_model_does_not_get_it(host, hub, stack, until):
    hosted = host("a", hub.prepare, workflow={"rounds": 1}, failurePolicy=POLICY)
    a = hosted.puppet("a", wants_model=True)
    a.offer(filled(0).params)
    assert a.answer(a.task(), filled(1)).accepted
    offer = a.connection.wait_for(lambda inbox: inbox.next_offer())
    channel, whole = channel_of(hosted, "a", stack), Range(0, 0, offer.size)
    assert list(channel.fetch(offer.digest, whole))
    hub.revoked = ["a"]
    until(lambda: "site a is revoked" in hosted.log("server"))
    with pytest.raises(TransportError):
        list(channel.fetch(offer.digest, whole))
    assert hosted.wait(30) == 0
