"""NVFLARE in its proof-of-concept deployment: provisioned server and clients, mTLS, the default driver."""

from __future__ import annotations

import shutil
import time
from ctypes.util import find_library
from pathlib import Path

from folders import emptied, lightened
from marks import VARIABLE, marks
from processes import contained, isolated, start
from usage import watched

from peers import PeerRun, Work, await_rounds, carried, network
from peers.environment import environment, versions

VERSION = "2.9.0"
POLL_SECONDS = 2.0
PORTS = (8002, 8003)  # of the server and its admin console, fixed by the provisioning
# Every server and client has a parent process and a process for the job.
_ROLES = {
    "server_train": "server parent",
    "runner_process": "server job",
    "client_train": "client parent",
    "worker_process": "client job",
}
# From its guide "Communication Configuration". After the default of 5 s, it resends chunks that still wait for the link.
_RETRY_WAIT = {"NVFLARE_STREAMING_RETRY_WAIT": "600"}
JOB = Path(__file__).parent / "nvflare_job"


def install() -> Path:
    return environment("nvflare", VERSION)


def run(folder: Path, work: Work, *, advice: str = "") -> PeerRun:
    """Run one job. advice: what to tune it for, "memory" or "latency". Raises MeasureError."""
    saves_memory = advice == "memory"
    venv = install()
    job = shutil.copytree(JOB, emptied(folder) / "job")
    log = folder / "submit.log"
    far = network(work, f"dport {PORTS[0]}", f"sport {PORTS[0]}")  # a job reaches its parent at another port
    with far as link, contained(), marks(folder) as seen, watched(_role) as usage:
        env = {
            # The start scripts of the deployment call python3.
            "PATH": f"{venv / 'bin'}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME": str(folder),
            "NVFLARE_POC_WORKSPACE": str(folder / "poc"),
            "PYTHONPATH": str(job),  # has the model's class
            "TMPDIR": str(emptied(folder / "tmp")),  # for offloaded tensors
            "NVFLARE_ENABLE_JEMALLOC_PRELOAD": str(saves_memory).lower(),
            "BENCH_PAUSE": str(work.pause_seconds),
            VARIABLE: str(seen.path),
        }
        if advice == "latency":
            env |= _RETRY_WAIT
        began = time.monotonic()
        arguments = map(str, (work.clients, work.rounds, work.tensors, work.values, advice))
        submit: list[str | Path] = [venv / "bin/python", "submit.py", *arguments]
        # NVFLARE's server listens on all addresses: leave it only those of loopback, as a far link does.
        process = start(submit if link else isolated(submit, PORTS), log, cwd=job, env=env)
        seconds = await_rounds(work, seen, usage, process, log)
        models = carried(link, work)
    jemalloc = saves_memory and find_library("jemalloc")
    lightened(folder)
    steps = "certificates, start of server and clients, a fixed pause of 3 s, submission, polling"
    return PeerRun(
        deployment="POC, mTLS, http driver (its default)" + (", jemalloc" if jemalloc else ""),
        versions=versions(venv, "nvflare", "numpy", "torch"),
        round_seconds=seconds,
        start_seconds={steps: seen.of("received")[0].seconds - began},
        usage=usage.summary(),
        carried=models,
    )


def _role(command: str, _: dict[str, str]) -> str:
    for part, role in _ROLES.items():
        if part in command:
            return role
    return ""
