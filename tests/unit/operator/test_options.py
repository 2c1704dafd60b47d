"""Command-line options of the operator."""

from __future__ import annotations

import json

import pytest

from fedjob_operator.cluster_dns import NODE_LOCAL_DNS
from fedjob_operator.options import read
from fedjob_operator.settings import KUBE_DNS

NEEDED = ("--runtime-image", "runtime:1", "--server-image", "server:1")


@pytest.mark.parametrize("peers", [[], [{"ipBlock": {"cidr": "169.254.20.10/32"}}]])
def test_dns_servers_are_network_policy_peers(peers: list[object]) -> None:
    settings, _, _ = read([*NEEDED, f"--dns={json.dumps(peers)}"])
    assert settings.dns == tuple(peers)
    assert read(NEEDED)[0].dns[:2] == (KUBE_DNS, NODE_LOCAL_DNS)


def test_dns_ports_are_a_list() -> None:
    assert read(NEEDED)[0].dns_ports == (53,)
    assert read([*NEEDED, "--dns-ports=53,5353"])[0].dns_ports == (53, 5353)


@pytest.mark.parametrize("text", ["", "dns", "0", "53,", "65536", "-1"])
def test_an_invalid_dns_port_is_rejected(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        read([*NEEDED, f"--dns-ports={text}"])
    assert "--dns-ports: got" in capsys.readouterr().err


@pytest.mark.parametrize("text", ["kube-dns", "{}", "[{}]", '[{"cidr": "10.0.0.0/8"}]', '["10.0.0.10"]'])
def test_a_peer_that_would_match_nothing_or_everything_is_rejected(
    text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        read([*NEEDED, f"--dns={text}"])
    assert "expected a JSON list of mappings with namespaceSelector, podSelector or ipBlock" in capsys.readouterr().err


@pytest.mark.parametrize("text", ["-1", "64Mi", "1025"])
def test_a_tcp_buffer_is_a_number_that_tcp_can_use(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        read([*NEEDED, f"--tcp-buffer-mib={text}"])
    assert "--tcp-buffer-mib: got" in capsys.readouterr().err
