"""A team that builds its own image, as a guide says, for the cluster's node and for a machine."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.registry import registry


def require_buildah(images):
    if not shutil.which("buildah") or subprocess.run(["buildah", "images", images.runtime], check=False).returncode:
        pytest.skip("needs the runtime image in buildah: make images ENGINE=buildah")


@contextlib.contextmanager
def serve_registry(cluster, machine):
    """Yield the name of a registry, which is the same here, on the node and on the machine."""
    storage = machine.host.folder / "team-registry"
    with registry(storage) as address:
        settings = json.loads((storage / "config.yml").read_text()) | {"http": {"addr": address}}
        (storage / "others.yml").write_text(json.dumps(settings))
        on_node = cluster.processes[cluster.nodes[0]]
        on_node.start("docker-registry", "serve", str(storage / "others.yml"))
        machine.host.start("docker-registry", "serve", storage / "others.yml", log="team-registry", root=True)
        name = address.replace("127.0.0.1", "localhost")
        insecure = f'[[registry]]\nlocation = "{name}"\ninsecure = true\n'
        machine.host.write(".config/containers/registries.conf.d/team.conf", insecure)
        try:
            yield name
        finally:
            on_node.end("docker-registry")


def run_commands(cluster, registry_host, script, folder):
    """Run commands of a guide with this federation's registry, and return their output."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {"BUILDAH_ISOLATION": "chroot", **os.environ, "PATH": path, "KUBECONFIG": str(cluster.kubeconfig)}
    script = script.replace("registry.example.com", registry_host).replace(" build ", " build --plain-http ")
    command = ["sh", "-exc", script]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout + done.stderr
