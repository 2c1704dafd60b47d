"""Command-line options of the operator. Only this module reads the environment, for defaults that describe the pod."""

from __future__ import annotations

import argparse
import json
import os
import re
import socket
from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

from fedjob.api.quantity import number
from fedjob.api.v1alpha1.site import SiteChart

from . import cluster_dns, names
from .bounds import ServerBounds, server_bounds
from .ca.rotation_steps import LEAST_LIFE
from .destinations import Tracking, tracking
from .settings import (
    CA_KEY,
    HUB,
    KUBE_DNS,
    SERVER_LIMITS,
    SERVER_REQUESTS,
    SITE,
    CaBundle,
    JobPods,
    Kms,
    Ports,
    Settings,
    job_pods,
)

_MOST_DAYS = 3650
_PROXY = re.compile(r"http://([^@/?#\s]+@)?([^:@/?#\s]+|\[[0-9a-fA-F:.]+\]):[0-9]{1,5}/?")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("fedjob-operator", description="Reconcile FederatedJobs and SiteJobs.")
    add = parser.add_argument
    add("--namespace", default=os.environ.get("POD_NAMESPACE", "fedjob-system"), help="namespace of the operator")
    add("--identity", default=os.environ.get("POD_NAME", socket.gethostname()), help="replica's name in the lease")
    add("--controllers", default=f"{HUB},{SITE}", help="controllers to run: hub, site or hub,site; default: hub,site")
    add("--watch-namespaces", default="", help="namespaces to watch, separated by commas; default: all")
    add("--runtime-image", default="", help="default image of training scripts; required for the hub")
    add("--server-image", default="", help="image of the jobs' servers; default: --runtime-image")
    add(
        "--archive-image",
        default="",
        help="image that archives audit logs and fetches base models; default: --server-image",
    )
    add("--query-image", default="", help="image that runs the queries of jobs; default: --archive-image")
    add("--trust-domain", default="fedjob.local", help="SPIFFE trust domain of the certificates")
    add("--hub-url", default="", help="https://HOST:PORT to which servers report progress; default: no reports")
    add("--hub-name", default="", help="DNS name in the certificate of --hub-url; default: its host")
    add("--image-pull-secrets", default="", help="image pull Secrets of the jobs' pods, separated by commas")
    add("--ca-bundle", default="", help="ConfigMap, in the jobs' namespaces, with CAs for code that creates a model")
    add("--ca-bundle-key", default=CA_KEY, help="key in that ConfigMap")
    add("--scrape-from", default="", help="namespaces that may scrape the jobs' pods, separated by commas")
    add("--dns", type=_peers, default=(KUBE_DNS,), help="DNS servers of jobs' pods: a JSON list of NetworkPolicy peers")
    add("--dns-ports", type=_ports, default=Settings.dns_ports, help="ports of the DNS servers, separated by commas")
    add(
        "--job-pods",
        type=_job_pods,
        default="{}",
        help="labels, annotations, security and env of all jobs' pods, as JSON",
    )
    add("--tcp-buffer-mib", type=_tcp_buffer, default=0, help="largest TCP buffers in jobs' pods; 0: the node's")
    add(
        "--scrape-annotations",
        choices=("yes", "no"),
        default="yes",
        help="whether jobs' pods have Prometheus annotations; no, if a PodMonitor selects them",
    )
    add(
        "--store-reports",
        choices=("yes", "no"),
        default="yes",
        help="whether the hub stores the records of each job as a JobReport",
    )
    add(
        "--server-requests",
        type=_amounts,
        default=SERVER_REQUESTS,
        help="default resource requests of servers, such as cpu=100m,memory=512Mi",
    )
    add("--server-limits", type=_amounts, default=SERVER_LIMITS, help="default limits of servers, such as memory=1Gi")
    add("--server-bounds", type=_server_bounds, default="{}", help="what jobs may request for their servers, as JSON")
    add("--tracking", type=_tracking, default="{}", help="trackers that jobs may send metrics to, as JSON")
    add("--storage-class", default="", help="StorageClass of the servers' volumes; default: the cluster's default")
    _add_ports(add)
    add("--submitter-policy", default="", help="admission policy that verifies spec.submitter; default: none does")
    add("--keep-results-days", type=_days, default="30", help="how long a deleted job's results stay; default: 30")
    add("--jobs-at-once", type=int, default=0, help="concurrent jobs per namespace; others queue; default: no limit")
    add(
        "--server-idle-seconds",
        type=float,
        default=600.0,
        help="how long a job keeps its pods while it waits for a site, an approval or a queue",
    )
    add("--workers", type=int, default=8, help="concurrent reconciles")
    add("--lease-seconds", type=float, default=10.0, help="duration of the lease")
    add("--resync-seconds", type=float, default=300.0, help="interval between relists")
    add("--certificate-seconds", type=float, default=7 * 86_400.0, help="lifetime of server and site certificates")
    add("--authority-seconds", type=float, default=5 * 365 * 86_400.0, help="lifetime of the hub's CA")
    _add_link(add)
    _add_kms(add)
    add("--kubeconfig", default=os.environ.get("KUBECONFIG", ""), help="kubeconfig file, outside a pod")
    return parser


