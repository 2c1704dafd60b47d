"""A client reaches its server through the site's proxy, whatever the script exempts from its own."""

from __future__ import annotations

import os
import select
import socket
from datetime import UTC, datetime, timedelta

import grpc
import pytest

from fedjob.transport.wire.channel import Channel
from fedjob.trust.security import certificates


@pytest.mark.parametrize("variable", ["no_proxy", "no_grpc_proxy"])
def test_an_exemption_of_the_script_does_not_bypass_the_proxy(variable, monkeypatch):
    now, life = datetime.now(UTC), timedelta(hours=1)
    authority = certificates.create_authority("c0ffee", now=now, lifetime=life)
    credentials = certificates.issue(authority, authority.site("a"), now=now, lifetime=life)
    monkeypatch.delenv("no_grpc_proxy", raising=False)
    monkeypatch.setenv(variable, "127.0.0.1")
    before = dict(os.environ)
    with socket.create_server(("127.0.0.1", 0)) as proxy, socket.create_server(("127.0.0.1", 0)) as server:
        address, through = (f"127.0.0.1:{each.getsockname()[1]}" for each in (server, proxy))
        channel = Channel(address, "localhost", credentials, f"http://{through}")
        ready = grpc.channel_ready_future(channel._connections[-1].channel)
        called = select.select([proxy, server], [], [], 60)[0]
        ready.cancel()
        channel.close()
        assert called == [proxy]
    assert dict(os.environ) == before
