"""Settings of an operator process, as a frozen dataclass that pure functions can take."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Any

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.site import SiteChart

from . import names
from .bounds import ServerBounds
from .destinations import Tracking

HUB, SITE = "hub", "site"
CA_KEY = "ca.crt"
# A server with 64 sites needs about 330 MiB, whatever the model's size. The page cache holds the files that it reads
# and writes, in addition.
SERVER_REQUESTS = (("cpu", "100m"), ("memory", "512Mi"))
SERVER_LIMITS = (("memory", "1Gi"),)


@dataclass(frozen=True)
class CaBundle:
    """CA certificates in PEM, under a key of a ConfigMap in the pod's namespace."""

    config_map: str
    key: str = CA_KEY


KUBE_DNS: Mapping[str, Any] = {
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
    "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
}
"""The DNS servers of most clusters, as a peer of a NetworkPolicy."""


@dataclass(frozen=True)
class JobPods:
    """The installation's settings for the pods of all jobs.

    labels, annotations: added to the operator's own.
    security: the pod securityContext's fields for user and groups; None for the images' user, 65532.
    variables: environment of scripts and of the code that creates an initial model; a job's own override them.
    """

    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    security: Mapping[str, Any] | None = None
    variables: Mapping[str, str] = field(default_factory=dict)


def job_pods(text: str) -> JobPods:
    """Parse JSON with `labels`, `annotations`, `security` and `env`, a list of names and values. Raises ValueError."""
    try:
        given = json.loads(text)
        variables = {entry["name"]: str(entry["value"]) for entry in given.pop("env", ())}
        found = JobPods(**given, variables=variables)
        if not all(isinstance(part, dict) for part in (found.labels, found.annotations, found.security or {})):
            raise TypeError("labels, annotations and security must be objects")
    except (AttributeError, KeyError, TypeError, ValueError) as e:
        raise ValueError(
            f"{text!r} is invalid ({e}); use JSON such as "
            '{"labels": {"team": "a"}, "env": [{"name": "N", "value": "V"}]}'
        ) from None
    return found


@dataclass(frozen=True)
class Containers:
    """The containers of scripts at this site. The defaults describe Kubernetes.

    termination_file: where a container leaves its termination message.
    relay: the Unix socket through which a container without a network reaches its server; None if it has a network.
    find_obstacles: returns why an assignment cannot run here, whatever the policy allows. The hub reads the texts.
    default_requests: of a script, so that its pod is not the first to be evicted.
    """

    termination_file: str = names.TERMINATION_FILE
    relay: Path | None = None
    find_obstacles: Callable[[SiteJobSpec], Iterable[str]] = lambda _: ()
    default_requests: tuple[tuple[str, str], ...] = (("cpu", "50m"), ("memory", "256Mi"))


@dataclass(frozen=True)
class Kms:
    """The transit engine of Vault or OpenBao that has the CA's key.

    mount: the engine's path. key: the key for new CAs, "" to put theirs into the Secret.
    login_path, role: of the auth method. token_file: the token of the service account that logs in.
    ca_file: the CAs of the address; None for those of the image.
    """

    address: str
    mount: str
    key: str
    login_path: str
    role: str
    token_file: Path
    ca_file: Path | None = None


@dataclass(frozen=True)
class Ports:
    """The ports to listen on; 0 for any free one. reports, enrolment: of the hub alone."""

    metrics: int
    reports: int
    enrolment: int


