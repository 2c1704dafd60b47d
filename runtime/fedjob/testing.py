"""Simulation of workflows for tests, without network, processes or waiting.

It has in-memory sites, one thread, a virtual clock and seeded faults::

    from fedjob import testing
    from fedjob.api import FedAvg

    result = testing.run(FedAvg(rounds=3), {"w": numpy.zeros(2)}, {"a": train_a, "b": train_b})
    assert result.params["w"] ...

`train_a` takes the FLModel that a script would receive and returns the one that it would send. The server's
side is that of a real job: the same rounds, journal and checkpoints. A workflow whose server is killed and
restarted (`Faults.kill_before`) must end with the same bytes, and no site may train twice: test this for each
`k in range(result.calls)`.
"""

from __future__ import annotations

import contextlib
import math
import random
import shutil
import tempfile
import threading
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from greenlet import getcurrent, greenlet

from .api import Custom, Exchange, FailurePolicy, Workflow
from .api.limits import INLINE_BYTES
from .client import kept_state, local_rule, messages
from .client.connection import Take, with_data
from .client.holder import Holder
from .client.inbox import Inbox
from .client.peer_link import Address, Deliver, Find
from .client.site_peers import SitePeers
from .client.split_holder import holder_for
from .client.validation import validate_task
from .config import SiteConfig, exchanged
from .errors import ReceiveTimeout, RoundRestarted, TransportError
from .model import FLModel
from .model.held import Held
from .model.receipt import Receipt
from .model.task_kinds import CONTROL, FOR_SCRIPTS, TRAIN
from .objects.chunks import CHUNK_BYTES, Chunk, digest
from .objects.tensor_file import TensorFile, existing_file, open_tensor_file, write, write_values
from .rounds.clock import Clock
from .rounds.coordinator import Coordinator
from .rounds.events import Effect
from .rounds.limits import Limits
from .rounds.record import round_record
from .rounds.site_events import SiteEvents
from .rounds.task import TaskKey
from .rounds.task_files import task_key
from .state import checkpoint
from .telemetry.records import Missing, RoundRecord
from .tensors import precision
from .tensors.safetensors import Decoder, Encoder
from .tensors.tree import Tree
from .wire import wire_pb2 as wire
from .wire.channel import Gone
from .workflows.lookup import algorithm

Client = Callable[[FLModel], FLModel]
T = TypeVar("T")


__all__ = ["Crash", "Decline", "Faults", "Killed", "Result", "run"]


class Killed(BaseException):
    """The server process ends here, as by SIGKILL. A BaseException, so that no handler of the workflow catches it."""


class Decline(Exception):  # noqa: N818
    """Raised by a client to decline a task."""


@dataclass(frozen=True)
class Crash:
    """The end of a site's process. away_seconds: until the next one starts. keeps_files: unlike a new pod."""

    site: str
    away_seconds: float = 1.0
    keeps_files: bool = True


@dataclass(frozen=True)
class Faults:
    """Reproducible faults.

    seed: of the order in which results arrive. kill_before: the server is killed before the steps with these
    numbers; writing a journal entry is a step, and so is each message to a site. silent: site -> rounds in
    which it returns nothing. slow: site -> seconds that each of its tasks takes, while the others continue.
    crashes: by the step of the server after which they happen. unreachable: sites to which no other can connect.
    """

    seed: int = 0
    kill_before: frozenset[int] = frozenset()
    silent: Mapping[str, frozenset[int]] = field(default_factory=dict)
    slow: Mapping[str, float] = field(default_factory=dict)
    crashes: Mapping[int, Crash] = field(default_factory=dict)
    unreachable: frozenset[str] = frozenset()


@dataclass(frozen=True)
class Result:
    """The outcome of a run.

    params: the final model as clients receive it. file: its bytes. calls: number of steps, see `Faults`.
    missing: task -> site -> why its result is missing. history: as in history.jsonl, without times, traffic and digests.
    """

    rounds: int
    params: Any
    file: bytes
    calls: int
    trained: Counter[tuple[str, int]]
    missing: Mapping[TaskKey, Mapping[str, Missing]]
    history: Sequence[RoundRecord] = ()


