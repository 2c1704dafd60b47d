"""Faults for a job on a real cluster. Each function returns when the fault is over or others must recover from it.

A round is open during each fault, and sites are about to finish it or are held at its end.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from fedjob.telemetry.conditions import CERTIFICATE_EXPIRED, DISK_FULL
from fedjob.telemetry.records import STATUS_FILE, Status, read_status
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from fedjob_operator.resources.observed import moment
from harness.chaos.disk import Disk

from ..kube import until
from . import installation, outages
from .addresses import Node
from .cluster import Cluster
from .job_fixture import HOSPITALS, TEAM, Submitted
from .volumes import Gate

CERTIFICATE_SECONDS = 75  # lifetime: renewed after 42 to 58 seconds, and in the pods 15 seconds later
_SLACK_SECONDS = 30.0


@dataclass(frozen=True)
class Stage:
    """The target of faults. chance: source of random choices. outage_seconds: duration of an outage."""

    job: Submitted
    gate: Gate
    disk: Disk
    chance: random.Random
    outage_seconds: float

    @property
    def cluster(self) -> Cluster:
        """The cluster that runs the job."""
        return self.job.cluster

    @property
    def node(self) -> Node:
        """The only node."""
        [node] = self.cluster.nodes
        return node

    def told(self) -> Status:
        """Return the status that the server writes to its volume, which works without an API server."""
        return until("the server's status", lambda: read_status(self.job.run / STATUS_FILE))  # type: ignore[no-any-return]

    def rounds(self) -> int:
        """Return the number of completed rounds, from the server's volume."""
        return len(self.job.history())


def server_pod_deleted(stage: Stage) -> None:
    """Delete the server's pod, as a drain does."""
    stage.job.delete_pod(SERVER)


def server_killed(stage: Stage) -> None:
    """Send SIGKILL to the server."""
    stage.job.strike(SERVER)


def client_pod_deleted(stage: Stage) -> None:
    """Delete the client's pod of a random hospital."""
    stage.job.delete_pod(CLIENT, stage.chance.choice(HOSPITALS))


def script_killed(stage: Stage) -> None:
    """Send SIGKILL to the training script of a random hospital."""
    stage.job.strike(CLIENT, stage.chance.choice(HOSPITALS))


def operators_killed(stage: Stage) -> None:
    """Force-delete all replicas of the operator at once."""
    place = ("--namespace", installation.SYSTEM, "--selector", installation.SELECTOR)
    stage.cluster.plane.kubectl("delete", "pod", *place, "--grace-period=0", "--force")


def containerd_restarted(stage: Stage) -> None:
    """Restart containerd under running pods."""
    outages.containerd_restart(stage.cluster, stage.node)


def api_server_away(stage: Stage) -> None:
    """Stop the API server for a while. The open round must end meanwhile, as rounds do not need the API server."""
    back = time.monotonic() + stage.outage_seconds
    held = stage.gate.held
    assert stage.rounds() <= held  # also finds the server's volume, which needs the API server
    outages.api_server_stop(stage.cluster)
    try:
        stage.gate.let(held + 1)
        until("a round without the API server", lambda: stage.rounds() > held)
        time.sleep(max(back - time.monotonic(), 0.0))  # the outage
    finally:
        outages.api_server_start(stage.cluster)


def node_stopped(stage: Stage) -> None:
    """Cut the power of the only node, which runs the server, every site and the operator."""
    back = time.monotonic() + stage.outage_seconds
    outages.node_stop(stage.cluster, stage.node)
    time.sleep(max(back - time.monotonic(), 0.0))  # the outage
    outages.node_start(stage.cluster, stage.node)


