"""The operator of a Helm release as a process, with the arguments and the service account that the chart gave it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import yaml

from fedjob.local.ports import reserve_port

from .control_plane import ADMIN, ControlPlane
from .kube import Kube
from .replica import LONG_LEASE


class Replica:
    """A replica of the release `fedjob` in a namespace. source: the folder of another version to run."""

    def __init__(self, plane: ControlPlane, admin: Kube, namespace: str, log: Path, source: Path | None = None) -> None:
        self.metrics, reports = reserve_port(), reserve_port()
        content = yaml.safe_load(plane.kubeconfig(ADMIN).read_text())
        content["users"][0]["user"] = {"token": account_token(admin, namespace, "fedjob-operator")}
        kubeconfig = log.with_name("kubeconfig")
        kubeconfig.write_text(yaml.safe_dump(content))
        given = operator_arguments(admin, namespace)
        ports = ["--metrics-port", str(self.metrics), "--reports-port", str(reports)]
        command = [sys.executable, "-m", "fedjob_operator", *given, *ports, LONG_LEASE]
        environment = {**os.environ, "KUBECONFIG": str(kubeconfig), "POD_NAMESPACE": namespace, "POD_NAME": "replica-1"}
        if source is not None:
            environment["PYTHONPATH"] = f"{source / 'operator'}:{source / 'runtime'}"
        with log.open("wb") as out:
            self.process = subprocess.Popen(command, stdout=out, stderr=subprocess.STDOUT, env=environment)


def operator_arguments(admin: Kube, namespace: str) -> list[str]:
    """Return the arguments in the operator's Deployment."""
    path = f"/apis/apps/v1/namespaces/{namespace}/deployments/fedjob-operator"
    found: list[str] = admin.call("GET", path)["spec"]["template"]["spec"]["containers"][0]["args"]
    return found


def account_token(admin: Kube, namespace: str, account: str) -> str:
    """Return a token of a service account."""
    path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token"
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
    return str(admin.call("POST", path, body)["status"]["token"])
