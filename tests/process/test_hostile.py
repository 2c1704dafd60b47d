"""A hostile site with a valid certificate, or a caller without one: the round of the others completes."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import grpc
import grpc.aio
import numpy as np
import pytest

from fedjob.api import limits
from fedjob.client import messages
from fedjob.model import FLModel
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.channel import Channel
from fedjob.trust.security import certificates
from harness import proc
from harness.patience import scale

if TYPE_CHECKING:
    from conftest import Hosted, Puppet

pytestmark = pytest.mark.security

ZEROS = {"w": np.zeros(4, np.float32)}
MALLORY = {"name": "mallory"}
RESETTABLE = (
    "FIRST_MESSAGE_SECONDS",
    "HANDSHAKE_SECONDS",
    "IDLE_SECONDS",
    "STALL_SECONDS",
    "CONNECTIONS",
    "SITE_LINES",
)

# Loaded by the server's Python first: lowers limits, such as timeouts of many seconds.
SHORTENED = """
import json, os
from dataclasses import replace
from fedjob.api import limits
for name, value in json.loads(os.environ["LIMITS"]).items():
    setattr(limits, name, replace(getattr(limits, name), value=value))
"""


@pytest.fixture
def limited(host: Callable[..., Hosted], until: Callable[..., Any], tmp_path: Path) -> Callable[..., Hosted]:
    """`host` with some limits lowered; the server is listening."""

    def start(limits_of_it: dict[str, int], **spec: Any) -> Hosted:
        assert set(limits_of_it) <= set(RESETTABLE)
        (tmp_path / "sitecustomize.py").write_text(SHORTENED)
        text = "{" + ", ".join(f'"{name}": {value}' for name, value in limits_of_it.items()) + "}"
        environment = {"LIMITS": text, "PYTHONPATH": str(tmp_path)}
        policy = {"siteLostSeconds": 5, **spec.pop("failurePolicy", {})}
        workflow = {"rounds": 1, "quorum": 1, "roundTimeoutSeconds": 120, **spec.pop("workflow", {})}
        sites = spec.pop("sites", ["good", MALLORY])
        hosted = host(sites, environment=environment, workflow=workflow, failurePolicy=policy, **spec)
        until(lambda: "listening on port" in hosted.log("server"))
        return hosted

    return start


@contextlib.contextmanager
def aio(hosted: Hosted, site: str, **options: int) -> Iterator[Any]:
    """A bare channel of a site, on which any bytes can be sent; for use in an event loop."""
    settings = hosted.settings(site)
    held = certificates.read(settings.tls)
    tls = grpc.ssl_channel_credentials(held.ca_pem, held.key_pem, held.cert_pem)
    given = [("grpc.ssl_target_name_override", settings.server_name), ("grpc.use_local_subchannel_pool", 1)]
    yield grpc.aio.secure_channel(settings.server, tls, [*given, *options.items()])


def call(channel: Any, method: str) -> Any:
    """A call whose messages are raw bytes."""
    return channel.stream_stream(f"/fedjob.v1.Federation/{method}", None, None)()


async def read_to_end(call: Any) -> tuple[Any, str]:
    """Return a call's code and details, which gRPC delivers only after the heartbeats before them."""
    with contextlib.suppress(grpc.RpcError):
        while await call.read() is not grpc.aio.EOF:
            pass
    return await call.code(), await call.details()


def descriptors(hosted: Hosted) -> int:
    count = len(proc.descriptors(hosted.popen.pid))
    assert count, "the server has exited"
    return count


def good_round(good: Puppet) -> None:
    """Run an honest site's round, from its first task to the receipt."""
    task = good.task("Train")
    good.fetch(task)
    assert good.answer(task, FLModel(params=ZEROS)).accepted


