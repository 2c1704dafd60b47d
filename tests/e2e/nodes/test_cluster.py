"""The harness's real cluster: pods, DNS, Services, volumes, outages and cleanup."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fedjob_operator.names import POD, SERVICE, VOLUME_CLAIM
from harness import proc
from harness.kubernetes.cluster import addresses, busybox, cgroups, network, outages
from harness.kubernetes.cluster import cluster as clusters
from harness.kubernetes.cluster.cluster import Cluster, running
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.kube import Kube, RefusedError, until

ROOT = Path(__file__).parents[3]


def test_a_pod_of_the_runtime_image_runs_where_pod_security_is_restricted(
    pod: Callable[..., Any], output: Callable[[str], str], images: Images
) -> None:
    code = "import fedjob, os, numpy; print(os.getuid(), numpy.ones(2).sum(), fedjob.__file__)"
    pod("hello", images.runtime, "python", "-c", code)
    assert output("hello").startswith("65532 2.0 /opt/venv/")


@pytest.mark.nightly
def test_the_runtime_image_computes_with_pytorch(pod, output, images):
    pod("hello", images.runtime, "python", "-c", "import torch; print(torch.ones(2).sum().item())")
    assert output("hello") == "2.0\n"


def test_the_runtime_image_reads_tables_by_a_schema(pod, output, images):
    code = """