def disk_full(stage: Stage) -> None:
    """Fill the server's volume before sites upload. The job must report that, complete no round, and then recover."""
    held = stage.gate.held

    def told() -> bool:
        stage.disk.fill()  # repeatedly, as the server frees the files that it keeps to overwrite
        stage.gate.let(held + 1)
        return stage.job.condition("Progressing")[:2] == ("False", DISK_FULL)

    until("the job to report the full disk", told)
    assert stage.rounds() <= held, "a round ended on a full disk"
    stage.disk.clear()
    until("the job to report its recovery", lambda: stage.job.condition("Progressing")[:2] == ("True", "Training"))


def certificates_expired(stage: Stage) -> None:
    """Stop the operator until the certificates of the server and of all sites have expired, during an open round."""
    held, labels = stage.gate.held, f"{names.UID_LABEL}={stage.job.raw['metadata']['uid']}"
    _scale_the_operator(stage.cluster, 0)
    try:
        secrets = stage.job.kube.list(names.SECRET, TEAM, labels)
        ends = [moment(secret["metadata"]["annotations"][names.NOT_AFTER_ANNOTATION]) for secret in secrets]
        assert len(ends) == 1 + len(HOSPITALS)
        last = max(end for end in ends if end is not None)
        patience = CERTIFICATE_SECONDS + _SLACK_SECONDS
        until("every certificate to expire", lambda: datetime.now(UTC) > last, patience)
        until("the server to report it", lambda: CERTIFICATE_EXPIRED in {c.type for c in stage.told().conditions})
        until("every connection to close", lambda: {site.state for site in stage.told().sites} == {"Lost"})
        stage.gate.let(held + 1)  # sites try to upload and fail
    finally:
        _scale_the_operator(stage.cluster, installation.REPLICAS)
    assert stage.rounds() <= held, "a round ended with expired certificates"


def _scale_the_operator(cluster: Cluster, replicas: int) -> None:
    """Scale the operator. When scaling to zero, returns once all replicas are gone."""
    place = ("--namespace", installation.SYSTEM)
    cluster.plane.kubectl("scale", "deployment", installation.NAME, *place, f"--replicas={replicas}")
    if replicas == 0:
        system = installation.SYSTEM, installation.SELECTOR
        until("the operator to go", lambda: not cluster.admin.list(names.POD, *system))


@dataclass(frozen=True)
class Strike:
    """A fault. act: causes it. ends: roles whose processes it replaces; the pods of the others survive.

    excused: it does not count as a restart of the script. None: only if its pod is evicted before the fault ends.
    """

    act: Callable[[Stage], None]
    ends: frozenset[str] = frozenset()
    excused: bool | None = False


_SERVER, _CLIENT = frozenset({SERVER}), frozenset({CLIENT})
STRIKES: Mapping[str, Strike] = {
    "server pod deleted": Strike(server_pod_deleted, _SERVER),
    "server killed": Strike(server_killed, _SERVER),
    "client pod deleted": Strike(client_pod_deleted, _CLIENT, excused=True),
    "script killed": Strike(script_killed, _CLIENT),
    "operators killed": Strike(operators_killed),
    "containerd restarted": Strike(containerd_restarted),
    "API server away": Strike(api_server_away),
    "node stopped": Strike(node_stopped, _SERVER | _CLIENT, excused=None),
    "disk full": Strike(disk_full),
    "certificates expired": Strike(certificates_expired),
}


@dataclass(frozen=True)
class Blow:
    """One fault of a schedule. at: the open round. running: the round may end during the fault, not only after it."""

    at: int
    strike: str
    running: bool


def schedule(seed: int, more: int, strikes: Iterable[str] = STRIKES) -> tuple[Blow, ...]:
    """Return a reproducible schedule: each of `strikes` once in random order, then `more` random ones."""
    chance = random.Random(seed)
    order = [*strikes]
    chance.shuffle(order)
    order += chance.choices([*STRIKES], k=more)
    at, blows = 0, []
    for strike in order:
        at += chance.randint(2, 3)
        blows.append(Blow(at, strike, chance.random() < 0.5))
    return tuple(blows)