@pytest.mark.parametrize("method", ["Attend", "Fetch", "Submit"])
def test_calls_that_say_nothing_end_and_their_number_is_bounded(limited: Callable[..., Hosted], method: str) -> None:
    hosted = limited({"FIRST_MESSAGE_SECONDS": scale(1)})  # both channels must open their calls meanwhile
    good = hosted.puppet("good")
    assert good.offer(ZEROS).accepted

    async def flood() -> list[tuple[Any, str]]:
        with aio(hosted, "mallory") as one, aio(hosted, "mallory") as other:
            calls = [call(channel, method) for channel in (one, other) for _ in range(limits.OPEN_CALLS.value)]
            ends = [await read_to_end(c) for c in calls]
            await one.close()
            await other.close()
            return ends

    ends = asyncio.run(flood())
    assert {code for code, _ in ends} == {grpc.StatusCode.UNAVAILABLE}
    told = [details for _, details in ends]
    assert sum(f"received no message for {scale(1)} s" in d for d in told) == limits.OPEN_CALLS.value
    assert (
        sum(f"{limits.OPEN_CALLS.value} calls of this site are already open" in d for d in told)
        == limits.OPEN_CALLS.value
    )
    hosted.puppet("mallory").leave()
    good_round(good)
    assert hosted.wait() == 0


def test_a_connection_carries_no_more_calls_than_are_allowed_at_once(limited: Callable[..., Hosted]) -> None:
    """The others wait at the client, where they cost the server nothing: none is refused, and each runs later."""
    hosted = limited({"FIRST_MESSAGE_SECONDS": 1})

    async def told() -> set[str]:
        with aio(hosted, "mallory") as channel:
            calls = [call(channel, "Attend") for _ in range(2 * limits.OPEN_CALLS.value)]
            details = {await c.details() for c in calls}
            await channel.close()
            return details

    assert all(d == "received no message for 1 s" or "RST_STREAM" in d for d in asyncio.run(told()))


def test_silent_connections_are_bounded_and_lose_their_place(
    limited: Callable[..., Hosted], until: Callable[..., Any]
) -> None:
    hosted = limited({"HANDSHAKE_SECONDS": 1, "CONNECTIONS": 50})
    before = descriptors(hosted)
    host, _, port = hosted.settings("good").server.rpartition(":")
    silent = [socket.create_connection((host.strip("[]"), int(port))) for _ in range(200)]
    try:
        assert descriptors(hosted) <= before + 60
        until(lambda: descriptors(hosted) <= before + 5)  # without any sign from the clients
    finally:
        for each in silent:
            each.close()
    good = hosted.puppet("good")
    assert good.offer(ZEROS).accepted
    hosted.puppet("mallory").leave()
    good_round(good)
    assert hosted.wait() == 0


def test_connections_of_one_site_hurt_none_that_is_open_and_lose_their_place(
    limited: Callable[..., Hosted], until: Callable[..., Any]
) -> None:
    """All connections share one limit, as docs/privacy/threats.md says: a new site waits until others were idle too long."""
    lowered = {"CONNECTIONS": 30, "IDLE_SECONDS": scale(1), "HANDSHAKE_SECONDS": scale(1)}
    hosted = limited(lowered, sites=["good", "late", MALLORY], failurePolicy={"siteLostSeconds": 120})
    good = hosted.puppet("good")
    assert good.offer(ZEROS).accepted
    task, before = good.task("Train"), descriptors(hosted)
    host, _, port = hosted.settings("good").server.rpartition(":")
    folder = hosted.settings("mallory").tls
    tls = ssl.create_default_context(cafile=folder / certificates.CA_FILE)
    tls.load_cert_chain(folder / certificates.CERT_FILE, folder / certificates.KEY_FILE)
    tls.set_alpn_protocols(["h2"])
    held: list[socket.socket] = []
    try:
        with contextlib.suppress(OSError):  # until the server accepts no more
            for _ in range(100):
                held.append(socket.create_connection((host.strip("[]"), int(port))))
                held[-1] = tls.wrap_socket(held[-1], server_hostname=hosted.settings("mallory").server_name)
        assert before + 20 <= descriptors(hosted) <= before + 35
        good.fetch(task)
        assert good.answer(task, FLModel(params=ZEROS)).accepted
        late = hosted.puppet("late")
        good_round(late)
    finally:
        for each in held:
            each.close()
    mallory = hosted.puppet("mallory")
    good_round(mallory)
    assert hosted.wait() == 0


