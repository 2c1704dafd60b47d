"""Certificates that are renewed, or expire, under open connections, with a real server and real sites."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob.api import FedAvg
from fedjob.api.config import SiteConfig
from fedjob.api.result import JobResult
from fedjob.client import messages
from fedjob.client.connection import ServerConnection
from fedjob.errors import ServerLost, TransportError
from fedjob.model import FLModel
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.state import checkpoint
from fedjob.transport.objects.chunks import Range
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.channel import Channel
from fedjob.trust.security import certificates, spiffe
from fedjob.trust.security.certificates import Credentials
from fedjob.workflows import fedavg
from harness.patience import SCALE, wait_until

pytestmark = pytest.mark.integration

UID = "c0ffee"
HOUR = timedelta(hours=1)
BRIEF = timedelta(seconds=1 + SCALE)  # a certificate's end is rounded down by up to a second
PATIENCE_SECONDS = 30.0 * SCALE


def authority() -> certificates.Authority:
    return certificates.create_authority(UID, now=datetime.now(UTC), lifetime=HOUR)


def pem(of: certificates.Authority) -> bytes:
    return certificates.issue(of, of.site("x"), now=datetime.now(UTC), lifetime=HOUR).ca_pem


@dataclass
class Job:
    """A server whose certificate the test replaces, with one site."""

    coordinator: Coordinator
    folder: Path
    authority: certificates.Authority
    server: Credentials
    address: str = ""
    asked: int = 0

    def newest(self) -> Credentials:
        """Return the credentials that gRPC requests before each handshake."""
        self.asked += 1
        return self.server

    def of_server(self, by: certificates.Authority, *trusts: certificates.Authority) -> Credentials:
        """Return a server certificate from one CA, with the CAs that the server trusts."""
        made = certificates.issue(by, by.server(), now=datetime.now(UTC), lifetime=HOUR, dns_names=["localhost"])
        return replace(made, ca_pem=b"".join(map(pem, trusts)))

    def of_site(
        self, by: certificates.Authority, *trusts: certificates.Authority, life: timedelta = HOUR
    ) -> Credentials:
        """Return the same for the site."""
        made = certificates.issue(by, by.site("a"), now=datetime.now(UTC), lifetime=life)
        return replace(made, ca_pem=b"".join(map(pem, trusts)))

    def connection(self, credentials: Credentials, patience: float = PATIENCE_SECONDS) -> ServerConnection:
        """Return the site's connection."""
        return ServerConnection(self.address, "localhost", credentials, 1, patience)

    def site(self) -> Any:
        """Return the server's view of the site."""
        (site,) = self.coordinator.sites()
        return site

    def run(self, rounds: int = 1) -> None:
        """Run rounds, as the server's own thread does; the job ends with them."""
        model = write_values(self.folder / "model", {"w": np.zeros(1 << 20, np.float32)})

        def work() -> None:
            for state in fedavg.server(self.coordinator, fedavg.start(model), FedAvg(rounds=rounds)):
                checkpoint.save(self.folder / "checkpoint", state, 0.0)
                self.coordinator.finish_round()
            self.coordinator.end(JobResult("Complete", "RoundsCompleted"))

        threading.Thread(target=work, daemon=True).start()

    def answer(self, connection: ServerConnection) -> None:
        """Run one round of a site."""
        config = SiteConfig(
            job="j", uid=UID, attempt=1, trust_domain=spiffe.TRUST_DOMAIN, site="a", sites=("a",), workflow={"type": "FedAvg"},
            params_type="FULL", server=self.address, server_name="localhost", tls=self.folder, work=self.folder / "a",
            server_lost_seconds=PATIENCE_SECONDS,
        )  # fmt: skip
        task = connection.next_task(PATIENCE_SECONDS)
        assert task is not None
        parts = messages.download(connection, task, {}, config)
        assert parts is not None
        assert connection.submit(*messages.announcement(task, FLModel(params=parts["params"]), {}, config)).accepted
        connection.done(task.key)


