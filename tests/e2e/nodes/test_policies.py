"""NetworkPolicies of the charts and the operator, enforced: each pod reaches what it needs, and nothing else.

The connections start in the pods of a running job and of the operator, and in unrelated pods.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.names import CLIENT, POD, SERVER
from harness.kubernetes.cluster import busybox, dns, job_fixture
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.cluster.installation import MONITORING, SELECTOR, SYSTEM
from harness.kubernetes.cluster.job_fixture import HOSPITALS, TEAM
from harness.kubernetes.cluster.paused_job import held, release
from harness.kubernetes.cluster.strangers import stranger
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import until

pytestmark = pytest.mark.security

OUTSIDE = "elsewhere"

# What each pod reaches, including itself. `monitoring` is the namespace that may scrape metrics.
# The operator reads a client's rounds and bytes from its metrics.
_NAMES = {"names", "names over TCP"}
_FREE = {*_NAMES, "API server", "web", "web at port 53"}
REACHES = {
    "operator": {*_NAMES, "API server", "hub", "operator's metrics", "client's metrics"},
    "other operator": {*_NAMES, "API server", "client's metrics"},
    "server": {*_NAMES, "hub", "server", "server's metrics"},
    "client": {*_NAMES, "server"},
    "client of another job": _FREE,
    "neighbour": _FREE,
    "monitoring": {*_FREE, "operator's metrics", "server's metrics", "client's metrics"},
}

# Prints which targets respond. They are given as JSON, name: [address, port]. "names" gets a DNS query over UDP.
_PROBE = r"""
import concurrent.futures as c, json, socket, sys

QUESTION = b"\0\1\1\0\0\1\0\0\0\0\0\0\nkubernetes\7default\3svc\7cluster\5local\0\0\1\0\1"

def answers(name, place):
    try:
        if name == "names":
            with socket.socket(type=socket.SOCK_DGRAM) as s:
                s.settimeout(2)
                s.connect(tuple(place))
                s.send(QUESTION)
                return len(s.recv(512)) > len(QUESTION)
        socket.create_connection(place, 2).close()
        return True
    except OSError:
        return False

targets = json.loads(sys.argv[1])
with c.ThreadPoolExecutor(16) as pool:
    print(json.dumps([n for n, a in zip(targets, pool.map(answers, targets, targets.values())) if a]))
"""


@pytest.fixture(scope="module")
def reached(cluster: Cluster, hub: Helm, images: Images) -> Iterator[Callable[[str], set[str]]]:
    """Return what a pod reaches, by the names above. A job stays in its round meanwhile."""
    job = job_fixture.submit(cluster, held("walled", 1, 0))
    other = {names.ROLE_LABEL: CLIENT, names.UID_LABEL: "another", names.SITE_LABEL: HOSPITALS[0]}
    serving = ("sh", "-c", "httpd -p 53; exec httpd -f -p 8080")
    web = stranger(cluster, OUTSIDE, "web", busybox.NAME, *serving)
    people = {
        "neighbour": stranger(cluster, TEAM, "neighbour", images.runtime),
        "client of another job": stranger(cluster, TEAM, "other-client", images.runtime, labels=other),
        "monitoring": stranger(cluster, MONITORING, "scraper", images.runtime),
    }
    strangers = [web, *people.values()]
    until("the job's pods to be ready", lambda: len(_ready(job.pods(SERVER) + job.pods(CLIENT))) == 1 + len(HOSPITALS))
    [server], [watched], [client] = job.pods(SERVER), job.pods(CLIENT, HOSPITALS[0]), job.pods(CLIENT, HOSPITALS[1])
    operator, another = _ready(cluster.admin.list(POD, SYSTEM, SELECTOR))
    people |= {"operator": operator, "other operator": another, "server": server, "client": client}
    targets = {
        "names": (dns.ADDRESS, 53),
        "names over TCP": (dns.ADDRESS, 53),
        "API server": ("10.96.0.1", 443),
        "hub": (_address(operator), names.HUB_PORT),
        "operator's metrics": (_address(operator), names.METRICS_PORT),
        "server": (_address(server), names.JOB_PORT),
        "server's metrics": (_address(server), names.METRICS_PORT),
        "client's metrics": (_address(watched), names.METRICS_PORT),
        "web": (_address(web), 8080),
        "web at port 53": (_address(web), 53),
    }

    def told(who: str) -> set[str]:
        place = people[who]["metadata"]
        command = ("exec", "--namespace", place["namespace"], place["name"], "--", "python", "-c", _PROBE)
        return set(json.loads(cluster.plane.kubectl(*command, json.dumps(targets))))

    # A port that is not open yet looks like a blocked one, and a client's pod is ready before it listens.
    until("every port to be open", lambda: told("server") | told("monitoring") == set(targets))
    yield told
    release(job)
    for pod in strangers:
        cluster.admin.delete(POD, pod["metadata"]["namespace"], pod["metadata"]["name"])


def _address(pod: Any) -> str:
    return str(pod["status"]["podIP"])


def _ready(pods: list[Any]) -> list[Any]:
    return [
        pod
        for pod in pods
        if any(c["type"] == "Ready" and c["status"] == "True" for c in pod["status"].get("conditions", ()))
    ]


@pytest.mark.parametrize("who", REACHES)
def test_each_pod_reaches_what_it_needs_and_nothing_else(reached: Callable[[str], set[str]], who: str) -> None:
    """Policies take effect within moments of a pod's start."""
    found: set[str] = set()

    def settled() -> bool:
        nonlocal found
        found = reached(who)
        return found == REACHES[who]

    with contextlib.suppress(AssertionError):
        until(f"the {who} to reach what it should", settled, 15)
    assert found == REACHES[who]