FLOODS = {
    "none": b"\xff",
    "a million fields": b"\x78\x01" * 500_000,
    "parts": b"\x0a\x84\xd0\x1e" + b"\x22\x00" * 250_000,
}


def test_what_is_no_message_of_ours_ends_its_call_with_a_reason_and_no_traceback(
    limited: Callable[..., Hosted],
) -> None:
    hosted = limited({})

    async def say(method: str, message: bytes) -> tuple[Any, str]:
        with aio(hosted, "mallory") as channel:
            this = call(channel, method)
            await this.write(message)
            end = await read_to_end(this)
            await channel.close()
            return end

    refusals = [(grpc.StatusCode.INVALID_ARGUMENT, "invalid"), (grpc.StatusCode.PERMISSION_DENIED, "an")]
    for method in ("Attend", "Fetch", "Submit"):
        for name, message in FLOODS.items():
            code, details = asyncio.run(say(method, message))
            assert (code, details.split()[0]) in refusals, (method, name)
    assert "Traceback" not in hosted.log("server")


def test_an_upload_that_stalls_ends_and_gives_back_what_it_held(
    limited: Callable[..., Hosted], until: Callable[..., Any]
) -> None:
    hosted = limited({"STALL_SECONDS": 1})
    good, mallory = hosted.puppet("good"), hosted.puppet("mallory")
    assert good.offer(ZEROS).accepted
    task = mallory.task("Train")
    announce, _ = messages.announcement(task, FLModel(params=ZEROS), {}, mallory.config)
    announce.attempt, announce.upload = 1, "0" * 32

    async def stall() -> tuple[Any, str]:
        with aio(hosted, "mallory") as channel:
            this = call(channel, "Submit")
            await this.write(wire.Frame(announce=announce).SerializeToString())
            await this.read()
            during.append(descriptors(hosted))
            end = await read_to_end(this)
            await channel.close()
            return end

    during: list[int] = []
    before = descriptors(hosted)
    code, details = asyncio.run(stall())
    assert (code, "received no message for 1 s" in details) == (grpc.StatusCode.UNAVAILABLE, True)
    assert during[0] > before
    until(lambda: descriptors(hosted) <= before)
    good_round(good)
    mallory.leave()
    assert hosted.wait() == 0


def announcement(puppet: Puppet, task: wire.Task, upload: int, **sizes: int) -> bytes:
    """Return the first frame of an upload with these parts, which never follow."""
    announce, _ = messages.announcement(task, FLModel(params=ZEROS), {}, puppet.config)
    parts = [wire.Part(name=name, size=size) for name, size in sizes.items()]
    said = wire.Announce(key=task.key, attempt=1, upload=f"{upload:032x}", parts=parts, header=announce.header)
    return wire.Frame(announce=said).SerializeToString()


def test_answers_that_are_begun_at_once_and_given_up_leave_no_descriptor(
    limited: Callable[..., Hosted], until: Callable[..., Any]
) -> None:
    """Each upload replaces the one before, whose files a worker may be about to open."""
    hosted = limited({})
    good, mallory = hosted.puppet("good"), hosted.puppet("mallory")
    assert good.offer(ZEROS).accepted
    task, before = mallory.task("Train"), descriptors(hosted)
    sizes = {"params": task.parts[0].size, "optimizer_params": 64 << 10}

    async def begin(channel: Any, number: int) -> None:
        this = call(channel, "Submit")
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            await this.write(announcement(mallory, task, number, **sizes))
            if number % 2:
                await this.read()
        this.cancel()

    async def flood() -> None:
        with aio(hosted, "mallory") as one, aio(hosted, "mallory") as other:
            for turn in range(20):
                await asyncio.gather(*(begin(c, turn * 16 + i) for i in range(8) for c in (one, other)))
            await one.close()
            await other.close()

    asyncio.run(flood())
    until(lambda: descriptors(hosted) <= before)
    assert "DiskFull" not in hosted.log("server")
    good_round(good)
    mallory.leave()
    assert hosted.wait() == 0


