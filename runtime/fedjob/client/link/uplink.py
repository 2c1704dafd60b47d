"""How rank 0 of a site reaches its server and the other sites."""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING

from ...algorithms import find_oldest_server
from ...api.config import SiteConfig, job_namespace, proxy_url, site_outputs, tune_malloc, turns_folder
from ...base import open_files
from ...errors import FedJobError, IdentityError
from ...telemetry import logs
from ...transport.wire import wire_pb2 as wire
from ...trust.security import certificates, spiffe
from ...trust.security.cert_watcher import CertWatcher, Renewal
from ...trust.security.certificates import Credentials
from ..connection import ServerConnection
from ..peers.identity import OwnKey, own_key
from . import delta_base
from .site_deltas import SiteDeltas

if TYPE_CHECKING:
    from ..peers.peer_link import Link
    from .line import Connection

log = logging.getLogger("fedjob")


@dataclass(frozen=True)
class Uplink:
    """A site's means of communication, before any layer restricts them.

    connection: to the server. key: for messages to other sites; None if the job has no such messages.
    open_peer_link: returns the direct connections to other sites; None if the site has no port for them.
    credentials: returns the site's current certificate. end: returns the server's last message, once it has arrived.
    deltas: None if all transfers are plain. works_beside_script: transfers may run on a thread while the script trains;
    not where simulated sites take turns.
    """

    connection: Connection
    key: OwnKey | None
    open_peer_link: Callable[[], Link | None]
    credentials: Callable[[], Credentials | None]
    end: Callable[[], wire.End | None]
    deltas: SiteDeltas | None = None
    works_beside_script: bool = False


def connect(config: SiteConfig, resources: ExitStack) -> Uplink:
    """Connect to the job's server. Raises IdentityError if the site's certificate is invalid.

    resources: gets whatever must be closed when the process leaves the job, except for the connection itself.
    """
    tune_malloc()
    open_files.raise_limit()
    identity = spiffe.Identity(config.trust_domain, config.uid, config.site)
    watcher = CertWatcher(config.tls, identity)
    credentials = watcher.current()
    if problems := certificates.problems(credentials, datetime.now(UTC), identity):
        raise IdentityError(" ".join(problems))

    key = own_key(config, credentials) if config.has_keys else None
    outputs = site_outputs()
    deltas = SiteDeltas(config) if config.uses_deltas else None
    if deltas is None:
        delta_base.delete(config.work)  # of an earlier attempt
    connection = ServerConnection(
        config.address,
        config.server_name,
        credentials,
        config.attempt,
        config.server_lost_seconds,
        _end_process,
        proxy_url(),
        key.introduction if key else lambda _: b"",
        wants_model=outputs is not None and outputs.folder is not None,
        deltas=deltas,
        oldest_server=find_oldest_server(config.workflow["type"]),
    )
    _configure_logging(config, connection)
    _serve_metrics(config, connection, watcher)

    renewal = Renewal(watcher, credentials, connection.renew)
    resources.callback(renewal.close)
    return Uplink(
        connection=connection,
        key=key,
        open_peer_link=partial(_open_peer_link, config, connection, resources),
        credentials=connection.credentials,
        end=lambda: connection.end,
        deltas=deltas,
        works_beside_script=turns_folder() is None,
    )


def _configure_logging(config: SiteConfig, connection: ServerConnection) -> None:
    def describe_context() -> dict[str, object]:
        return {"job": config.job, "site": config.site, "attempt": config.attempt, "round": connection.counters.round}

    if config.log == "json":
        logs.as_json(log, describe_context)
    elif config.noise is not None:  # norms, metrics and the spent ε are in this log alone
        logs.show_info(log)


def _serve_metrics(config: SiteConfig, connection: ServerConnection, watcher: CertWatcher) -> None:
    if config.metrics is None:
        return
    from ...telemetry.prometheus import ClientSeries, serve

    series = ClientSeries(
        job_namespace(), config.job, config.site, connection.counters, connection.is_connected, watcher.not_after
    )
    serve(config.metrics, series)


def _open_peer_link(config: SiteConfig, connection: ServerConnection, resources: ExitStack) -> Link | None:
    if config.peer_port is None:
        return None
    from ..peers.peer_link import PeerLink

    link = PeerLink(config, connection.credentials, connection.counters, connection.admits)
    owner = os.getpid()

    def close_link() -> None:
        if os.getpid() == owner:  # a fork, such as a data loader's worker, shares the sockets
            link.close()

    resources.callback(close_link)
    return link


def _end_process(error: FedJobError) -> None:
    """End this process while the script runs its own code.

    No server will take the script's result, and the process holds keys and maybe a GPU.
    """
    log.error("the server is lost and nothing else can take the script's result; ending the script")
    sys.__excepthook__(type(error), error, None)  # as if the script had not caught it
    os._exit(error.exit_code)
