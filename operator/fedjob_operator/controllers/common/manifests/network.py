"""NetworkPolicies for a job's pods.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from .... import names
from ....resources.plan import Manifest
from ....settings import Settings
from .meta import Owner, child


def policy(
    name: str,
    owner: Owner,
    tags: Mapping[str, str],
    selector: Mapping[str, str],
    *,
    ingress: Sequence[Mapping[str, Any]],
    egress: Sequence[Mapping[str, Any]],
) -> Manifest:
    """Return a NetworkPolicy that allows the selected pods only the listed traffic, in both directions."""
    spec = {
        "podSelector": {"matchLabels": dict(selector)},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": list(ingress),
        "egress": list(egress),
    }
    return child(names.NETWORK_POLICY, name, owner, tags, spec=spec)


def scraping(namespaces: Sequence[str]) -> list[dict[str, Any]]:
    """Return the ingress rule for namespaces that may scrape metrics; no rule without namespaces."""
    peers = [namespace(name) for name in namespaces]
    return [{"from": peers, "ports": [tcp(names.METRICS_PORT)]}] if peers else []


def from_the_operator(settings: Settings) -> dict[str, Any]:
    """Return the ingress rule by which the operator reads a client's rounds and bytes."""
    own = {"app.kubernetes.io/name": "fedjob-operator" if settings.in_hub_cluster else "fedjob-site-operator"}
    peer = {**namespace(settings.namespace), "podSelector": {"matchLabels": own}}
    return {"from": [peer], "ports": [tcp(names.METRICS_PORT)]}


def tcp(port: int) -> dict[str, Any]:
    """Return a TCP port of a rule."""
    return {"protocol": "TCP", "port": port}


def dns(settings: Settings) -> list[dict[str, Any]]:
    """Return the egress rule for DNS; no rule without name servers, because an empty peer list allows every peer."""
    ports = [{"protocol": protocol, "port": port} for port in settings.dns_ports for protocol in ("UDP", "TCP")]
    return [{"to": [dict(peer) for peer in settings.dns], "ports": ports}] if settings.dns else []


def namespace(name: str) -> dict[str, Any]:
    """Return the peer for all pods of a namespace."""
    return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}