import os, fedjob, pandas, python_calamine
os.chdir("/dev/shm")  # the rest is read-only
pandas.DataFrame({"x": [1.5]}).to_csv("t.csv", sep=";", decimal=",")
pandas.DataFrame({"x": [2.5]}).to_parquet("t.parquet")
schema = {"fields": [{"name": "x", "type": "number"}]}
print(*(fedjob.read_table(name, schema=schema).x[0] for name in ("t.csv", "t.parquet")))
"""
    pod("hello", images.runtime, "python", "-c", code)
    assert output("hello") == "1.5 2.5\n"


def test_the_operators_image_has_no_torch_and_no_pip(
    pod: Callable[..., Any], output: Callable[[str], str], images: Images
) -> None:
    code = "import importlib.util as u; print([n for n in ('torch', 'pip') if u.find_spec(n)], u.find_spec('kopf') is not None)"
    pod("hello", images.operator, "python", "-c", code)
    assert output("hello") == "[] True\n"


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("image", "package"),
    [
        ("operator", "kopf"),
        ("server", "grpc"),
        pytest.param("runtime", "torch", marks=pytest.mark.nightly),
        pytest.param("examples", "sklearn", marks=pytest.mark.nightly),
    ],
)
def test_packages_in_the_images_are_not_compiled_at_each_start(
    pod: Callable[..., Any], output: Callable[[str], str], images: Images, image: str, package: str
) -> None:
    """python -v names the source, unquoted, of each module that it compiles."""
    compiled = "grep -c 'code object from /opt/venv'"
    pod("hello", getattr(images, image), "sh", "-c", f"python -v -c 'import {package}' 2>&1 | {compiled}; exit 0")
    assert output("hello") == "0\n"


def test_a_pod_that_pod_security_forbids_is_refused(admin: Kube, namespace: str) -> None:
    with pytest.raises(RefusedError, match="violates PodSecurity"):
        admin.create(POD, namespace, "root", spec={"containers": [{"name": "main", "image": busybox.NAME}]})


@pytest.mark.nightly
def test_a_service_leads_by_its_name_to_a_pod_which_serves_what_another_left_on_a_volume(
    admin: Kube, namespace: str, pod: Callable[..., Any], output: Callable[[str], str]
) -> None:
    """The claim is bound once its first pod has a node, and keeps what that pod has written."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    admin.create(VOLUME_CLAIM, namespace, "state", spec=spec)
    pod("writer", busybox.NAME, "sh", "-c", "echo kept > /state/page", volumes={"/state": "state"})
    assert output("writer") == ""
    pod("web", busybox.NAME, "httpd", "-f", "-p", "8080", "-h", "/state", volumes={"/state": "state"})
    admin.create(
        SERVICE, namespace, "web", spec={"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}
    )
    asking = f"until wget -q -O - http://web.{namespace}.svc/page 2>/dev/null; do sleep 0.2; done"
    pod("reader", busybox.NAME, "sh", "-c", asking)
    assert output("reader") == "kept\n"


@pytest.mark.nightly
def test_two_clusters_run_side_by_side_and_reach_each_others_node_ports(
    cluster: Cluster, binaries: Path, admin: Kube, namespace: str, pod: Callable[..., Any]
) -> None:
    """A pod of the second cluster fetches a page from the first. The second cluster then leaves no traces."""
    pod(
        "web",
        busybox.NAME,
        "sh",
        "-c",
        "mkdir -p /dev/shm/w && echo far > /dev/shm/w/page && httpd -f -p 8080 -h /dev/shm/w",
    )
    spec = {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}
    port = admin.create(SERVICE, namespace, "web", spec=spec)["spec"]["ports"][0]["nodePort"]
    with running("second", binaries) as second:
        asking = f"until wget -q -O - http://{cluster.nodes[0].address}:{port}/page 2>/dev/null; do sleep 0.2; done"
        arguments = ("run", "far", "--image", busybox.NAME, "--restart=Never", "--command", "--", "sh", "-c", asking)
        second.plane.kubectl(*arguments)

        def ended() -> bool:
            return bool(second.admin.get(POD, "default", "far")["status"].get("phase") == "Succeeded")

        until("the page from the other cluster", ended)
        assert second.plane.kubectl("logs", "far") == "far\n"
        place = second.layout
    assert _traces(place) == []
    assert admin.get(POD, namespace, "web")["status"]["phase"] == "Running"


@pytest.mark.nightly
def test_containerd_and_the_api_server_die_and_a_pod_runs_on(
    cluster: Cluster, admin: Kube, namespace: str, pod: Callable[..., Any]
) -> None:
    pod("runner", busybox.NAME)
    cluster.plane.kubectl("wait", "pod/runner", "--namespace", namespace, "--for=condition=Ready", "--timeout=60s")
    [node] = cluster.nodes
    before = cgroups.pids(node.namespace, admin.get(POD, namespace, "runner")["metadata"]["uid"])
    outages.containerd_restart(cluster, node)
    outages.api_server_stop(cluster)
    with pytest.raises(ConnectionError):
        admin.get(POD, namespace, "runner")
    outages.api_server_start(cluster)
    asking = ("exec", "runner", "--namespace", namespace, "--", "echo", "here")
    assert cluster.plane.kubectl(*asking) == "here\n"
    seen = admin.get(POD, namespace, "runner")
    assert seen["status"]["containerStatuses"][0]["restartCount"] == 0
    assert cgroups.pids(node.namespace, seen["metadata"]["uid"]) == before


def _traces(place: addresses.Layout) -> list[str]:
    """Return the traces of a cluster on this machine."""
    commands = (" ".join(proc.command(pid)) for pid in proc.pids())
    found = proc.mount_points(place.folder) + [words for words in commands if f"{place.folder}/" in words]
    for machine in place.machines:
        found += [name for name in network.namespaces() if name == machine.namespace]
        found += [str(path) for path in cgroups.MOUNT.glob(f"*/{machine.namespace}")]
    return found + [str(path) for path in (place.folder, Path(f"/sys/class/net/{place.wire}")) if path.exists()]


_CRASHING = """
import sys
from pathlib import Path
from harness.kubernetes.cluster.cluster import running
with running("crash", Path(sys.argv[1])) as made:
    made.plane.kubectl("run", "sleeper", "--image", "localhost/busybox:1")
    made.plane.kubectl("wait", "pod/sleeper", "--for=condition=Ready", "--timeout=60s")
    print("stands", flush=True)
    sys.stdin.read()
"""


@pytest.mark.nightly
def test_the_next_run_removes_what_a_killed_one_left(binaries: Path) -> None:
    rooms = (str(ROOT / room) for room in ("tests", "operator", "runtime"))
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(rooms)}
    command = [sys.executable, "-c", _CRASHING, str(binaries)]
    run = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
    assert run.stdout is not None
    assert run.stdout.readline() == b"stands\n"
    place = addresses.find("crash")
    assert place is not None
    with pytest.raises(clusters.InUseError, match=f"in use by process {run.pid}"):
        clusters.down("crash")
    run.send_signal(signal.SIGKILL)
    run.communicate(timeout=30)
    assert _traces(place) != []
    clusters.sweep()
    assert _traces(place) == []