@dataclass(frozen=True)
class Settings:
    """Settings of an operator process.

    namespace: the operator's own, with its Lease, its CA and the FederatedSites.
    runtime_image: default image of scripts. server_image: image of servers.
    archive_image: image of the containers that archive audit logs and fetch base models.
    query_image: image of the pods that run queries, with the drivers of databases.
    namespaces: the watched namespaces; empty for all.
    gateway: host:port at which sites in other clusters reach the hub, "" without such sites.
    site_chart: the chart that such sites install, for their invitations.
    join_code_file: at such a site, the join code. proxy_url: of the HTTP proxy through which it reaches the hub.
    proxy_secret: name of the Secret that has this URL under the key url, if it has a password.
    webhook_hosts: those that webhooks in the hub's cluster may have. webhook_proxy_url: the way to them.
    secret_folders: on a machine, the folder of each of the site's own Secrets.
    unknown_job_seconds: how long a job continues that the hub does not know, perhaps because it was restored.
    hub_cidrs: addresses of the hub or the proxy, to which the pods of jobs may connect; empty for any.
    hub_url: where jobs' servers send their reports, "" for nowhere. hub_name: the DNS name in the hub's certificate.
    image_pull_secrets: of jobs' pods, in the pods' namespaces.
    ca_bundle: for the code that creates an initial model, in the namespaces of jobs.
    scrape_from: namespaces that may scrape the metrics of jobs' pods.
    scrape_annotations: whether these pods have annotations for a Prometheus that discovers pods by annotation.
    dns: name servers that jobs' pods may query, as peers of a NetworkPolicy. dns_ports: the ports of their pods.
    tcp_buffer_mib: largest send and receive buffer of a connection in jobs' pods, 0 for those of the node.
    jobs_at_once: maximum number of jobs that run at a time per namespace, 0 for no maximum.
    keep_results: how long the claim of a deleted job stays.
    stores_reports: whether the records of each job are kept as a JobReport.
    server_requests, server_limits: defaults for servers, as pairs of resource and amount.
    storage_class: default for servers' volumes, "" for the cluster's default.
    bounds: limits for the servers of jobs. tracking: where they may send metrics.
    node_lost_seconds: how long a pod stays on a lost node before it is evicted.
    finish_grace_seconds: how long sites may keep running after a complete job.
    server_idle_seconds: how long a job keeps its pods while it waits for a site, or for people or a queue there.
    submitter_policy: name of the admission policy that verifies the submitters of jobs, "" for none.
    containers: what the containers of scripts have, and what they cannot do.
    """

    namespace: str
    runtime_image: str
    identity: str
    server_image: str = "localhost/fedjob-server"
    archive_image: str = "localhost/fedjob-server"
    query_image: str = "localhost/fedjob-operator"
    controllers: frozenset[str] = frozenset({HUB, SITE})
    namespaces: tuple[str, ...] = ()
    trust_domain: str = "fedjob.local"
    kms: Kms | None = None
    gateway: str = ""
    site_chart: SiteChart | None = None
    join_code_file: Path | None = None
    proxy_url: str = ""
    proxy_secret: str = ""
    webhook_hosts: tuple[str, ...] = ("hooks.slack.com",)
    webhook_proxy_url: str = ""
    secret_folders: Mapping[str, Path] = field(default_factory=dict)
    unknown_job_seconds: float = 600.0
    hub_cidrs: tuple[str, ...] = ()
    hub_url: str = ""
    hub_name: str = ""
    image_pull_secrets: tuple[str, ...] = ()
    ca_bundle: CaBundle | None = None
    scrape_from: tuple[str, ...] = ()
    dns: tuple[Mapping[str, Any], ...] = (KUBE_DNS,)
    dns_ports: tuple[int, ...] = (53,)
    job_pods: JobPods = field(default_factory=JobPods)
    tcp_buffer_mib: int = 0
    jobs_at_once: int = 0
    scrape_annotations: bool = True
    stores_reports: bool = True
    keep_results: timedelta = timedelta(days=30)
    server_requests: tuple[tuple[str, str], ...] = SERVER_REQUESTS
    server_limits: tuple[tuple[str, str], ...] = SERVER_LIMITS
    storage_class: str = ""
    bounds: ServerBounds = field(default_factory=ServerBounds)
    tracking: Tracking = field(default_factory=Tracking)
    workers: int = 8
    resync_seconds: float = 300.0
    lease_seconds: float = 10.0
    authority_life: timedelta = timedelta(days=5 * 365)
    certificate_life: timedelta = timedelta(days=7)
    authority_seconds: float = 10.0  # interval between reads of the CA's Secret
    node_lost_seconds: int = 30
    finish_grace_seconds: float = 60.0
    server_idle_seconds: float = 600.0
    submitter_policy: str = ""
    containers: Containers = field(default_factory=Containers)

    @property
    def in_hub_cluster(self) -> bool:
        """Whether the hub runs in this process, so that the servers of jobs are in the same cluster."""
        return HUB in self.controllers
