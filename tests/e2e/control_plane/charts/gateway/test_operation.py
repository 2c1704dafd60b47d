"""The gateway follows the operator's leader, limits enrolment, and stops without cutting streams."""

from __future__ import annotations

import contextlib
import itertools
import re
import signal
import ssl
import time
from pathlib import Path

import pytest

from harness.gateway.network import DOMAIN, Network, RefusedError
from harness.kubernetes.helm import ROOT, Helm
from harness.kubernetes.kube import until

ENROLMENT = f"enrol.{DOMAIN}"
[STOP] = re.findall(r"^STOPSIGNAL (\w+)$", (ROOT / "images" / "Containerfile").read_text(), re.M)


def test_sites_reach_the_leader_and_follow_it(network: Network) -> None:
    first, second = network.replica("first"), network.replica("second")

    def reached() -> set[str]:
        """Return the replicas that new connections reach, which take turns until their first health check."""
        return {network.reached(DOMAIN) for _ in range(2)}

    first.leads = True
    until("the leader", lambda: reached() == {"first"})
    sources = itertools.cycle(range(200, 250))  # one would exceed its rate
    until("the leader", lambda: {network.reached(ENROLMENT, next(sources)) for _ in range(2)} == {"first"})
    with contextlib.ExitStack() as stack:  # the gateway may learn of the second replica only now
        streams = (stack.enter_context(network.connect(DOMAIN)) for _ in range(2))
        stream = next(each for each in streams if each.server == "first")
        first.leads, second.leads = False, True
        until("the end of the stream", lambda: not stream.echo())
    until("the next leader", lambda: reached() == {"second"})
    second.leads = False
    until("refusals without a leader", lambda: not network.reached(DOMAIN))


def test_only_enrolment_is_limited_and_by_source_address(network: Network) -> None:
    network.replica("leader").leads = True
    network.job("fj-digits-1")
    _await_leader(network)
    answers = (network.reached(ENROLMENT, source=4) for _ in range(1000))
    assert 50 <= len(list(itertools.takewhile(bool, answers))) < 1000, "50 connections in 10 s are allowed"
    assert network.reached(DOMAIN, source=4)
    assert network.reached(f"fj-digits-1.team-a.jobs.{DOMAIN}", source=4)
    assert network.reached(ENROLMENT, source=5)


def test_strangers_cannot_take_all_connections(network: Network) -> None:
    network.replica("leader").leads = True
    _await_leader(network)
    with contextlib.ExitStack() as stack:

        def held(source: int) -> int:
            for count in range(40):
                try:
                    stack.enter_context(network.connect(ENROLMENT, source))
                except RefusedError:
                    return count
            return 40

        assert [held(source) for source in range(100, 109)] == [32] * 8 + [0]
        assert network.reached(DOMAIN)


def _await_leader(network: Network) -> None:
    sources = itertools.cycle(range(200, 250))
    until("the leader", lambda: network.reached(DOMAIN) and network.reached(ENROLMENT, next(sources)))


def test_open_streams_survive_a_stop(helm: Helm, tmp_path: Path) -> None:
    with Network(tmp_path, helm) as network, network.gateway() as process:
        network.job("fj-digits-1")
        name = f"fj-digits-1.team-a.jobs.{DOMAIN}"
        with network.connect(name) as stream:
            process.send_signal(signal.Signals[STOP])
            until("the signal to arrive", lambda: "stop" in network.log.lower())
            assert network.reached(name), "nodes still send new connections to a pod that is ending"
            until("the end of new connections", lambda: _is_closed(network))
            assert stream.echo()
        assert process.wait(30) == 0


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_idle_gateways_exit_after_a_stop_while_the_operator_is_replaced(helm: Helm, tmp_path: Path) -> None:
    """With several threads, HAProxy 2.6 hangs in about one of a hundred such stops."""
    with Network(tmp_path, helm) as network:
        for name in "abcd":
            network.replica(name)
        replicas = itertools.cycle(itertools.combinations(network.names.records[network.operator], 2))
        for _ in range(5):
            with contextlib.ExitStack() as stack:
                gateways = [stack.enter_context(network.gateway(number)) for number in range(100, 200)]
                for process in gateways:
                    process.send_signal(signal.Signals[STOP])
                    network.names.records[network.operator] = list(next(replicas))
                    time.sleep(0.05)  # spreads the stops over the phases of health checks and DNS queries
                assert [process.wait(30) for process in gateways] == [0] * len(gateways)


def _is_closed(network: Network) -> bool:
    try:
        network.dial().close()
    except ConnectionError as error:  # a connection is reset if the port closes just then
        return isinstance(error, ConnectionRefusedError)
    return False


def test_the_log_names_server_address_and_end_of_each_connection(network: Network) -> None:
    name = f"fj-digits-1.team-a.jobs.{DOMAIN}"
    address = network.job("fj-digits-1").address
    assert network.reached(name)
    line = rf"^from={network.host(3)}:\d+ name={name} to=jobs/{address}:8443 uploaded=\d+ downloaded=\d+ ms=\d+ end=--$"
    until("the line", lambda: re.search(line, network.log, re.M))


def test_a_client_cannot_forge_log_lines(network: Network) -> None:
    hello = ssl.MemoryBIO()
    client = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="a-name.test")
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    with network.dial() as line:
        line.sendall(hello.read().replace(b"a-name", b"a\nname"))
        assert line.recv(1024) == b""
    until("the line", lambda: "name=a_name.test " in network.log)


def test_prometheus_can_scrape_it(network: Network) -> None:
    assert 'haproxy_frontend_connections_total{proxy="sites"} ' in network.get("/metrics")