@dataclass(eq=False)
class _Thread:
    """What runs at a site, while it waits. until: when it runs in any case."""

    run: greenlet
    ready: Callable[[], bool]
    until: float = math.inf


class Network(Clock):
    """All sites, and their time. While the server waits, one of the sites runs until it has to wait itself."""

    def __init__(self, faults: Faults) -> None:
        self._faults, self._order = faults, random.Random(faults.seed)
        self._server, self._killed = getcurrent(), False
        self._waiting: list[_Thread] = []
        self.closed = False
        self._now = 0.0
        self.steps = 0
        self.sites: dict[str, Site] = {}
        self._crashes = sorted(faults.crashes)

    def now(self) -> float:
        """See `Clock.now`."""
        return self._now

    def step(self) -> None:
        """Count a step of the server. Raises Killed if it is to be killed before it."""
        number, self.steps = self.steps, self.steps + 1
        if number in self._faults.kill_before:
            raise Killed

    def start(self, work: Callable[[], None], after: float = 0.0) -> greenlet:
        """Start a thread of a site, after some seconds."""
        self._waiting.append(_Thread(run := greenlet(work, self._server), lambda: False, self._now + after))
        return run

    def stop(self, runs: Sequence[greenlet]) -> None:
        """End threads."""
        self._waiting = [thread for thread in self._waiting if thread.run not in runs]
        for run in runs:
            run.throw()

    def find(self, site: str, digest: str) -> TensorFile | None:
        """Return a file that a site serves. Raises TransportError if it cannot be reached."""
        if site in self._faults.unreachable or (find := self.sites[site].find) is None:
            raise TransportError("connection refused")
        return find(digest)

    def wait(self, _: threading.Condition, seconds: float) -> None:
        """See `Clock.wait`. The sites run in a seeded order."""
        if self._crashes and self._crashes[0] < self.steps:
            crash = self._faults.crashes[self._crashes.pop(0)]
            self.sites[crash.site].crash(crash)
            return
        ready = [thread for thread in self._waiting if thread.ready() or thread.until <= self._now]
        if not ready:
            self._now = min([self._now + seconds, *(thread.until for thread in self._waiting)])
            return
        chosen = self._order.choice(ready)
        self._waiting.remove(chosen)
        chosen.run.switch()
        if self._killed:
            self._killed = False
            raise Killed

    def pause(self, ready: Callable[[], bool], until: float = math.inf) -> None:
        """Let others run until `ready` is true. A site calls this."""
        self._waiting.append(_Thread(getcurrent(), ready, until))
        self._server.switch()

    def work(self, site: str) -> None:
        """Let the time pass that a site needs for a task."""
        if site in self._faults.slow:
            self.pause(lambda: False, self._now + self._faults.slow[site])
        else:
            self._now += 1.0

    def server_died(self) -> None:
        """End the server, and pause the site that was talking to it until the next one has started."""
        self._killed = True
        self.pause(lambda: True)

    def close(self) -> None:
        """End all threads of the sites."""
        self.closed = True
        self.stop([thread.run for thread in self._waiting])