def test_an_answer_larger_than_the_model_lets_expect_is_refused_before_it_is_given_room(
    limited: Callable[..., Hosted],
) -> None:
    hosted = limited({})
    good, mallory = hosted.puppet("good"), hosted.puppet("mallory")
    assert good.offer(ZEROS).accepted
    task = mallory.task("Train")

    async def heard() -> wire.Reply:
        with aio(hosted, "mallory") as channel:
            this = call(channel, "Submit")
            await this.write(announcement(mallory, task, 1, optimizer_params=100 << 20))
            reply = wire.Reply.FromString(await this.read())
            await channel.close()
            return reply

    verdict = asyncio.run(heard()).verdict
    assert (verdict.accepted, verdict.reason) == (False, "TooLarge")
    assert verdict.message.startswith("optimizer_params: 104857600 bytes announced, expected")
    good_round(good)
    mallory.leave()
    assert hosted.wait() == 0


def test_a_site_that_states_more_examples_than_the_job_allows_weighs_nothing(limited: Callable[..., Hosted]) -> None:
    hosted = limited({}, workflow={"maxExamples": 1000})
    good, mallory = hosted.puppet("good"), hosted.puppet("mallory")
    assert good.offer(ZEROS).accepted
    verdict = mallory.answer(mallory.task("Train"), FLModel(params={"w": ZEROS["w"] + 9}), num_examples=1e300)
    assert (verdict.reason, verdict.message) == (
        "BadWeight",
        "num_examples is 1e+300, expected at most 1000 (spec.workflow.maxExamples)",
    )
    task = good.task("Train")
    assert good.answer(task, FLModel(params={"w": ZEROS["w"] + 1}), num_examples=1000).accepted
    assert hosted.wait() == 0
    assert np.frombuffer(hosted.model[-16:], np.float32).tolist() == [1.0] * 4


def test_a_thousand_metrics_are_all_in_the_history(limited: Callable[..., Hosted]) -> None:
    """The result still counts: a script that reports each class of a large problem is honest."""
    hosted = limited({})
    good, mallory = hosted.puppet("good"), hosted.puppet("mallory")
    assert good.offer(ZEROS).accepted
    metrics = {f"class-{i}": 0.5 for i in range(1000)}
    verdict = mallory.answer(mallory.task("Train"), FLModel(params=ZEROS, metrics=metrics))
    assert verdict.accepted
    good_round(good)
    assert hosted.wait() == 0
    (record,) = hosted.history
    assert record.contributors == ("good", "mallory")
    assert list(record.sites["mallory"].metrics) == list(metrics)
    assert record.metrics.keys() >= metrics.keys()
    assert len(hosted.site("mallory")["metrics"]) < 100


def test_a_flood_of_refused_calls_is_some_lines_of_the_log_and_a_count(limited: Callable[..., Hosted]) -> None:
    calls = 100
    hosted = limited({"SITE_LINES": 3})
    good, mallory = hosted.puppet("good"), hosted.puppet("mallory")
    assert good.offer(ZEROS).accepted
    late = mallory.task("Train")
    late.key.kind, late.key.ask = "Offer", 7  # a task that does not exist
    own = hosted.settings("mallory")
    with contextlib.closing(Channel(own.server, own.server_name, certificates.read(own.tls))) as channel:
        for number in range(calls):
            (reply,) = channel.submit(iter([announcement(mallory, late, number)]))
            assert reply.verdict.reason == "PastRound"
    good_round(good)
    mallory.leave()
    assert hosted.wait() == 0
    shown = hosted.log("server").count("refused mallory")
    left = re.findall(r"suppressed (\d+) lines about mallory within 10 s", hosted.log("server"))
    assert shown < calls / 2
    assert shown + sum(map(int, left)) >= calls
