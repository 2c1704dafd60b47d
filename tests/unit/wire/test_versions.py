"""Which protocol two versions of fedjob speak, and whom to upgrade if there is none."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from fedjob import __version__
from fedjob.client.link.validation import protocol_of
from fedjob.errors import RemoteProtocolError, TransportError
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.channel import Channel
from fedjob.transport.wire.versions import NEWEST, OLDEST, common
from fedjob.trust.security import certificates


@pytest.mark.parametrize(
    ("newest", "oldest", "expected"),
    [(0, 0, 1), (1, 1, 1), (2, 1, 2), (2, 2, 2), (NEWEST + 7, 1, NEWEST), (NEWEST + 7, NEWEST, NEWEST)],
)
def test_both_speak_the_newest_that_they_share(newest: int, oldest: int, expected: int) -> None:
    assert common(newest, oldest, "client", "1.0") == expected


def test_a_peer_without_a_common_protocol_is_refused_with_the_side_to_upgrade(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with pytest.raises(
        TransportError, match=r"speaks protocol 8 to 9, this server .* upgrade the server to fedjob 3\.0$"
    ):
        common(9, 8, "client", "3.0")
    with pytest.raises(TransportError, match=r"^the server .* upgrade the client to fedjob 3\.0$"):
        common(9, 8, "server", "3.0")
    monkeypatch.setattr("fedjob.transport.wire.versions.OLDEST", 2)
    with pytest.raises(TransportError, match=rf"upgrade the client to fedjob {__version__}$"):
        common(0, 0, "client", "0.1.0")


def test_a_server_tells_a_client_from_the_future(tmp_path: Path, serving: Any) -> None:
    now, life = datetime.now(UTC), timedelta(hours=1)
    authority = certificates.create_authority("c0ffee", now=now, lifetime=life)
    coordinator = Coordinator("a", frozenset(), Limits(60.0, 0.0, 30.0, 30.0, 600.0), tmp_path)
    hello = wire.Hello(attempt=1, version="9.0", newest_protocol=NEWEST + 2, oldest_protocol=NEWEST + 1)
    with serving(coordinator, tmp_path, authority) as address:
        credentials = certificates.issue(authority, authority.site("a"), now=now, lifetime=life)
        channel = Channel(address, "localhost", credentials)
        with pytest.raises(TransportError, match=rf"{OLDEST} to {NEWEST}; upgrade the server to fedjob 9\.0$"):
            list(channel.attend(iter([wire.Upward(hello=hello)])))
        channel.close()


def test_a_client_tells_a_server_from_the_past(monkeypatch: pytest.MonkeyPatch) -> None:
    assert protocol_of(wire.Welcome(version="0.1.0")) == 1
    monkeypatch.setattr("fedjob.transport.wire.versions.OLDEST", 2)
    with pytest.raises(RemoteProtocolError, match=rf"^the server .* upgrade the server to fedjob {__version__}$"):
        protocol_of(wire.Welcome(version="0.1.0"))