def _days(text: str) -> timedelta:
    days = float(text)
    if not 0 <= days <= _MOST_DAYS:
        raise argparse.ArgumentTypeError(f"{text} is invalid, expected 0 to {_MOST_DAYS} days")
    return timedelta(days=days)


def _add_ports(add: Callable[..., object]) -> None:
    """Add the ports to listen on."""
    add("--metrics-port", type=int, default=names.METRICS_PORT)
    add("--reports-port", type=int, default=names.HUB_PORT)
    add("--enrolment-port", type=int, default=names.ENROLMENT_PORT)


def _add_link(add: Callable[..., object]) -> None:
    """Add the options of a hub with sites in other clusters, and of such a site."""
    add("--gateway-address", default="", help="HOST:PORT at which sites in other clusters reach the hub; default: none")
    add("--site-chart", type=SiteChart.model_validate_json, help="chart that such sites install, as JSON")
    add(
        "--hub-cidrs",
        default="",
        help="blocks with the hub's addresses or the proxy's, separated by commas; default: any",
    )
    add(
        "--unknown-job-seconds",
        type=float,
        default=600.0,
        help="how long a job continues that the hub does not know, as after it was restored from a backup",
    )
    add(
        "--webhook-hosts",
        default=",".join(Settings.webhook_hosts),
        help="HOST[:PORT] that the webhooks of teams and of sites in the hub's cluster may have, separated by commas",
    )
    add(
        "--webhook-proxy-url",
        type=_proxy,
        default=os.environ.get("FEDJOB_WEBHOOK_PROXY_URL", ""),
        help="http://[USER:PASSWORD@]HOST:PORT of the proxy through which the hub reaches them; default: none",
    )
    add("--proxy-secret", default="", help="Secret with this URL under the key url, for the pods of jobs")
    add("--join-code-file", type=Path, help="join code of a site in another cluster; only with --controllers=site")
    add(
        "--proxy-url",
        type=_proxy,
        default=os.environ.get("FEDJOB_PROXY_URL", ""),
        help="http://[USER:PASSWORD@]HOST:PORT of the proxy through which such a site reaches the hub; default: none",
    )


def _add_kms(add: Callable[..., object]) -> None:
    """Add the options of a hub whose CA has its key in a KMS."""
    add("--kms-address", default="", help="https://HOST:PORT of Vault or OpenBao, for the CA's key; default: no KMS")
    add("--kms-mount", default="transit", help="path of its transit engine")
    add("--kms-key", default="fedjob", help="key for new CAs; if empty, their keys are in the Secret")
    add("--kms-login-path", default="auth/kubernetes", help="path of its Kubernetes auth method")
    add("--kms-role", default="fedjob", help="role in that auth method")
    add("--kms-token-file", type=Path, help="token of the service account that logs in; required with --kms-address")
    add("--kms-ca-file", type=Path, help="CAs of --kms-address; default: those of the system")


def _kms(parser: argparse.ArgumentParser, given: argparse.Namespace) -> Kms | None:
    if not given.kms_address:
        return None
    if not given.kms_address.startswith("https://"):
        parser.error(f"--kms-address: got {given.kms_address!r}, expected https://HOST:PORT")
    if given.kms_token_file is None:
        parser.error("--kms-token-file: required with --kms-address")
    return Kms(
        address=given.kms_address.rstrip("/"),
        mount=given.kms_mount,
        key=given.kms_key,
        login_path=given.kms_login_path,
        role=given.kms_role,
        token_file=given.kms_token_file,
        ca_file=given.kms_ca_file,
    )


