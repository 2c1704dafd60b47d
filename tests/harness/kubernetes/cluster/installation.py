"""Installation of fedjob on a real cluster: the hub's chart with the images of this checkout."""

from __future__ import annotations

import json
from typing import Any

from ..helm import ROOT, Helm
from .cluster import Cluster
from .images import Images

SYSTEM = "fedjob-system"
NAME = "fedjob-operator"
REPLICAS = 2  # the chart's default
MONITORING = "monitoring"  # a namespace that may scrape the operator, the servers and the hospitals
SELECTOR = f"app.kubernetes.io/name={NAME}"
TRACKER_PORT = 5055  # of the destination "tests", on the machine of the control plane

_SECRET = "fj-tracking-tests"
_SECONDS = "120s"
# What the tests' jobs may request for their servers.
_ALLOWED = json.dumps({
    "initialModel": {
        "images": [{"repository": f"{registry}/*"} for registry in ("localhost", "localhost:4999", "localhost:5000")]
    },
    "customWorkflow": "Allow",
    "nodeLabels": {"example.com/pool": ["*"]},
    "priorityClassNames": ["tight"],
    "tolerations": [{"key": "example.com/pool", "operator": "Exists"}],
})  # fmt: skip


def install(cluster: Cluster, images: Images) -> Helm:
    """Install the chart in a namespace with Pod Security "restricted", and wait until the operator is ready."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": SYSTEM, "labels": labels}})
    helm = Helm(cluster.plane.binaries / "helm", cluster.layout.folder, cluster.kubeconfig)
    values = f"image.registry={images.registry},rbac.clusterWide=true,metrics.scrapeFrom={{{MONITORING}}}," + ",".join(
        f"{name}.tag={images.tag}" for name in ("image", "serverImage", "runtimeImage", "gateway.image")
    )
    options = ["--set", values, "--set-json", f"server.allowed={_ALLOWED}", "--wait", "--timeout", _SECONDS]
    options += ["--set-json", f"tracking.destinations={json.dumps([_destination(cluster)])}"]
    helm.run("install", "fedjob", str(ROOT / "charts" / "fedjob"), "--namespace", SYSTEM, *options)
    return helm


def _destination(cluster: Cluster) -> dict[str, Any]:
    host = cluster.layout.control.address
    rule = {"to": [{"ipBlock": {"cidr": f"{host}/32"}}], "ports": [{"port": TRACKER_PORT}]}
    where = {"address": f"http://{host}:{TRACKER_PORT}", "egress": [rule]}
    return {"name": "tests", "type": "MLflow", "namespaces": ["*"], "secret": _SECRET, **where}


def tracker_secret(namespace: str) -> dict[str, Any]:
    """Return the Secret of the destination, with the line end of a token from a file."""
    metadata = {"name": _SECRET, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"token": "for-tests\n"}}