class Site:
    """A site in memory, which outlives its servers. Implements `site_peers.Line` and `peer_link.Link` of the client."""

    redial_seconds = 0.0

    def __init__(self, config: SiteConfig, network: Network, silent: frozenset[int]) -> None:
        self._config, self._network, self._silent = config, network, silent
        self._inbox, self._stream, self._news = Inbox(), 0, 0
        self._events: SiteEvents | None = None
        self._push = partial(self._told, 0)
        self._threads: list[greenlet] = []  # none while it has no process
        self._holder: Holder | None = None
        self.find: Find | None = None
        network.sites[config.site] = self

    def start(self, module: Any, script: Callable[[], None]) -> None:
        """Start a process with the script, and with what the workflow does at a site."""
        self._restart = partial(self.start, module, script)
        if hasattr(module, "holder"):
            self._holder = holder_for(self, self._config, self)
            self._holder.serve(module.holder)
        if part := getattr(module, "client", None):
            part(SitePeers(self, self._config))
        self._threads.append(self._network.start(script))
        if self._events is not None:
            self._with_server(self.connect)

    def crash(self, crash: Crash) -> None:
        """End the process, if there is one."""
        threads, self._threads = self._threads, []
        if threads and self._events is not None:
            self._network.stop(threads)
            self._inbox, self.find = Inbox(), None
            if not crash.keeps_files:
                shutil.rmtree(self._config.work, ignore_errors=True)
            self._network.start(self._restart, crash.away_seconds)
            self._events.disconnect(self._config.site, self._push)

    def connect(self, events: SiteEvents) -> None:
        """Join a server."""
        self._events, self._stream = events, self._stream + 1
        self._push = partial(self._told, self._stream)
        if self._threads:
            events.connect(self._config.site, 1, self._push)

    def listen(self, find: Find, _: Deliver) -> Address:
        """See `Link.listen`."""
        self.find = find
        return {"site": self._config.site}

    def download(self, address: Address, held: Held) -> Iterator[Chunk]:
        """See `Link.download`."""
        if (file := self._network.find(address["site"], held.digest)) is None:
            raise Gone("this site does not hold the file")
        return (Chunk(0, at, b"", file.bytes_at(at, CHUNK_BYTES)) for at in range(0, file.size, CHUNK_BYTES))

    def signed(self, address: Address) -> Address:
        """See `Link.signed`."""
        return address

    def post(self, site: str, _: Address, packets: Sequence[wire.Packet]) -> None:
        """See `Link.post`."""
        self._network.find(site, "")  # raises if it cannot be reached
        for packet in packets:
            packet.site = self._config.site
            self._network.sites[site].deliver(packet)

    def _told(self, stream: int, event: wire.Downward) -> None:
        self._inbox.take(validate_task(event), stream)
        self._news += 1

    def run(self, client: Client, trained: Counter[tuple[str, int]]) -> None:
        """Carry out tasks as a training script does, with a function in place of its code."""
        forms: dict[str, Mapping[str, str]] = {}
        while task := self.wait_for(Inbox.next_for_script):
            trees = None
            if task.key.kind not in FOR_SCRIPTS:
                self.submit(messages.unknown(task), [])
            elif task.key.round not in self._silent:
                if self._holder and (task := self._holder.with_model(task)) is None:
                    continue
                trees = messages.download(self._holder or self, task, forms, self._config)
            if trees is not None:
                trained[self._config.site, task.key.round] += task.key.kind == TRAIN.name
                trees |= local_rule.corrections(task, trees, self._config)
                trees.pop(CONTROL, None)
                model = FLModel(**trees, current_round=task.key.round, total_rounds=self._config.workflow["rounds"])
                model.meta = {**messages.task_meta(task), "task": task.key.kind}
                model.cut = self._holder.cut() if self._holder else model.cut
                self._network.work(self._config.site)
                try:
                    found = messages.announcement(task, client(model), forms, self._config, given=model)
                except (Decline, RoundRestarted) as e:
                    found = messages.declined(task, str(e)), []
                model.close_corrections()
                if not (self._holder or self).submit(*found).accepted:
                    kept_state.drop(self._config.work, task.key)
            self.done(task.key)

    # ------------------------------------------------------------------------------------------------ see `Line`

    def wait_for(self, ready: Callable[[Inbox], T | None], timeout: float | None = None) -> T | None:
        """See `ServerConnection.wait_for`."""
        until = math.inf if timeout is None else self._network.now() + timeout
        while (found := ready(self._inbox)) is None:
            if self._network.now() >= until:
                raise ReceiveTimeout(f"nothing within {timeout} s")
            seen = self._news
            self._network.pause(lambda: self._news != seen, until)  # noqa: B023 - it is over before `seen` changes
        return found

    def serve(self, kind: str, work: Callable[[], None]) -> None:
        """See `ServerConnection.serve`."""
        self._inbox.served.add(kind)
        self._threads.append(self._network.start(work))

    def is_over(self, key: wire.Key) -> bool:
        """See `Inbox.is_over`."""
        return self._inbox.is_over(key)

    def admits(self, site: str) -> bool:
        """See `Inbox.admits`."""
        return self._inbox.admits(site)

    def done(self, key: wire.Key) -> None:
        """See `Inbox.done`."""
        self._inbox.done(key)

    def deliver(self, packet: wire.Packet) -> None:
        """See `ServerConnection.deliver`. It counts as a step, so that sites crash between batches too."""
        self._inbox.deliver(packet, relayed=False)
        self._news += 1
        self._network.steps += 1

    def now(self) -> float:
        """See `ServerConnection.now`."""
        return self._network.now()

    def tell(self, event: wire.Upward) -> None:
        """See `ServerConnection.tell`. Only packets and cancellations matter here."""
        if event.HasField("packet"):
            self._with_server(lambda events: events.forward(self._config.site, event.packet))
        elif self._threads and not self._network.closed:
            self._with_server(lambda events: events.forgo(self._config.site, task_key(event.done)))

    def fetch(self, part: wire.Part, take: Take, _: object = None) -> None:
        """See `ServerConnection.fetch`."""
        stored = self._with_server(lambda events: events.object(self._config.site, part.digest))
        if stored is None:
            raise Gone(part.digest)
        for at in range(0, part.size, CHUNK_BYTES):
            take(at, stored.bytes_at(at, min(CHUNK_BYTES, part.size - at)))

    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `ServerConnection.submit`."""
        announce.attempt, announce.upload = 1, uuid.uuid4().hex
        receipt = self._with_server(lambda events: _uploaded(events, self._config.site, announce, parts))
        self._inbox.answered(announce, self._stream)
        return wire.Verdict(accepted=receipt.accepted, reason=receipt.reason, message=receipt.message)

    def _with_server(self, call: Callable[[SiteEvents], T]) -> T:
        """Return what a server says; if it is killed or has just started, ask again later."""
        while True:
            assert self._events is not None
            try:
                return call(self._events)
            except Killed:
                self._network.server_died()
            except TransportError:
                self._network.pause(lambda: False, self._network.now() + 1.0)


def _uploaded(events: SiteEvents, site: str, announce: wire.Announce, parts: Sequence[Encoder]) -> Receipt:
    """Upload a result without a network, or send a small one within its announcement; return its receipt."""
    if sum(encoder.layout.size for encoder in parts) <= INLINE_BYTES.value:
        return events.deliver(site, with_data(announce, parts))
    upload = events.begin(site, announce)
    if isinstance(upload, Receipt):
        return upload
    upload.partial.resume()
    for number, encoder in enumerate(parts):
        for at in range(0, encoder.layout.size, CHUNK_BYTES):
            data = bytes(encoder.read(at, min(at + CHUNK_BYTES, encoder.layout.size)))
            upload.partial.write(Chunk(number, at, digest(data), data))
    return events.accept(upload, [table.object_digest() for table in upload.partial.tables])


class _Server(Coordinator):
    """The coordinator of a server that may be killed before any of its steps."""

    def __init__(self, network: Network, *args: Any, **kwargs: Any) -> None:
        self._network = network
        super().__init__(*args, clock=network, **kwargs)

    def carry_out(self, effect: Effect) -> None:
        """See `Coordinator.carry_out`."""
        try:
            self._network.step()
        except Killed:
            self.interrupt()  # it does nothing more
            raise
        super().carry_out(effect)

    def close(self) -> None:
        """Close its files, as the end of a process does."""
        for book in self.journals.values():
            book.close()
        for upload in self.uploads.values():
            upload.close()


def run(
    workflow: Workflow,
    model: Any,
    clients: Mapping[str, Client],
    *,
    required: Sequence[str] = (),
    faults: Faults = Faults(),
    exchange: Exchange = Exchange(),
) -> Result:
    """Run a workflow from an initial model (a tree of arrays) to its end, restarting the server after each kill.

    exchange: what travels between the sites and the server, as in a job file.
    The file of a Custom workflow is relative to the working directory, and its exceptions reach the caller.
    Raises JobFailed with the same reasons as a real job.
    """
    module, trained = _algorithm(workflow), Counter[tuple[str, int]]()
    missing: dict[TaskKey, Mapping[str, Missing]] = {}
    history: list[RoundRecord] = []
    with tempfile.TemporaryDirectory() as name, closing(Network(faults)) as network:
        top, folder = Path(name), Path(name) / "checkpoint"
        sites = [
            _joined(network, _config(top, site, clients, workflow, exchange), client, trained, faults, module)
            for site, client in clients.items()
        ]
        master = precision.master_form(write_values(top / "initial", model), exchange.include)
        checkpoint.save(folder, module.start(master), 0.0)
        server = partial(_Server, network, sorted(clients), frozenset(required), _limits(workflow, exchange), top)
        ended = False
        while not ended:
            coordinator = server(kinds=module.TASK_KINDS)
            with contextlib.suppress(Killed), closing(coordinator):
                _serve(coordinator, sites, workflow, folder, missing, history)
                ended = True
        state = _state(folder, module)
        if state.model is None:
            return Result(state.round, None, b"", network.steps, trained, missing, history)
        final = _stored(top / "final", precision.own_form(state.model))
        return Result(state.round, _values(final), final.path.read_bytes(), network.steps, trained, missing, history)


def _serve(
    coordinator: Coordinator,
    sites: Sequence[Site],
    workflow: Workflow,
    folder: Path,
    missing: dict[TaskKey, Mapping[str, Missing]],
    history: list[RoundRecord],
) -> None:
    """Run the remaining rounds, as one server process does. missing, history: get what the rounds report."""
    module = _algorithm(workflow)
    state = _state(folder, module)
    coordinator.go_on_from(state.round)
    coordinator.recall(history)
    for site in sites:
        site.connect(SiteEvents(coordinator))
    for after in module.server(coordinator, state, workflow):
        checkpoint.save(folder, after, 0.0)
        for task in (task for task in coordinator.machine.tasks if not task.sender):
            missing[task] = {m.site: m for m in coordinator.outcome(task)[2]}
        history.append(round_record(coordinator, {}, (0, 0), ""))
        coordinator.finish_round()


def _joined(
    network: Network,
    config: SiteConfig,
    client: Client,
    trained: Counter[tuple[str, int]],
    faults: Faults,
    module: Any,
) -> Site:
    """Return a site with its script, and with what the workflow does there."""
    site = Site(config, network, faults.silent.get(config.site, frozenset()))
    site.start(module, partial(site.run, client, trained))
    return site


def _algorithm(workflow: Workflow) -> Any:
    code = Path(workflow.file).read_text(encoding="utf-8") if isinstance(workflow, Custom) else ""
    return algorithm(workflow.model_dump(), code)


def _limits(workflow: Workflow, exchange: Exchange) -> Limits:
    """Return the limits of a job that waits for nothing but its rounds."""
    return Limits(
        round_seconds=workflow.round_timeout_seconds,
        wait_seconds=0.0,
        site_lost_seconds=FailurePolicy().site_lost_seconds,
        start_seconds=float("inf"),
        active_seconds=float("inf"),
        params_type=exchanged(exchange)["params_type"],
        int8_diff=exchanged(exchange)["int8_diff"],
        wire_dtype=exchange.dtype,
        max_bytes=exchange.max_size,
        max_examples=workflow.max_examples,
    )


def _config(top: Path, site: str, sites: Iterable[str], workflow: Workflow, exchange: Exchange) -> SiteConfig:
    return SiteConfig(
        job="test", uid="test", attempt=1, trust_domain="test", site=site, sites=tuple(sites),
        workflow=workflow.model_dump(by_alias=True), server="", server_name="", tls=top, work=top / f"site-{site}",
        server_lost_seconds=0.0, **exchanged(exchange),
    )  # fmt: skip


def _state(folder: Path, module: Any) -> Any:
    saved = checkpoint.load(folder, module.State)
    assert saved is not None
    return saved[0]


def _stored(path: Path, tree: Tree) -> TensorFile:
    return existing_file(tree) or write(path, tree)


def _values(stored: TensorFile) -> Any:
    """Return the tree in a file as a client receives it."""
    decoder = Decoder()
    decoder.write(open_tensor_file(stored.path, stored.digest).path.read_bytes())
    return decoder.tree()
