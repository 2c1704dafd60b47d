"""The generated object's two ends, which stand in for parts of the server and must follow their interfaces."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from harness.patience import scale

SIZE = (3 << 20) + 5


@pytest.mark.nightly
@pytest.mark.parametrize("way", ["send", "receive"])
def test_the_object_arrives_whole(benchmark, tmp_path, way):
    synthetic = benchmark("synthetic")
    expected = synthetic.prepare(tmp_path, SIZE)

    def command(side, port):
        return [sys.executable, synthetic.__file__, side, tmp_path, str(SIZE), f"127.0.0.1:{port}"]

    with subprocess.Popen(command("serve", 0), stdout=subprocess.PIPE) as server:
        try:
            port = json.loads(server.stdout.readline())["port"]
            site = subprocess.run(command(way, port), stdout=subprocess.PIPE, timeout=scale(60), check=True)
            received = server.stdout.readline() if way == "send" else site.stdout
        finally:
            server.kill()
    assert json.loads(received)["digest"] == expected
