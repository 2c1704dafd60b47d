"""No caller can keep the hub's connections, or lock out another."""

import asyncio
import contextlib

import pytest

from fedjob_operator.resources import link
from harness.hub_link import HOST, Hub, lower, run, until

pytestmark = [pytest.mark.security, pytest.mark.integration]

SYNC = f"POST {link.SYNC} HTTP/1.1\r\nHost: hub\r\n".encode()
SIGN = f"POST {link.SIGN} HTTP/1.1\r\nHost: hub\r\n".encode()
BODY = b'{"cluster": "uid-fedjob", "version": "1.0"}'
WHOLE = SYNC + b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY)


def closed(reader):
    return reader.at_eof() or reader.exception() is not None


async def rest(reader, writer, drip=b""):
    """Return what the hub sends until it closes the connection."""
    reading = asyncio.create_task(reader.read())
    async with asyncio.timeout(8):  # below every limit that the test has not lowered
        while not reading.done():
            with contextlib.suppress(RuntimeError):
                writer.write(drip)
            await asyncio.wait([reading], timeout=0.05)
    return b"" if reading.exception() else reading.result()


def test_each_phase_of_a_connection_has_a_deadline(monkeypatch):
    lower(monkeypatch, HTTP_START=1, HTTP_IDLE=1, BODY_SECONDS=1)

    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")
        handshake, silent, headers, body, idle, second = await asyncio.gather(
            rest(*await asyncio.open_connection(HOST, hub.ports["api"])),
            rest(*await hub.connect(None)),
            rest(*await hub.connect(None, SYNC + b"X: "), b"x"),
            rest(*await hub.connect(site, SYNC + b"Content-Length: 9999\r\n\r\n"), b" "),
            rest(*await hub.connect(site, WHOLE)),
            rest(*await hub.connect(site, WHOLE + SYNC + b"X: "), b"x"),
        )
        assert handshake == silent == headers == b""
        assert body[9:12] in (b"408", b""), "a reset may overtake the response"
        assert idle[9:12] == b"200"
        assert second.count(b"HTTP/1.1") <= 1

    run(scenario())


def test_a_site_that_reads_no_response_loses_its_connection(monkeypatch):
    lower(monkeypatch, HTTP_IDLE=1)

    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")
        for uid in "xyz":
            hub.assign("a", uid, trainer={"image": "i", "command": ["c"], "files": {"f": "x" * 250_000}})
        reader, writer = await hub.connect(site, WHOLE * 30)
        writer.transport.pause_reading()
        await until(lambda: hub.objects.written)
        while True:  # until the hub has stopped writing, and the limit has passed since
            count = len(hub.objects.written)
            await asyncio.sleep(1.5)
            if count == len(hub.objects.written):
                break
        writer.transport.resume_reading()
        assert (await rest(reader, writer)).count(b"HTTP/1.1 200") < 30

    run(scenario())


def test_a_site_with_many_connections_loses_its_own(monkeypatch):
    lower(monkeypatch, PARTY_CONNECTIONS=4)

    async def scenario():
        hub = await Hub().start()
        greedy, other = hub.member("a"), hub.member("b")
        waiting = await hub.connect(other)
        many = [await hub.connect(greedy, SIGN + b"Content-Length: 9\r\n\r\n") for _ in range(12)]
        await until(lambda: sum(not closed(reader) for reader, _ in many) <= 4, 5)
        waiting[1].write(WHOLE)
        assert b"200" in await waiting[0].readline()
        assert (await hub.sync(greedy))[0] == 200, "dead connections must not lock the site out"

    run(scenario())


def test_a_revoked_key_does_not_cost_its_successor_a_connection(monkeypatch):
    lower(monkeypatch, PARTY_CONNECTIONS=2)

    async def scenario():
        hub = await Hub().start()
        former, present = hub.member("a"), hub.member("a")
        reader, writer = await hub.connect(present, WHOLE)
        await reader.readuntil(b'"}')
        many = [await hub.connect(former) for _ in range(6)]
        await until(lambda: sum(closed(one) for one, _ in many) == 4, 5)
        writer.write(WHOLE)
        await reader.readuntil(b"200 OK")

    run(scenario())


def test_strangers_who_fill_a_port_lock_out_nobody(monkeypatch):
    lower(monkeypatch, HUB_CONNECTIONS=8, OPEN_CONNECTIONS=8)

    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")
        reader, writer = await hub.connect(site, WHOLE)
        await reader.readuntil(b"200 OK")
        many = [await asyncio.open_connection(HOST, port) for port in hub.ports.values() for _ in range(30)]
        await until(lambda: sum(not closed(one) for one, _ in many) == 15, 5)
        writer.write(WHOLE)
        await reader.readuntil(b"200 OK")
        assert (await hub.sync(hub.member("b")))[0] == 200
        assert (await hub.send(None, link.ENROL, {}))[0] == 400

    run(scenario())


def test_unfinished_bodies_are_bounded_in_sum(monkeypatch):
    lower(monkeypatch, PORT_BYTES=200_000, PARTY_BYTES=100_000)

    async def scenario():
        hub = await Hub().start()
        begun = SIGN + b"Content-Length: 60000\r\n\r\n" + b" " * 59_000
        modest, greedy = await hub.connect(hub.member("b"), begun), hub.member("a")
        many = [await hub.connect(greedy, begun) for _ in range(10)]
        await until(lambda: sum(not closed(reader) for reader, _ in many) <= 2, 5)
        assert not closed(modest[0])

    run(scenario())


def test_tiny_chunks_and_invalid_http_end_the_connection_without_a_log_line(caplog):
    async def scenario():
        hub = await Hub().start()
        chunks = SYNC + b"Transfer-Encoding: chunked\r\n\r\n" + b"1\r\n \r\n" * 1000
        assert await rest(*await hub.connect(hub.member("a"), chunks)) == b""
        for request in (b"\x1b[2J\r\n\r\n", SYNC + b"X: y\r\n" * 40 + b"\r\n"):
            assert b" 400 " in await rest(*await hub.connect(None, request))

    run(scenario())
    assert not caplog.records
