"""`fedjob` as a kubectl plugin, and with credentials that expire."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS
from fedjob.cluster import client
from fedjob_operator import names
from harness.kubernetes.control_plane import SCIENTIST, ControlPlane

pytestmark = pytest.mark.timeout(CLI_SECONDS)


@pytest.mark.nightly
def test_fedjob_works_as_a_kubectl_plugin(
    plane: ControlPlane, submit: Any, scientist: Any, namespace: str, tmp_path: Path
) -> None:
    """kubectl finds it on the path by its name, and its help has the name of the plugin."""
    submit()
    script = tmp_path / "kubectl-fedjob"
    script.write_text(f"#!{sys.executable}\nfrom fedjob.cli.main import main\nmain()\n")
    script.chmod(0o755)
    environment = {**os.environ, "KUBECONFIG": str(plane.kubeconfig(SCIENTIST)), "HOME": str(tmp_path)}
    environment["PATH"] = f"{tmp_path}:{os.environ['PATH']}"

    def kubectl(*words: str) -> str:
        command = [str(plane.binaries / "kubectl"), "fedjob", *words]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=True, timeout=60).stdout

    assert kubectl("get", "-n", namespace, "-o", "name") == "federatedjob.fedjob.dev/digits\n"
    assert "Usage: kubectl fedjob status" in kubectl("status", "--help")


PLUGIN = """#!/bin/sh
printf '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "%s"}}' "$(cat TOKEN)"
"""


def test_expired_credentials_are_renewed(
    plane: ControlPlane, scientist: Any, namespace: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Cloud tokens expire within minutes, training takes days: the kubeconfig's credential plugin is called again."""
    monkeypatch.setattr(client, "_LOGIN_SECONDS", 0.0)
    token, plugin = tmp_path / "token", tmp_path / "plugin"
    plugin.write_text(PLUGIN.replace("TOKEN", str(token)))
    plugin.chmod(0o755)
    config = yaml.safe_load(plane.kubeconfig(SCIENTIST).read_text())
    version = {"apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "Never"}
    config["users"][0]["user"] = {"exec": {**version, "command": str(plugin)}}
    (tmp_path / "config").write_text(yaml.safe_dump(config))

    async def calls() -> list[Any]:
        token.write_text("ended")
        async with client.connected(client.Where(tmp_path / "config")) as cluster:
            token.write_text(SCIENTIST)
            found = await cluster.get(names.FEDERATED_JOB.path(namespace), "list jobs")
            token.write_text("ended")
            return [found["items"], await cluster.get(names.FEDERATED_JOB.path(namespace), "list jobs")]

    assert asyncio.run(calls())[0] == []
