"""The cluster's DNS servers, as peers of a NetworkPolicy.  PURE"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from typing import Any

from .settings import KUBE_DNS

NODE_LOCAL_DNS: Mapping[str, Any] = {**KUBE_DNS, "podSelector": {"matchLabels": {"k8s-app": "node-local-dns"}}}


def peers(listed: Sequence[Mapping[str, Any]], resolv_conf: str, namespace: str) -> tuple[Mapping[str, Any], ...]:
    """Return the listed peers and, if kube-dns is one, the servers that answer in its place.

    A cache on the node or a cloud's DNS is no pod that a selector could match, and its address differs by cluster.
    resolv_conf, namespace: of the operator's pod.
    """
    if KUBE_DNS not in listed:
        return tuple(listed)
    blocks = [{"ipBlock": {"cidr": cidr}} for cidr in _of_the_kubelet(resolv_conf, namespace)]
    return (*listed, *(peer for peer in (NODE_LOCAL_DNS, *blocks) if peer not in listed))


def _of_the_kubelet(resolv_conf: str, namespace: str) -> list[str]:
    """Return the CIDR of the cluster's DNS server, if the file names it.

    Only the first server is the kubelet's, and only if the file searches the namespace's Services. Any other may be a
    public resolver, to which a script could send data.
    """
    lines = [words for line in resolv_conf.splitlines() if len(words := line.split()) > 1]
    if not any(words[0] == "search" and words[1].startswith(f"{namespace}.svc.") for words in lines):
        return []
    servers = [words[1].partition("%")[0] for words in lines if words[0] == "nameserver"]
    try:
        return [str(ipaddress.ip_network(ipaddress.ip_address(server))) for server in servers[:1]]
    except ValueError:
        return []
