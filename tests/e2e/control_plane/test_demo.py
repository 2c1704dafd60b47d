"""`make cluster-demo` touches only a cluster that the user names, and there only what it has created."""

from __future__ import annotations

import os
import re
import subprocess

import pytest

from harness.kubernetes.control_plane import ADMIN
from harness.kubernetes.helm import ROOT


@pytest.fixture
def demo(plane, tmp_path):
    """Run the script with the control plane as the current context."""

    def run(command, **variables):
        environment = {
            **os.environ,
            "PATH": f"{plane.binaries}:{os.environ['PATH']}",
            "KUBECONFIG": str(plane.kubeconfig(ADMIN)),
            "OUT": str(tmp_path),
            "CONTEXT": "",
            "REGISTRY": "",
            **variables,
        }
        script = ROOT / "hack" / "cluster-demo"
        return subprocess.run([script, command], env=environment, capture_output=True, text=True, check=False)

    return run


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"REGISTRY": "localhost:9"}, "CONTEXT: with REGISTRY, also name the cluster"),
        ({"CONTEXT": "tset"}, "has no context tset; it has: test"),
        ({"CONTEXT": "test", "REGISTRY": "localhost:9"}, "CONTEXT: .*already"),
    ],
)
def test_the_demo_leaves_other_clusters_and_other_hubs_alone(demo, plane, variables, message):
    done = demo("up", **variables)
    assert done.returncode == 2
    assert re.search(message, done.stderr), done.stderr
    assert plane.kubectl("get", "namespaces", "--selector", "fedjob.dev/demo", "--output", "name") == ""


def test_removal_keeps_a_hub_that_the_demo_has_not_installed(demo, plane):
    assert demo("down", CONTEXT="test").stdout == "The demo is not installed on test.\n"
    assert plane.kubectl("get", "crd", "federatedjobs.fedjob.dev")
