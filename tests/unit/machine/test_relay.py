"""The supervisor of a container and its relay, as real processes with real sockets."""

import asyncio
import contextlib
import os
import shutil
import socket
import socketserver
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from fedjob_site.engines.engine import Invocation
from fedjob_site.launcher import relay, supervisor
from fedjob_site.launcher.supervised import Exit, Supervised
from harness import proc
from harness.gateway import proxy
from harness.patience import wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a site needs Linux")


class _Echo(socketserver.BaseRequestHandler):
    def handle(self):
        self.server.peers.append(self.client_address)
        while data := self.request.recv(1 << 16):
            self.request.sendall(data)


@pytest.fixture
def hub():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), _Echo) as server:
        server.peers, server.daemon_threads = [], True
        server.address = f"127.0.0.1:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Start a shell command in the place of an engine. The working folder is that of its supervisor."""
    container = Supervised(tmp_path)
    (tmp_path / supervisor.SOCKET_FILE).parent.mkdir()
    monkeypatch.chdir(tmp_path)

    def run(command="exec sleep 600", route=relay.Route("127.0.0.1:1"), grace_seconds=30):
        (tmp_path / "hub.json").write_bytes(route.to_json())
        invocation = Invocation(("sh", "-c", f"touch up; {command}"))
        asyncio.run(container.start(invocation, grace_seconds, tmp_path / "log", tmp_path / "hub.json"))
        wait_until((tmp_path / "up").exists)
        return container

    yield run
    container.stop()
    wait_until(lambda: not container.is_alive)


def echo(data):
    """Return what comes back through the relay."""
    with socket.socket(socket.AF_UNIX) as connection, ThreadPoolExecutor(1) as pool:
        connection.connect(supervisor.SOCKET_FILE)
        pool.submit(connection.sendall, data)
        with contextlib.suppress(ConnectionResetError), connection.makefile("rb") as answer:
            return answer.read(len(data))
        return b""


@pytest.mark.integration
def test_each_connection_gets_a_tcp_connection_of_its_own_and_all_its_bytes(start, hub):
    start(route=relay.Route(hub.address, blocks=("127.0.0.0/8",)))
    sent = [os.urandom(3 << 20) for _ in range(4)]
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(echo, sent)) == sent
    assert len(set(hub.peers)) == 4


@pytest.mark.security
def test_the_relay_dials_only_the_allowed_addresses(start, hub, tmp_path):
    start(route=relay.Route(hub.address, blocks=("203.0.113.0/24",)))
    assert echo(b"secret") == b""
    wait_until(lambda: "hubCIDRs" in (tmp_path / "log").read_text())
    assert hub.peers == []


@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("tinyproxy"), reason="needs tinyproxy: hack/packages gateway")
def test_the_relay_passes_a_proxy_and_names_its_refusal(start, hub, tmp_path):
    with proxy.running(tmp_path) as running:
        start(route=relay.Route(hub.address, running.url()))
        assert echo(b"through") == b"through"
        assert running.connections("127.0.0.1") == 1
        (tmp_path / "hub.json").write_bytes(relay.Route(hub.address, running.url("wrong")).to_json())
        assert echo(b"refused") == b""
    wait_until(lambda: "the proxy answers CONNECT with 40" in (tmp_path / "log").read_text())
    assert "wrong" not in (tmp_path / "log").read_text()


def test_the_exit_code_and_the_end_of_a_long_log_are_kept(start, tmp_path):
    container = start(f"head -c {3 * supervisor.LOG_BYTES} /dev/zero; echo last words >&2; exit 7")
    wait_until(lambda: not container.is_alive)
    assert container.read_exit() == Exit(7, is_interrupted=False)
    assert (tmp_path / "log").read_bytes().endswith(b"last words\n")
    assert sum(path.stat().st_size for path in tmp_path.glob("log*")) < 2.1 * supervisor.LOG_BYTES


@pytest.mark.integration
def test_a_container_that_ignores_sigterm_is_killed_with_its_descendants(start, tmp_path):
    container = start("trap '' TERM; setsid sleep 600 & echo $! >child; wait", grace_seconds=0)
    child = int(wait_until(lambda: (tmp_path / "child").exists() and (tmp_path / "child").read_text().strip()))
    container.stop("why")
    wait_until(lambda: not container.is_alive)
    assert (container.read_exit().exit_code, container.read_stop_note()) == (137, "why")
    wait_until(lambda: not proc.command(child))


@pytest.mark.integration
@pytest.mark.security
def test_nothing_passes_once_a_container_is_told_to_stop_although_it_runs_on(start, hub, tmp_path):
    container = start("trap '' TERM; touch trapped; until [ -e go ]; do sleep 0.05; done", relay.Route(hub.address))
    wait_until((tmp_path / "trapped").exists)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(supervisor.SOCKET_FILE)
        connection.sendall(b"before")
        assert connection.recv(16) == b"before"
        container.stop()
        connection.sendall(b"after")
        assert connection.recv(16) == b""
    assert echo(b"again") == b""
    assert len(hub.peers) == 1
    assert container.is_alive
    (tmp_path / "go").touch()
