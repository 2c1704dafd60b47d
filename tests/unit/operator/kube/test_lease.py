"""Leader election against a fake API server with optimistic locking and a fake clock."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fedjob_operator.kube import lease
from fedjob_operator.kube.lease import Leadership, LeadershipLost


class _ConflictError(Exception):
    conflict = True


class _AwayError(Exception):
    conflict = False

    def __str__(self) -> str:
        return "away"


class _Server:
    """One Lease, with optimistic locking."""

    def __init__(self) -> None:
        self.lease: dict[str, Any] | None = None
        self.version = 0
        self.away = False

    async def get(self, kind: Any, namespace: str, name: str) -> Any:
        if self.away:
            raise _AwayError
        assert (kind.name, namespace, name) == ("Lease", "system", "fedjob-operator")
        return self.lease

    async def create(self, manifest: Any) -> Any:
        if self.lease is not None:
            raise _ConflictError
        return self._keep(manifest)

    async def replace(self, manifest: Any) -> Any:
        if self.away:
            raise _AwayError
        assert self.lease is not None
        if manifest["metadata"]["resourceVersion"] != self.lease["metadata"]["resourceVersion"]:
            raise _ConflictError
        return self._keep(manifest)

    def _keep(self, manifest: Any) -> Any:
        self.version += 1
        self.lease = {**manifest, "metadata": {**manifest["metadata"], "resourceVersion": str(self.version)}}
        return self.lease


class _Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


def replica(server: _Server, clock: _Clock, name: str) -> Leadership:
    return Leadership(server, "system", name, 10.0, clock, (_ConflictError, _AwayError))


def attempt(claim: Leadership) -> bool:
    return asyncio.run(claim._try())


def test_a_standby_takes_over_only_after_the_lease_expires() -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    assert attempt(first)
    assert not attempt(second)
    clock.now += 9.9
    assert not attempt(second)
    clock.now += 0.2
    assert attempt(second)


def test_a_renewal_restarts_the_wait() -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    attempt(first)
    for _ in range(10):
        assert not attempt(second)
        clock.now += 5.0
        attempt(first)
    assert not attempt(second)


def test_the_old_leader_stops_before_the_next_one_starts() -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    attempt(first)
    attempt(second)
    for tenth in range(200):
        if attempt(second):
            break
        clock.now = 100.0 + tenth / 10
    assert not first.leading
    with pytest.raises(LeadershipLost):
        first.check()


def test_a_suspended_process_may_not_write_when_it_resumes() -> None:
    server, clock = _Server(), _Clock()
    first = replica(server, clock, "one")
    attempt(first)
    first.check()
    clock.now += 3600.0
    with pytest.raises(LeadershipLost):
        first.check()


def test_a_restarted_container_of_the_same_pod_leads_at_once() -> None:
    server, clock = _Server(), _Clock()
    attempt(replica(server, clock, "one"))
    assert attempt(replica(server, clock, "one"))


def test_a_released_lease_is_free_at_once() -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    attempt(first)
    asyncio.run(first.release())
    assert server.lease is not None
    assert server.lease["spec"]["holderIdentity"] == "", "like the released leases of Kubernetes' own components"
    assert attempt(second)
    assert server.lease["spec"]["holderIdentity"] == "two"


def test_a_renewal_needs_no_read_and_raises_errors_other_than_conflicts() -> None:
    server, clock = _Server(), _Clock()
    claim = Leadership(server, "system", "one", 10.0, clock, (_ConflictError, OSError))
    attempt(claim)
    server.away = True  # for reads

    async def answers(manifest: Any) -> Any:
        return server._keep(manifest)

    async def fails(_: Any) -> Any:
        raise OSError("no route")

    server.replace = answers  # type: ignore[method-assign]
    assert attempt(claim)
    server.replace = fails  # type: ignore[method-assign]
    with pytest.raises(OSError, match="no route"):
        attempt(claim)


def test_a_leader_survives_a_short_api_server_outage_but_not_a_long_one() -> None:
    server, clock = _Server(), _Clock()
    first = replica(server, clock, "one")
    attempt(first)
    server.away = True
    clock.now += 6.0
    with pytest.raises(_AwayError):
        attempt(first)
    first.check()
    clock.now += 1.0
    with pytest.raises(LeadershipLost):
        first.check()


def test_a_renewal_with_a_lost_response_keeps_the_lease() -> None:
    server, clock = _Server(), _Clock()
    first = replica(server, clock, "one")
    attempt(first)
    server.version += 1  # written, but the response was lost
    assert server.lease is not None
    server.lease["metadata"]["resourceVersion"] = str(server.version)
    clock.now += 2.0
    assert attempt(first)
    assert first.leading


def test_a_leader_that_finds_another_holder_stops_leading() -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    attempt(first)
    attempt(second)
    clock.now += 10.1
    assert attempt(second)
    assert not attempt(first)
    assert not first.leading


def test_a_standby_retries_when_the_lease_expires() -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    attempt(first)
    attempt(second)
    clock.now += 9.5
    assert 0.5 < second._pause() < 0.6
    clock.now += 1.0
    assert second._pause() == second.period


# -------------------------------------------------------------------------------------------- late responses, and times


def late(server: _Server, clock: _Clock, seconds: float, what: str) -> None:
    """Delay the responses to the next writes of a kind."""
    answer = getattr(server, what)

    async def slow(manifest: Any) -> Any:
        found = await answer(manifest)
        clock.now += seconds
        return found

    setattr(server, what, slow)


@pytest.mark.parametrize("what", ["create", "replace"])
def test_the_lease_counts_from_before_the_write_even_if_the_response_is_late(what: str) -> None:
    """Other replicas count from the write. A leader that counted from the response would overlap with the next one."""
    server, clock = _Server(), _Clock()
    first = replica(server, clock, "one")
    if what == "replace":
        assert attempt(first)
    late(server, clock, 5.0, what)
    assert attempt(first)
    assert first.leading
    clock.now += 1.6  # 6.6 s since the write: within two thirds of ten seconds
    assert first.leading
    clock.now += 0.1
    assert not first.leading


def test_an_acquired_lease_also_counts_from_before_the_write() -> None:
    server, clock = _Server(), _Clock()
    attempt(replica(server, clock, "two"))
    second = replica(server, clock, "one")
    assert not attempt(second)
    clock.now += 10.0
    late(server, clock, 6.0, "replace")
    assert attempt(second)
    clock.now += 0.6
    assert second.leading
    clock.now += 0.1
    assert not second.leading


def test_there_are_never_two_leaders_even_with_late_responses() -> None:
    for seconds in (0.0, 1.0, 3.0, 6.0, 9.0):
        server, clock = _Server(), _Clock()
        first, second = replica(server, clock, "one"), replica(server, clock, "two")
        attempt(first)
        attempt(second)
        late(server, clock, seconds, "replace")
        attempt(first)
        while not attempt(second):
            clock.now += 0.1
        assert not first.leading


def test_the_lease_record_has_the_standard_fields() -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    attempt(first)
    assert server.lease is not None
    made = server.lease["spec"]
    assert (server.lease["apiVersion"], server.lease["kind"]) == ("coordination.k8s.io/v1", "Lease")
    assert {k: server.lease["metadata"][k] for k in ("name", "namespace")} == {
        "name": "fedjob-operator", "namespace": "system",
    }  # fmt: skip
    assert (made["holderIdentity"], made["leaseDurationSeconds"], made["leaseTransitions"]) == ("one", 10, 0)
    attempt(first)
    renewed = server.lease["spec"]
    assert renewed["acquireTime"] == made["acquireTime"]
    assert renewed["renewTime"] > made["renewTime"]
    assert renewed["leaseTransitions"] == 0
    attempt(second)
    clock.now += 10.0
    attempt(second)
    taken = server.lease["spec"]
    assert (taken["holderIdentity"], taken["leaseTransitions"]) == ("two", 1)
    assert taken["acquireTime"] > made["acquireTime"]
    attempt(first)
    clock.now += 10.0
    attempt(first)
    assert server.lease["spec"]["leaseTransitions"] == 2


def test_a_duration_is_at_least_a_second_and_a_missing_acquire_time_is_now() -> None:
    server, clock = _Server(), _Clock()
    attempt(Leadership(server, "system", "one", 0.5, clock, ()))
    assert server.lease is not None
    assert server.lease["spec"]["leaseDurationSeconds"] == 1
    server.lease = {**server.lease, "spec": {"holderIdentity": "one"}}
    attempt(replica(server, clock, "one"))
    assert server.lease["spec"]["acquireTime"] == server.lease["spec"]["renewTime"]


def test_the_duration_in_the_lease_record_counts() -> None:
    """Another installation may use a different duration. Ours only counts if the record has none."""
    server, clock = _Server(), _Clock()
    other = Leadership(server, "system", "one", 30.0, clock, (_ConflictError, _AwayError))
    second = replica(server, clock, "two")
    attempt(other)
    assert not attempt(second)
    clock.now += 29.9
    assert not attempt(second)
    clock.now += 0.1
    assert attempt(second)


def test_any_change_of_the_lease_record_restarts_the_wait() -> None:
    for part, value in (("renewTime", "x"), ("leaseTransitions", 7), ("holderIdentity", "three")):
        server, clock = _Server(), _Clock()
        attempt(replica(server, clock, "one"))
        second = replica(server, clock, "two")
        assert not attempt(second)
        assert server.lease is not None
        clock.now += 9.0
        server.lease = {**server.lease, "spec": {**server.lease["spec"], part: value}}
        assert not attempt(second)
        clock.now += 9.9
        assert not attempt(second)
        clock.now += 0.1
        assert attempt(second)


def test_a_lease_record_without_a_duration_expires_after_our_own() -> None:
    server, clock = _Server(), _Clock()
    attempt(replica(server, clock, "one"))
    assert server.lease is not None
    server.lease = {**server.lease, "spec": {"holderIdentity": "one"}}
    second = replica(server, clock, "two")
    assert not attempt(second)
    clock.now += 9.9
    assert not attempt(second)
    clock.now += 0.1
    assert attempt(second)


@dataclass
class _Loop:
    """Replaces the sleeps of `hold` and `acquire`: advances the clock, runs the next event, cancels after the last."""

    clock: _Clock
    events: list[Callable[[], None]]
    waits: list[float] = field(default_factory=list)

    async def sleep(self, seconds: float) -> None:
        self.waits.append(seconds)
        self.clock.now += seconds
        if len(self.waits) > len(self.events):
            raise asyncio.CancelledError
        self.events[len(self.waits) - 1]()


def nothing() -> None:
    """Let nothing happen."""


def test_the_leader_renews_five_times_per_duration_and_at_most_once_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    server, clock = _Server(), _Clock()
    first = replica(server, clock, "one")
    attempt(first)

    def slowly() -> None:
        late(server, clock, 1.8, "replace")

    loop = _Loop(clock, [nothing, slowly, nothing])
    monkeypatch.setattr(lease.asyncio, "sleep", loop.sleep)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(first.hold())
    assert loop.waits == [pytest.approx(2.0), pytest.approx(2.0), pytest.approx(1.0), pytest.approx(1.0)]
    assert first.leading


def test_a_leader_that_is_not_ready_renews_early_only_to_publish_a_change(monkeypatch):
    server, clock, reasons = _Server(), _Clock(), ["starting"]
    first = Leadership(server, "system", "one", 30.0, clock, (), lambda: reasons[-1])
    attempt(first)
    published = {}

    def note():
        published.setdefault(server.version, (clock.now, server.lease["metadata"].get("annotations")))
        if clock.now == 108:
            reasons.append("")

    monkeypatch.setattr(lease.asyncio, "sleep", _Loop(clock, [note] * 10).sleep)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(first.hold())
    starting = {lease.NOT_READY_ANNOTATION: "starting"}
    # Each record is first seen after the sleep that follows its write.
    assert list(published.values()) == [(101, starting), (107, starting), (114, None), (120, None)]


def test_a_leader_whose_lease_was_taken_stops_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    server, clock = _Server(), _Clock()
    first = replica(server, clock, "one")
    attempt(first)

    def stolen() -> None:
        assert server.lease is not None
        metadata = {**server.lease["metadata"], "resourceVersion": "another"}
        server.lease = {**server.lease, "metadata": metadata, "spec": {**server.lease["spec"], "holderIdentity": "two"}}

    loop = _Loop(clock, [stolen, nothing])
    monkeypatch.setattr(lease.asyncio, "sleep", loop.sleep)
    with pytest.raises(LeadershipLost, match="another replica holds the lease"):
        asyncio.run(first.hold())
    assert not first.leading
    assert clock.now == 102.0, "at once, not when the lease expires"


def test_a_leader_that_cannot_renew_stops_before_the_lease_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    server, clock = _Server(), _Clock()
    first = replica(server, clock, "one")
    attempt(first)
    server.away = True
    loop = _Loop(clock, [nothing] * 9)
    monkeypatch.setattr(lease.asyncio, "sleep", loop.sleep)
    with pytest.raises(LeadershipLost, match="could not be renewed in time"):
        asyncio.run(first.hold())
    assert 2 / 3 * 10 <= clock.now - 100.0 < 10.0


def test_a_standby_acquires_the_expired_lease_despite_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    attempt(first)
    server.away = True

    def back() -> None:
        server.away = False

    loop = _Loop(clock, [back, nothing, nothing, nothing, nothing, nothing])
    monkeypatch.setattr(lease.asyncio, "sleep", loop.sleep)
    asyncio.run(second.acquire())
    assert second.leading
    assert loop.waits == [2.0, *[2.0] * 4, pytest.approx(2.0)]
    assert clock.now - 100.0 == pytest.approx(12.0)


def test_only_the_leader_releases_the_lease_and_errors_are_ignored() -> None:
    server, clock = _Server(), _Clock()
    first, second = replica(server, clock, "one"), replica(server, clock, "two")
    asyncio.run(second.release())
    assert server.lease is None
    attempt(first)
    clock.now += 7.0
    asyncio.run(first.release())  # it may no longer write
    assert server.lease is not None
    assert server.lease["spec"]["holderIdentity"] == "one"
    attempt(first)
    server.away = True
    asyncio.run(first.release())
    assert not first.leading
    assert server.lease["spec"]["holderIdentity"] == "one"


def test_a_clock_near_zero_does_not_shorten_the_wait() -> None:
    clock = _Clock()
    clock.now = 9.5  # as if another holder had been seen at 0, the lease would expire in half a second
    claim = replica(_Server(), clock, "one")
    assert claim._pause() == claim.period == 2.0


def test_the_wait_ends_shortly_after_the_lease_expires() -> None:
    server, clock = _Server(), _Clock()
    attempt(replica(server, clock, "one"))
    second = replica(server, clock, "two")
    attempt(second)
    for passed, pause in ((0.0, 2.0), (8.0, 2.0), (8.1, 1.95), (9.9, 0.15), (10.0, 2.0), (11.0, 2.0)):
        clock.now = 100.0 + passed
        assert second._pause() == pytest.approx(pause)


def test_leader_election_logs(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    server, clock = _Server(), _Clock()
    claim = Leadership(server, "system", "one", 10.0, clock, (_ConflictError, _AwayError))

    def goes() -> None:
        server.away = True

    def comes() -> None:
        server.away = False

    server.away = True
    loop = _Loop(clock, [comes, goes, comes])
    monkeypatch.setattr(lease.asyncio, "sleep", loop.sleep)
    with caplog.at_level("INFO"):
        asyncio.run(claim.acquire())
        with pytest.raises(asyncio.CancelledError):
            asyncio.run(claim.hold())
        server.away = True
        asyncio.run(claim.release())
    told = [(r.levelname, r.message, r.__dict__.get("identity")) for r in caplog.records]
    assert told == [
        ("WARNING", "cannot acquire the lease: away; retrying", None),
        ("INFO", "leading", "one"),
        ("WARNING", "cannot renew the lease: away; retrying", None),
        ("INFO", "cannot release the lease: away; another replica leads once it expires", None),
    ]


def test_the_lease_record_has_utc_times_in_any_time_zone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    server, clock = _Server(), _Clock()
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    time.tzset()
    try:
        attempt(replica(server, clock, "one"))
    finally:
        monkeypatch.delenv("TZ")
        time.tzset()
    assert server.lease is not None
    told = datetime.fromisoformat(server.lease["spec"]["renewTime"])
    assert abs(datetime.now(UTC) - told) < timedelta(hours=1)
