"""A client that reaches the server of a job only through an HTTP proxy with a password."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from fedjob.api.config import PROXY_VARIABLE
from fedjob.transport.objects.chunks import CHUNK_BYTES
from harness.chaos.plan import Cut
from harness.chaos.proxy import Line
from harness.gateway import proxy
from harness.kubernetes.helm import ROOT

SIZE = 64 << 20
NAME = "fj-upload-1.team-a.jobs.hub.test"


def _start(*arguments: object, **environment: str) -> subprocess.Popen[str]:
    command = [sys.executable, str(ROOT / "benchmarks" / "synthetic.py"), *map(str, arguments)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env={**os.environ, **environment})


def _next(process: subprocess.Popen[str]) -> Any:
    assert process.stdout is not None
    return json.loads(process.stdout.readline())


async def _send_over_a_far_link(folder: Path, port: int, through: proxy.Proxy) -> Any:
    """Send with a round trip of 100 ms at 100 Mbit/s behind the proxy, and reset the link once."""
    async with Line(lambda: ("127.0.0.1", port)).listening() as line:
        line.latency, line.rate = 0.05, 100e6 / 8
        cut = line.arm(Cut((), "RST", "up", SIZE * 3 // 4))  # the rest may all be in flight, and sent again
        client = _start("send", folder, SIZE, f"127.0.0.1:{line.port}", NAME, **{PROXY_VARIABLE: through.url()})
        sent = await asyncio.to_thread(_next, client)
        assert await asyncio.to_thread(client.wait, 30) == 0
        assert cut.struck.is_set()
        return sent


def test_an_upload_through_a_proxy_with_a_password_resumes_on_a_far_link(tmp_path: Path) -> None:
    assert _start("prepare", tmp_path, SIZE, NAME).wait(60) == 0
    server = _start("serve", tmp_path, SIZE, "127.0.0.1:0")
    try:
        with proxy.running(tmp_path) as through:
            sent = asyncio.run(_send_over_a_far_link(tmp_path, _next(server)["port"], through))
            assert sent["accepted"]
            assert sum(sent["again"]) * CHUNK_BYTES < SIZE // 2, "it has started over"
            assert through.connections("127.0.0.1") >= 2
    finally:
        server.kill()
        server.wait()
