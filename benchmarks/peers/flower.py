"""Flower, deployed with a SuperLink with TLS, SuperNodes, apps as separate processes, and state in memory."""

from __future__ import annotations

import shutil
import subprocess
import time
from pathlib import Path

from folders import emptied, lightened
from marks import VARIABLE, marks
from processes import await_port, contained, free_ports, start, succeed
from usage import watched

from peers import START_SECONDS, PeerRun, Work, await_rounds, carried, network
from peers.certificates import FAR_ADDRESS, issue
from peers.environment import environment, versions

VERSION = "1.47.0"
POLL_SECONDS = 3.0
APP = Path(__file__).parent / "flower_app"
# The first match counts, and the command of a SuperNode names its SuperLink.
_ROLES = {"flower-supernode": "SuperNode", "superlink": "SuperLink", "serverapp": "ServerApp", "clientapp": "ClientApp"}
QUIET = {"FLWR_TELEMETRY_ENABLED": "0", "FLWR_DISABLE_UPDATE_CHECK": "1"}


def install() -> Path:
    # A package index may lack the release of certifi that flwr requires. Any release works, as this
    # deployment uses no public CAs.
    return environment("flwr", VERSION, unbound=("certifi",))


def run(folder: Path, work: Work, *, library: str = "torch") -> PeerRun:
    """Run one job. library: of the clients' tensors, "torch" or "numpy". Raises MeasureError."""
    venv = install()
    app = shutil.copytree(APP, emptied(folder) / "app")
    # The ServerApp uses the same port as the SuperNodes, so only an address tells them apart.
    far = network(work, f"to {FAR_ADDRESS}", f"from {FAR_ADDRESS}")
    with far as link, contained(), marks(folder) as seen, watched(_role) as usage:
        env = {**QUIET, "FLWR_HOME": str(folder), "HOME": str(folder), VARIABLE: str(seen.path)}
        env["BENCH_PAUSE"] = str(work.pause_seconds)
        env["BENCH_LIBRARY"] = library
        deployed = time.monotonic()
        server = _deploy(venv / "bin", folder, env, work.clients, far=link is not None)
        began = time.monotonic()
        sizes = f"clients={work.clients} rounds={work.rounds} tensors={work.tensors} values={work.values}"
        submit: list[str | Path] = [venv / "bin/flwr", "run", ".", "benchmark", "--run-config", sizes]
        succeed(start(submit, folder / "submit.log", cwd=app, env=env), folder / "submit.log", START_SECONDS)
        seconds = await_rounds(work, seen, usage, server, folder / "superlink.log")
        models = carried(link, work)
    lightened(folder)
    first = seen.of("received")[0].seconds
    return PeerRun(
        deployment="SuperLink and SuperNodes, TLS, subprocess isolation",
        versions=versions(venv, "flwr", "numpy", "torch"),
        round_seconds=seconds,
        start_seconds={
            f"submission to a running deployment, which polls every {POLL_SECONDS:g} s": first - began,
            "certificates, start of SuperLink and then SuperNodes, submission, polling": first - deployed,
        },
        usage=usage.summary(),
        carried=models,
    )


def _role(command: str, _: dict[str, str]) -> str:
    for part, role in _ROLES.items():
        if part in command:
            return role
    return ""


def _deploy(bin_: Path, work: Path, env: dict[str, str], clients: int, *, far: bool) -> subprocess.Popen[bytes]:
    """Start a SuperLink and the SuperNodes. Return the SuperLink once all accept connections."""
    tls = issue(work)
    port, *nodes = free_ports(1 + clients)
    address = f"127.0.0.1:{port}"
    (work / "config.toml").write_text(
        f'[superlink]\ndefault = "benchmark"\n\n'
        f'[superlink.benchmark]\naddress = "{address}"\nroot-certificates = "{tls.ca}"\n',
        encoding="utf-8",
    )
    files: list[str | Path] = ["--ssl-ca-certfile", tls.ca, "--ssl-certfile", tls.certificate, "--ssl-keyfile", tls.key]
    # Flower finds its apps on the PATH. Runtime installation of dependencies is disabled.
    env = {**env, "PATH": f"{bin_}:/usr/local/bin:/usr/bin:/bin"}
    log = work / "superlink.log"
    host = "0.0.0.0" if far else "127.0.0.1"  # a far link's namespace has only loopback addresses
    listen = ["--host", host, "--port", str(port), "--disable-runtime-dependency-installation"]
    server = start([bin_ / "flower-superlink", *files, *listen], log, cwd=work, env=env)
    await_port(port, server, log, START_SECONDS)
    started = []
    for own in nodes:
        log = work / f"supernode-{own}.log"
        join: list[str | Path] = [
            "--root-certificates",
            tls.ca,
            "--superlink",
            f"{FAR_ADDRESS}:{port}" if far else address,
            "--host",
            "127.0.0.1",
            "--port",
            str(own),
        ]
        started.append((own, start([bin_ / "flower-supernode", *files, *join], log, cwd=work, env=env), log))
    for own, node, log in started:
        await_port(own, node, log, START_SECONDS)
    return server
