"""A job under faults: its folder, its processes, and a proxy between each site and the server."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import uuid
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from fedjob import api
from fedjob.telemetry.records import RoundRecord, read_history
from harness.chaos import processes
from harness.chaos.plan import RUNNER, SERVER, SITES, Shape
from harness.chaos.proxy import Line
from harness.patience import SCALE

NAME = "job"
_SCRIPT = Path(__file__).with_name("train.py")
_NEVER = 1000  # restart budget, larger than any plan needs


@dataclass
class Federation:
    """A job. environment: additional variables of all processes. of_site: additional variables of a site."""

    folder: Path
    shape: Shape
    environment: Mapping[str, str] = field(default_factory=dict)
    of_site: Callable[[str], Mapping[str, str]] = lambda _: {}
    mark: str = field(default_factory=lambda: uuid.uuid4().hex)
    lines: dict[str, Line] = field(default_factory=dict)
    runner: subprocess.Popen[bytes] | None = None

    @property
    def run(self) -> Path:
        """The run folder."""
        return self.folder / "runs" / f"{NAME}-01"

    @property
    def state(self) -> Path:
        """The server's state folder."""
        return self.run / "state"

    @property
    def scratch(self) -> Path:
        """The folder for keys and temporary files."""
        return self.folder / "tmp"

    def write(self, **spec: Any) -> None:
        """Write the job's files. spec: additional fields of its spec."""
        self.scratch.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(_SCRIPT, self.folder / "train.py")
        sites = [
            {"name": n, "env": _variables({"THROUGH": f"127.0.0.1:{line.port}", **self.of_site(n)})}
            for n, line in self.lines.items()
        ]
        spec = {
            "workflow": {"rounds": self.shape.rounds, "options": {"evaluate": False, "overlap": self.shape.overlap}},
            "model": {"exchange": {"params": self.shape.params, "losslessDeltas": "Always"}},
            "failurePolicy": {"serverRestarts": _NEVER, "siteRestarts": _NEVER},
            "trainer": {
                "command": ["python", "train.py"],
                "env": _variables({"ELEMENTS": str(self.shape.elements), "TRAININGS": str(self.folder / "trainings")}),
            },
            "sites": sites,
            **spec,
        }
        document = {"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": NAME}, "spec": spec}
        (self.folder / "job.yaml").write_text(json.dumps(document))  # JSON is YAML

    def start(self, *options: str) -> None:
        """Start `fedjob run job.yaml`, with `--resume` after a kill."""
        environment = {
            **os.environ,
            **self.environment,
            processes.MARK: self.mark,
            "TMPDIR": str(self.scratch),
            "COLUMNS": "120",
        }
        command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml", *options]
        with (self.folder / "output").open("ab") as out:
            self.runner = subprocess.Popen(
                command, cwd=self.folder, env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=out
            )

    def pids(self, *names: str) -> dict[str, int]:
        """Return the process IDs of the named processes that are running, or of all without names."""
        return {n: pid for pid, n in processes.find(self.mark).items() if not names or n in names}

    async def all_of(self, *names: str) -> dict[str, int]:
        """Wait until the named processes run, and return their process IDs. Fewer if the job ends meanwhile."""

        def all_live() -> bool:
            return len(self.pids(*names)) == len(names) or self.exit_code is not None

        await processes.until(all_live, 60.0, f"{', '.join(names)} run", pause=0.05)
        return self.pids(*names)

    async def kill_runner(self) -> None:
        """Kill `fedjob run` and wait until all processes of the job have exited."""
        assert self.runner is not None
        self.runner.kill()
        await asyncio.to_thread(self.runner.wait, 30.0 * SCALE)
        await processes.until(lambda: not self.pids(), 30.0, "the runner's processes have exited")

    @property
    def exit_code(self) -> int | None:
        """The runner's exit code, or None while it runs."""
        assert self.runner is not None
        return self.runner.poll()

    @property
    def trainings(self) -> int:
        """Number of trainings that have started."""
        path = self.folder / "trainings"
        return path.read_bytes().count(b"\n") if path.exists() else 0

    @property
    def history(self) -> list[RoundRecord]:
        """The records of the completed rounds."""
        return read_history(self.run / "history.jsonl")

    @property
    def output(self) -> str:
        """The output of all runners so far."""
        path = self.folder / "output"
        return path.read_text(errors="replace") if path.exists() else ""

    def log(self, name: str) -> str:
        """Return the log of a process."""
        path = self.run / "logs" / f"{name}.log"
        return path.read_text(errors="replace") if path.exists() else ""

    def story(self, size: int = 4000) -> str:
        """Return the ends of all logs, for error messages."""
        parts = {RUNNER: self.output} | {name: self.log(name) for name in (SERVER, *SITES)}
        return "".join(f"\n--- {name}\n{text[-size:]}" for name, text in parts.items())

    def server_address(self) -> tuple[str, int]:
        """Return the address of the current server. Raises OSError if there is none yet."""
        try:
            keys = Path(json.loads((self.state / "run.json").read_text())["keys"])
            host, port = json.loads((keys / "a.json").read_text())["server"].split(":")
        except ValueError as e:
            raise OSError(f"the server has not started: {e}") from e
        return host, int(port)

    @property
    def keys(self) -> Path:
        """The folder with the current certificates."""
        return Path(json.loads((self.state / "run.json").read_text())["keys"])


def _variables(values: Mapping[str, str]) -> list[dict[str, str]]:
    return [{"name": name, "value": value} for name, value in values.items()]


@contextlib.asynccontextmanager
async def federation(
    folder: Path,
    shape: Shape,
    environment: Mapping[str, str] | None = None,
    of_site: Callable[[str], Mapping[str, str]] = lambda _: {},
    **spec: Any,
) -> AsyncIterator[Federation]:
    """Create a job, ready to start, and kill its processes on exit. spec: see `Federation.write`."""
    this = Federation(folder, shape, environment or {}, of_site)
    async with contextlib.AsyncExitStack() as stack:
        for name in SITES:
            this.lines[name] = await stack.enter_async_context(Line(this.server_address).listening())
        this.write(**spec)
        try:
            yield this
        finally:
            processes.send(this.pids().values(), signal.SIGKILL)
            if this.runner is not None:
                this.runner.kill()
                this.runner.wait()
