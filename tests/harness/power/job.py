"""The server of a small job without network. Two simulated sites return results through its `Reception`."""

from __future__ import annotations

import queue
import threading
import uuid
from functools import partial
from pathlib import Path
from typing import Any, ClassVar
from unittest import mock

import numpy as np

from fedjob.api import FederatedJob
from fedjob.api.config import ServerConfig
from fedjob.base.files import make_folder
from fedjob.errors import TransportError
from fedjob.model import FLModel
from fedjob.model.header import Header
from fedjob.server import EXIT_SOFTWARE, __main__, runner
from fedjob.server.conclusion import conclude
from fedjob.server.job_run import new_run
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.site_events import SiteEvents
from fedjob.server.state import checkpoint
from fedjob.tensors.safetensors import flatten
from fedjob.transport.objects.chunks import CHUNK_BYTES, Chunk, ChunkTable, digest
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire import wire_pb2 as wire

SITES = ("a", "b")
ROUNDS = 5
_STOPS_AT = 3.0  # reached after three of five rounds


def config(folder: Path, initial: Path) -> ServerConfig:
    """Return the configuration of a server with its files in `folder`. Creates a missing initial model."""
    if not initial.exists():
        values = np.arange(
            CHUNK_BYTES // 4 + 1000, dtype=np.float32
        )  # two chunks: large enough for its files to be recycled
        write_values(initial, {"w": values})
    job = FederatedJob.model_validate(
        {
            "apiVersion": "fedjob.dev/v1alpha1",
            "kind": "FederatedJob",
            "metadata": {"name": "power"},
            "spec": {
                "workflow": {"rounds": ROUNDS, "stopWhen": {"metric": "score", "goal": "Maximize", "value": _STOPS_AT}},
                "trainer": {"command": ["true"]},
                "sites": [{"name": name} for name in SITES],
            },
        }
    )
    return ServerConfig(
        job=job,
        uid="u",
        attempt=1,
        trust_domain="fedjob",
        listen="127.0.0.1:0",
        tls=folder,
        run=folder / "run",
        state=folder / "state",
        initial=initial,
    )


def live(configuration: ServerConfig) -> tuple[int, list[str]]:
    """Run the server until it ends or its disk fails. Return its exit code and the final states sent to sites."""
    try:
        for folder in (configuration.run, configuration.state):
            make_folder(folder)
        coordinator = __main__._coordinator(configuration)
    except OSError:
        return EXIT_SOFTWARE, []
    run = new_run(configuration, coordinator)
    sites = _Sites(coordinator)
    with mock.patch.object(runner, "drive", partial(runner.drive, sync=_Background)):
        try:
            return conclude(run), sites.told
        finally:
            sites.stop()
            while _Background.made:  # its thread would end with the process
                _Background.made.pop().close(30)


class _Background(checkpoint.BackgroundSync):
    """Records its instances, so that `live` can close them."""

    made: ClassVar[list[checkpoint.BackgroundSync]] = []

    def __init__(self, *given: Any) -> None:
        super().__init__(*given)
        self.made.append(self)


class _Sites:
    """All sites of a session on one thread. Each trains and returns a result for every task."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._tasks: queue.Queue[tuple[str, wire.Task] | None] = queue.Queue()
        self.told: list[str] = []
        self._broken: Exception | None = None
        self._thread = threading.Thread(target=self._work, daemon=True)
        for site in SITES:
            SiteEvents(coordinator).connect(site, 1, lambda event, site=site: self._hear(site, event))  # type: ignore[misc]
        self._thread.start()

    def stop(self) -> None:
        self._tasks.put(None)
        self._thread.join(30)
        if self._broken is not None:
            raise self._broken

    def _hear(self, site: str, event: wire.Downward) -> None:
        if event.HasField("task"):
            self._tasks.put((site, event.task))
        elif event.HasField("end"):
            self.told.append(event.end.state)

    def _work(self) -> None:
        while (what := self._tasks.get()) is not None:
            try:
                _answer(self._coordinator, *what)
            except TransportError:
                self._tasks.put(what)  # the server is not ready: retry
            except OSError:  # the disk has failed: end the server
                self._coordinator.interrupt()
                return
            except Exception as e:  # noqa: BLE001  # raised by stop(), in the test's thread
                self._broken = e
                self._coordinator.interrupt()
                return


def _answer(coordinator: Coordinator, site: str, task: wire.Task) -> None:
    events = SiteEvents(coordinator)
    received = events.object(site, task.parts[0].digest)
    if received is None:
        return  # the job has ended for this site
    spec = received.layout.specs[0]
    values = received.read(spec, 0, spec.shape[0]).astype(np.float32)
    step = np.float32(task.key.round + 1 + SITES.index(site))
    model = FLModel(params={"w": values * np.float32(0.5) + step}, metrics={"score": task.key.round + 1.0})
    outflow = flatten(model.params)
    data = bytes(outflow.read(0, outflow.layout.size))
    pieces = [(at, data[at : at + CHUNK_BYTES]) for at in range(0, len(data), CHUNK_BYTES)]
    header = Header(metrics=dict(model.metrics or {}), base=task.parts[0].digest)
    announce = wire.Announce(
        key=task.key,
        attempt=1,
        upload=uuid.uuid4().hex,
        parts=[wire.Part(name="params", size=len(data))],
        header=header.to_json(),
    )
    upload: Any = events.begin(site, announce)
    if isinstance(upload, wire.Verdict):
        return
    events.admit(upload)
    upload.partial.resume()
    for at, piece in pieces:
        upload.partial.write(Chunk(0, at, digest(piece), piece))
    table = ChunkTable(len(data), b"".join(digest(piece) for _, piece in pieces))
    events.accept(upload, [table.object_digest()])
