"""Uploads through the gateway beside direct ones, in turns."""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from harness import proc
from harness.gateway.network import DOMAIN, Network
from harness.kubernetes.helm import ROOT, Helm

pytestmark = pytest.mark.nightly

SIZE = 512 << 20
TURNS = 5
SERVICE, NAMESPACE = "fj-upload-1", "team-a"
PROGRAM = ROOT / "benchmarks" / "synthetic.py"


def _start(*arguments: object) -> subprocess.Popen[str]:
    command = [sys.executable, str(PROGRAM), *map(str, arguments)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


def _next(process: subprocess.Popen[str]) -> Any:
    assert process.stdout is not None
    return json.loads(process.stdout.readline())


def _upload(folder: Path, server: str, through: str, name: str) -> float:
    """Upload to the server, connecting to `through`. Return GiB per second."""
    service = _start("serve", folder, SIZE, server)
    try:
        _next(service)
        began = time.monotonic()
        site = _start("send", folder, SIZE, through, name)
        assert _next(site)["accepted"]
        seconds = time.monotonic() - began
        site.wait(30)
    finally:
        service.terminate()
        service.wait()
    return SIZE / 2**30 / seconds


@pytest.mark.measure("X2")
@pytest.mark.timeout(300)
def test_an_upload_through_the_gateway_is_nearly_as_fast_as_a_direct_one(
    helm: Helm, tmp_path: Path, measured: Any
) -> None:
    name = f"{SERVICE}.{NAMESPACE}.jobs.{DOMAIN}"
    assert _start("prepare", tmp_path, SIZE, name).wait(60) == 0
    speeds: dict[str, list[float]] = {"direct": [], "gateway": []}
    with Network(tmp_path, helm) as network, network.gateway() as process:
        address = network.host(50)
        network.names.records[f"{SERVICE}.{NAMESPACE}.svc.cluster.local"] = [address]
        ways = {"direct": f"{address}:8443", "gateway": f"{network.address}:8443"}
        for _ in range(TURNS):
            for way, through in ways.items():
                speeds[way].append(_upload(tmp_path, ways["direct"], through, name))
        cpu = proc.cpu_seconds(process.pid) / (TURNS * SIZE / 2**30)
    ratio = round(statistics.median(b / a for a, b in zip(speeds["direct"], speeds["gateway"], strict=True)), 2)
    found = {way: round(statistics.median(some), 2) for way, some in speeds.items()}
    measured(ratio, "of direct", "≥ 0.8", ratio >= 0.8, gib_per_second=found, cpu_seconds_per_gib=round(cpu, 2))
