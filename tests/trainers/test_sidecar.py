"""The sidecar as the operator starts it, against trackers that refuse it or hang. tests/e2e/nodes has one that works."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from fedjob.api import config
from fedjob.jobfile import loads
from fedjob.telemetry import tracker_condition
from fedjob.telemetry.records import JobRef, Status, write_status
from fedjob_operator.controllers.federatedjob.manifests.tracker import _MAIN
from harness import proc
from harness.kubernetes.kube import until

JOB = """
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: digits}
spec: {workflow: {rounds: 1}, trainer: {command: [a]}, sites: [{name: a}]}
"""


class Refusing(BaseHTTPRequestHandler):
    """Quotes a request's address and credentials in its refusal. With the token "slow", it never answers."""

    hanging, over = threading.Event(), threading.Event()

    def do_GET(self) -> None:
        """Refuse, or hang."""
        token = self.headers.get("Authorization", "")
        if token == "Bearer slow":
            self.hanging.set()
            self.over.wait()
            return
        body = json.dumps({"error_code": "BAD_REQUEST", "message": f"{self.headers['Host']} refuses {token}."})
        self.send_response(400)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: Any) -> None:
        """Log nothing."""


@pytest.fixture
def port() -> Iterator[int]:
    """The port of a server that refuses every request."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Refusing) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        Refusing.over.set()
        server.shutdown()


@contextlib.contextmanager
def sidecar(folder: Path, **place: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run the sidecar beside a server that has written its status."""
    paths = {name: folder / name for name in ("tls", "run", "state")}
    server = config.ServerConfig(job=loads(JOB), uid="u", attempt=1, trust_domain="a", listen="a:1", **paths)
    config.write(folder / "config.json", server)
    paths["run"].mkdir()
    tracker = {"type": "MLflow", "project": "a", "destination": "research", "folder": str(folder / "a"), **place}
    files = {name: str(folder / name) for name in ("run", "report", "termination")}
    given = json.dumps({**files, "server": str(folder / "config.json"), "trackers": [tracker], "later": 1})
    variables = {name: value for name, value in os.environ.items() if "proxy" not in name.lower()}
    with subprocess.Popen([sys.executable, "-c", _MAIN, given], env=variables) as process:

        def noticed() -> bool:
            write_status(paths["run"] / "status.json", Status(JobRef("digits", "u"), "Running"))
            return tracker_condition.read(folder / "report").reason != "Pending"

        try:
            until("the sidecar to notice the server", noticed)
            yield process
        finally:
            process.terminate()


@pytest.mark.security
def test_the_sidecar_outlasts_its_tracker_and_its_sender_and_tells_no_token(tmp_path: Path, port: int) -> None:
    def said(reason: str) -> str:
        found = until(reason, lambda: (now := tracker_condition.read(tmp_path / "report")).reason == reason and now)
        return str(found.message)

    def token(text: str) -> None:
        (tmp_path / "new").write_text(text)
        (tmp_path / "new").replace(tmp_path / "a-secret" / "token")

    (tmp_path / "a-secret").mkdir()
    place = {"address": "http://mlflow.invalid", "proxy_url": f"http://127.0.0.1:{port}", "secret": "fj-tracking-a"}
    with sidecar(tmp_path, **place) as process:
        assert "research: the job's namespace has no Secret fj-tracking-a" in said("ConfigMissing")
        token("q7z\n")
        assert "mlflow.invalid refuses Bearer ***." in said("TrackerFailed")
        [sender] = proc.children(process.pid)
        os.kill(sender, signal.SIGKILL)
        assert "lack of memory" in said("SidecarFailed")
        token("slow")
        until("the tracker to hang", Refusing.hanging.is_set)
        process.terminate()
        assert process.wait(20) == 0, "the kubelet would kill it after 30 s, without a termination message"
    assert tracker_condition.read(tmp_path / "termination").reason == "Incomplete"
