"""The commands of "A first federation" lead from an empty cluster and a new Podman machine to the model."""

from __future__ import annotations

import contextlib
import os
import pty
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import load_file

from fedjob_operator import names
from harness.environments import CONSTRAINTS
from harness.kubernetes import pages
from harness.kubernetes.cluster import cluster as clusters
from harness.kubernetes.kube import until
from harness.machine import host
from harness.machine.first_federation import PAGE, list_commands
from harness.machine.site import MachineSite, prepared
from harness.sources import ROOT

from .conftest import NAME

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1800)]
SOURCES = ("runtime", "operator", "charts", "crds", "hack", "examples/first-study")
UV = {"UV_SYSTEM_CERTS": "1", "UV_CONSTRAINT": str(CONSTRAINTS), "UV_PYTHON": sys.executable}


@dataclass
class Reader:
    """Types the page's commands, with this test's values for its placeholders."""

    site: MachineSite
    clone: Path
    variables: dict[str, str]
    placeholders: dict[str, str]
    watching: subprocess.Popen | None = None

    def type_at_hub(self, command: str) -> None:
        """Run a command in the clone. One with --watch runs until the next."""
        for placeholder, value in self.placeholders.items():
            command = command.replace(placeholder, value)
        if self.watching:
            assert self.watching.wait(400) == 0
        process = subprocess.Popen(["bash", "-c", command], cwd=self.clone, env=self.variables)
        if "--watch" in command:
            self.watching = process
        else:
            assert process.wait() == 0, command

    def type_at_site(self, command: str) -> None:
        """Run a command under the account of the site."""
        machine = self.site.host
        shell = ("bash", "-c", f"PATH=~/.local/bin:$PATH; {command}")
        if command.startswith("uv "):  # the machine's own network reaches only the hub, and no package index
            subprocess.run([word for word in machine.command(*shell) if word != "--net"], check=True)
        elif "--start" in command:  # which stays in the foreground, as the machine has no systemd
            service = machine.start(*shell, log="service")
            until("join to end", lambda: service.poll() or "Ctrl-C" in machine.read_log("service"), 600)
            [self.placeholders["KEY"]] = re.findall(
                r"^  fedjob site approve \S+ (\w+)", machine.read_log("service"), re.M
            )
        else:
            until("a job to wait", lambda: "first-study" in self.site.run("approvals"), 180)
            confirm(machine.command(*shell))


def confirm(command: list[str]) -> None:
    """Run a command with a terminal, and answer yes."""
    keyboard, terminal = pty.openpty()
    with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(terminal, "rb") as typed:
        process = subprocess.Popen(command, stdin=typed)
        while process.poll() is None:  # keys that are pressed before the question may be discarded
            keys.write(b"y\n")
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(1)
    assert process.returncode == 0


@pytest.fixture
def empty(binaries):
    with clusters.running(f"{NAME[:6]}-f", binaries) as made:
        yield made


@pytest.fixture
def site(empty):
    if why := host.lacking("Podman"):
        pytest.skip(why)
    with prepared(empty, "hospital-a", "Podman", 7) as made:
        made.host.variables |= UV
        yield made


@pytest.fixture
def reader(empty, site, binaries, images, tmp_path):
    clone = tmp_path / "clone"
    for folder in SOURCES:
        shutil.copytree(ROOT / folder, clone / folder, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for file in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / file, clone)
    (clone / "build").mkdir()
    (clone / "build/images").symlink_to(images.folder.resolve())
    variables = {
        "PATH": f"{tmp_path / 'bin'}:{binaries}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "KUBECONFIG": str(empty.kubeconfig),
        "UV_TOOL_DIR": str(tmp_path / "tools"),
        "UV_TOOL_BIN_DIR": str(tmp_path / "bin"),
    }
    [node] = empty.nodes
    placeholders = {
        "sudo k3s ctr": f"ctr --address {node.socket}",
        "hub.example": node.address,
        "site.example:": str(site.host.home),
    }
    made = Reader(site, clone, {**os.environ, **UV, **variables}, placeholders)
    yield made
    if made.watching:
        made.watching.kill()
        made.watching.wait()


def test_the_page_leads_to_a_model_and_then_to_a_series(reader, empty, site, images):
    for place, command in list_commands():
        if place == "hub":
            reader.type_at_hub(command)
        else:
            reader.type_at_site(command)

    reader.type_at_hub("fedjob run examples/first-study/job.yaml --data cohort=examples/first-study/cohort")
    local = load_file(reader.clone / "runs/first-study-01/model.safetensors")
    downloaded = load_file(reader.clone / "first-study.safetensors")
    assert local["weights"].all()
    np.testing.assert_allclose(downloaded["weights"], local["weights"], rtol=1e-12)
    status = empty.admin.get(names.FEDERATED_JOB, "default", "first-study")["status"]
    assert status["runtimeImage"].partition("@")[2] == images.pin("runtime").partition("@")[2]

    [options] = re.findall(r"`(--vary .*?)`", pages.read(PAGE))
    [submit] = (command for _, command in list_commands() if command.startswith("fedjob submit"))
    reader.type_at_hub(f"{submit} {options}")
    waiting = until("the series to wait", lambda: re.findall(r"first-study-lr-[\w-]+", site.run("approvals")), 180)
    reader.type_at_site(f"fedjob-site approve {waiting[0]}")
    assert reader.watching.wait(600) == 0
    states = empty.plane.kubectl("get", "federatedjobs", "--no-headers").splitlines()
    assert ["Complete" in line for line in states] == 5 * [True]