@pytest.fixture
def job(tmp_path: Path, serving: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Job]:
    monkeypatch.setattr("fedjob.client.link.endpoint._RENEW_SECONDS", 2.0 * SCALE)
    coordinator = Coordinator(["a"], frozenset(), Limits(60.0, 0.0, 30.0, 30.0, 600.0), tmp_path)
    ours = authority()
    found = Job(coordinator, tmp_path, ours, Credentials(b"", b"", b""))
    found.server = found.of_server(ours, ours)
    with serving(coordinator, tmp_path, ours, found.newest) as found.address:
        yield found


def test_a_renewed_site_goes_on_as_the_same_process(job: Job, caplog: pytest.LogCaptureFixture) -> None:
    ours = job.authority
    connection = job.connection(job.of_site(ours, ours))
    job.run(rounds=2)
    job.answer(connection)
    task = connection.next_task(PATIENCE_SECONDS)
    with caplog.at_level(logging.INFO):
        before, push = job.site(), job.site().stream
        connection.renew(job.of_site(ours, ours))
        wait_until(lambda: job.site().stream not in (None, push))
        after = job.site()
        assert (after.state, after.asked_at, after.message) == (before.state, before.asked_at, before.message)
        assert connection.next_task(PATIENCE_SECONDS) == task
        assert not caplog.records, "nothing of it is worth a line"
    job.answer(connection)
    assert connection.next_task(PATIENCE_SECONDS) is None
    connection.close()


def test_a_site_that_moves_and_does_not_come_back_is_lost(job: Job) -> None:
    ours = job.authority
    connection = job.connection(job.of_site(ours, ours))
    job.run(rounds=1)
    wait_until(lambda: job.site().state == "Training" or job.site().stream)
    connection.send_event(wire.Upward(renewed=wire.Renewed()))
    connection.close()
    wait_until(lambda: job.site().stream is None)
    gone = job.site()
    assert gone.state == "Lost"
    assert gone.shown(gone.gone_since) == gone.state_before != "Lost", (
        "nobody is told of the moment between two connections"
    )
    assert gone.shown(gone.gone_since + 11.0) == "Lost"
    back = job.connection(job.of_site(ours, ours))
    job.answer(back)
    assert back.next_task(PATIENCE_SECONDS) is None
    back.close()


def test_a_site_that_goes_without_a_word_is_told_lost_at_once(job: Job) -> None:
    connection = job.connection(job.of_site(job.authority, job.authority))
    wait_until(lambda: job.site().stream)
    connection.close()
    wait_until(lambda: job.site().stream is None)
    assert job.site().shown(job.site().gone_since) == "Lost"


def test_the_authority_is_exchanged_under_open_connections(job: Job) -> None:
    old, new = job.authority, authority()
    connection = job.connection(job.of_site(old, old))
    job.run(rounds=5)
    job.answer(connection)
    job.server = job.of_server(old, old, new)
    connection.renew(job.of_site(old, old, new))
    job.answer(connection)
    job.server = job.of_server(new, new, old)  # the server gets a new certificate first
    connection.renew(job.of_site(old, old, new))
    job.answer(connection)
    connection.renew(job.of_site(new, new, old))
    job.answer(connection)
    job.server = job.of_server(new, new)
    connection.renew(job.of_site(new, new))
    job.answer(connection)
    with pytest.raises(TransportError, match="the server rejected this site's certificate"):
        connection.renew(job.of_site(old, new, old))  # no new connection would succeed; the open one continues
    assert connection.next_task(PATIENCE_SECONDS) is None
    connection.close()


def test_a_connection_is_not_dropped_for_one_that_does_not_work(job: Job) -> None:
    ours = job.authority
    connection = job.connection(job.of_site(ours, ours))
    job.run(rounds=1)
    wait_until(lambda: job.site().stream)
    push, stranger = job.site().stream, authority()
    with pytest.raises(TransportError, match=r"is not signed by the CA in ca\.crt"):
        connection.renew(job.of_site(stranger, ours))
    assert job.site().stream is push
    job.answer(connection)
    assert connection.next_task(PATIENCE_SECONDS) is None
    connection.close()