def read(arguments: Sequence[str]) -> tuple[Settings, Ports, str]:
    """Return the settings, the ports and the kubeconfig's path. Exits with a message that names an invalid option."""
    parser = _parser()
    given = parser.parse_args(arguments)
    controllers = frozenset(filter(None, given.controllers.split(",")))
    if not controllers or controllers - {HUB, SITE}:
        parser.error(f"--controllers: got {given.controllers!r}, expected hub, site or hub,site")
    if given.certificate_seconds < 10 or given.authority_seconds < LEAST_LIFE * given.certificate_seconds:
        parser.error(
            f"--authority-seconds: got {given.authority_seconds:.0f}, expected at least {LEAST_LIFE} times "
            f"--certificate-seconds ({given.certificate_seconds:.0f}, at least 10), "
            "so that a rotation completes before the CA expires"
        )
    if HUB in controllers and not given.runtime_image:
        parser.error("--runtime-image: required for the hub")
    host = given.hub_url.partition("://")[2].partition(":")[0].partition("/")[0]
    settings = Settings(
        namespace=given.namespace,
        runtime_image=given.runtime_image,
        server_image=given.server_image or given.runtime_image,
        archive_image=given.archive_image or given.server_image or given.runtime_image,
        query_image=given.query_image or given.archive_image or given.server_image or given.runtime_image,
        identity=given.identity,
        controllers=controllers,
        namespaces=_names(given.watch_namespaces) or ((given.namespace,) if controllers == {SITE} else ()),
        trust_domain=given.trust_domain,
        kms=_kms(parser, given),
        gateway=given.gateway_address,
        site_chart=given.site_chart,
        join_code_file=given.join_code_file,
        proxy_url=given.proxy_url,
        webhook_hosts=tuple(host.lower().removesuffix(":443") for host in _names(given.webhook_hosts)),
        webhook_proxy_url=given.webhook_proxy_url,
        proxy_secret=given.proxy_secret,
        unknown_job_seconds=given.unknown_job_seconds,
        hub_cidrs=_names(given.hub_cidrs),
        hub_url=given.hub_url.rstrip("/"),
        hub_name=given.hub_name or host or "fedjob-hub",
        image_pull_secrets=_names(given.image_pull_secrets),
        ca_bundle=CaBundle(given.ca_bundle, given.ca_bundle_key) if given.ca_bundle else None,
        scrape_from=_names(given.scrape_from),
        dns=cluster_dns.peers(given.dns, _resolv_conf(), given.namespace),
        dns_ports=given.dns_ports,
        job_pods=given.job_pods,
        tcp_buffer_mib=given.tcp_buffer_mib,
        scrape_annotations=given.scrape_annotations == "yes",
        stores_reports=given.store_reports == "yes",
        server_requests=given.server_requests,
        server_limits=given.server_limits,
        storage_class=given.storage_class,
        bounds=given.server_bounds,
        tracking=given.tracking,
        keep_results=given.keep_results_days,
        jobs_at_once=max(given.jobs_at_once, 0),
        server_idle_seconds=max(given.server_idle_seconds, 0.0),
        submitter_policy=given.submitter_policy,
        workers=given.workers,
        resync_seconds=given.resync_seconds,
        lease_seconds=given.lease_seconds,
        certificate_life=timedelta(seconds=given.certificate_seconds),
        authority_life=timedelta(seconds=given.authority_seconds),
        authority_seconds=min(10.0, given.certificate_seconds / 20),
    )
    return settings, Ports(given.metrics_port, given.reports_port, given.enrolment_port), given.kubeconfig


def _job_pods(text: str) -> JobPods:
    try:
        return job_pods(text)
    except ValueError as e:
        raise argparse.ArgumentTypeError(str(e)) from None


def _server_bounds(text: str) -> ServerBounds:
    try:
        return server_bounds(text)
    except ValueError as e:
        raise argparse.ArgumentTypeError(str(e)) from None


def _tracking(text: str) -> Tracking:
    try:
        return tracking(text)
    except ValueError as e:
        raise argparse.ArgumentTypeError(str(e)) from None


def _resolv_conf() -> str:
    try:
        return Path("/etc/resolv.conf").read_text(encoding="ascii", errors="replace")
    except OSError:
        return ""


def _names(text: str) -> tuple[str, ...]:
    return tuple(filter(None, text.split(",")))


def _peers(text: str) -> tuple[dict[str, Any], ...]:
    """Parse NetworkPolicy peers. Rejects one without a selector or block, which would match nothing or everything."""
    expected = "a JSON list of mappings with namespaceSelector, podSelector or ipBlock"
    try:
        found = json.loads(text)
    except ValueError as e:
        raise argparse.ArgumentTypeError(f"{e}; expected {expected}") from e
    kinds = {"namespaceSelector", "podSelector", "ipBlock"}
    if not isinstance(found, list) or not all(isinstance(one, dict) and one and one.keys() <= kinds for one in found):
        raise argparse.ArgumentTypeError(f"got {text}, expected {expected}")
    return tuple(found)


def _ports(text: str) -> tuple[int, ...]:
    found = tuple(int(entry) if entry.isdecimal() else 0 for entry in text.split(","))
    if not all(0 < port < 65536 for port in found):
        raise argparse.ArgumentTypeError(f"got {text!r}, expected ports from 1 to 65535, separated by commas")
    return found


def _tcp_buffer(text: str) -> int:
    if not text.isdecimal() or int(text) > 1024:  # TCP's largest window
        raise argparse.ArgumentTypeError(f"got {text!r}, expected a number of MiB from 0 to 1024")
    return int(text)


def _amounts(text: str) -> tuple[tuple[str, str], ...]:
    """Parse resource amounts, such as "cpu=100m,memory=512Mi"; "" for none."""
    found = []
    for entry in _names(text):
        name, _, amount = entry.partition("=")
        number(amount)  # argparse reports its ValueError
        found.append((name, amount))
    return tuple(found)


def _proxy(text: str) -> str:
    """Check the URL of a proxy. The message does not repeat it, as it may have a password."""
    if text and not _PROXY.fullmatch(text):
        raise argparse.ArgumentTypeError("expected http://[USER:PASSWORD@]HOST:PORT, special characters as %XX")
    return text.rstrip("/")