def test_a_new_connection_takes_the_next_calls_and_leaves_the_life_line_where_it_is(job: Job) -> None:
    credentials = job.of_site(job.authority, job.authority)
    connection = job.connection(credentials)
    job.run(rounds=1)
    wait_until(lambda: job.site().stream)
    push = job.site().stream
    connection._endpoint.channel.reconnect(credentials)
    job.answer(connection)
    assert job.site().stream is push
    assert connection.next_task(PATIENCE_SECONDS) is None
    connection.close()


def test_an_authority_that_came_without_notice_is_taken_once_both_have_it(job: Job) -> None:
    old, new = job.authority, authority()
    connection = job.connection(job.of_site(old, old))
    job.run(rounds=2)
    job.answer(connection)
    with pytest.raises(TransportError, match="the server's certificate is not signed by this job's CA"):
        connection.renew(job.of_site(new, new))  # the site gets it first
    job.server = job.of_server(new, new)
    connection.renew(job.of_site(new, new))
    job.answer(connection)
    assert connection.next_task(PATIENCE_SECONDS) is None
    connection.close()


def test_a_server_makes_its_handshakes_with_the_newest_certificate_and_reads_it_once(job: Job) -> None:
    ours = job.authority
    for _ in range(3):
        job.server = job.of_server(ours, ours)
        asked = job.asked
        connection = job.connection(job.of_site(ours, ours))
        wait_until(lambda: job.site().stream)
        assert job.asked > asked
        connection.close()
        wait_until(lambda: job.site().stream is None)


def test_a_call_ends_with_the_certificate_of_its_caller(job: Job, caplog: pytest.LogCaptureFixture) -> None:
    ours = job.authority
    short = job.of_site(ours, ours, life=BRIEF)
    with caplog.at_level(logging.WARNING):
        connection = job.connection(short, patience=1.0 * SCALE)
        wait_until(lambda: job.site().stream)
        with pytest.raises(ServerLost, match=r"serverLostSeconds.*certificate.*expired at \d{4}-"):
            connection.next_task(PATIENCE_SECONDS)
        assert "call aborted: the certificate of spiffe://fedjob.local/job/c0ffee/site/a expired at" in caplog.text
    connection.close()


def test_no_call_begins_with_a_certificate_that_has_ended_on_a_connection_that_is_open(job: Job) -> None:
    ours = job.authority
    short = job.of_site(ours, ours, life=BRIEF)
    channel = Channel(job.address, "localhost", short)
    for call in (lambda: channel.fetch("0" * 32, Range(0, 0, 0)), lambda: channel.submit(iter(()))):
        with pytest.raises(TransportError, match=r"NOT_FOUND|no open round|expected its announcement"):
            list(call())  # downloads have a connection of their own
    wait_until(lambda: datetime.now(UTC) > certificates.not_after(short.cert_pem))
    for call in (
        lambda: channel.fetch("0" * 32, Range(0, 0, 0)),
        lambda: channel.submit(iter(())),
        lambda: channel.attend(iter(())),
    ):
        with pytest.raises(
            TransportError, match=r"UNAUTHENTICATED: the certificate of spiffe://.*/site/a expired at \d{4}-"
        ):
            list(call())
    channel.close()


def test_a_closed_connection_refuses_transfers_at_once(job: Job) -> None:
    """Another thread of a script may send while its process ends."""
    connection = job.connection(job.of_site(job.authority, job.authority))
    wait_until(lambda: job.site().stream)
    connection.close()
    with pytest.raises(TransportError, match="this process has closed its connection"):
        connection.submit(wire.Announce(key=wire.Key(kind="Train")), [])


def test_a_certificate_that_is_renewed_late_brings_the_site_back(job: Job) -> None:
    ours = job.authority
    connection = job.connection(job.of_site(ours, ours, life=BRIEF))
    wait_until(lambda: job.site().stream)
    wait_until(lambda: job.site().stream is None)  # it has expired
    job.run(rounds=1)
    connection.renew(job.of_site(ours, ours))
    job.answer(connection)
    assert connection.next_task(PATIENCE_SECONDS) is None
    connection.close()
