"""Swarm jobs of three sites on a cluster, and the local run of FedAvg that they must equal."""

from __future__ import annotations

import contextlib
import os
import random
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from fedjob.telemetry.records import HISTORY_FILE, read_history
from fedjob.workflows.sampling import rank
from fedjob_operator import names

from ..kube import until
from . import job_fixture
from .cluster import Cluster
from .job_fixture import HOSPITALS, TEAM, Submitted
from .paused_job import GO, HOLD

ROUNDS = 3
MODEL_BYTES = 2_400_000  # three chunks
_MARK = 16  # numbers at either end of an update that depend on round and site alone

# With --stall, a process that has trained hangs when it leads. Its successor gets through unless it trains again.
_SCRIPT = f"""
import sys
import numpy as np
import fedjob
from fedjob.workflows.decentralized import leader
{HOLD}
def stall(*arguments, mean=leader.weighted_mean):
    print("leading round", model.current_round)
    hold()
    return mean(*arguments)

fedjob.init({{"w": np.zeros({MODEL_BYTES // 4}, np.float32)}})
place = fedjob.get_config()["sites"].index(fedjob.get_site_name())
while (model := fedjob.receive()) is not None:
    if fedjob.is_evaluate():
        if place == 0:
            hold()
        fedjob.send(fedjob.FLModel(metrics={{"score": float(model.params["w"].std())}}))
        continue
    if "--stall" in sys.argv:
        leader.weighted_mean = stall
    if "--hold-first" in sys.argv and place == 0:
        hold()
    w, chance = model.params["w"], np.random.default_rng([model.current_round, place])
    w = np.float32(0.9) * w + (noise := chance.uniform(-2, 2, w.size).astype(np.float32))
    w[:{_MARK}] = w[-{_MARK}:] = noise[:{_MARK}]
    fedjob.send(fedjob.FLModel(params={{"w": w}}, meta={{"num_examples": 10 + place}}))
"""


@dataclass(frozen=True)
class Reference:
    """Digests of a local run. model: as `Submitted.model`. last_round: as in the history."""

    model: str
    last_round: str


def reference(folder: Path) -> Reference:
    """Run the script with FedAvg by `fedjob run`."""
    (folder / "job.yaml").write_text(yaml.safe_dump(job("fedavg", HOSPITALS, type="FedAvg")))
    model = job_fixture.local_model(folder / "job.yaml", folder)
    [history] = folder.glob(f"runs/*/{HISTORY_FILE}")
    return Reference(model, read_history(history)[-1].model_digest)


def job(name: str, sites: Sequence[str], *args: str, **workflow: Any) -> dict[str, Any]:
    """Return a job whose every round needs every site. Its model does not depend on their names."""
    options = {"evaluate": False, **workflow.get("options", {})}  # the script holds an evaluation
    spec = {
        "workflow": {"rounds": ROUNDS, **workflow, "options": options},
        "trainer": {"files": {"train.py": _SCRIPT}},
        "sites": [{"name": site, "args": list(args)} for site in sites],
    }
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}


def election(sites: Sequence[str], chance: random.Random) -> tuple[int, list[str]]:
    """Return a workflow's seed with which each site leads one round, and the leaders."""
    while True:
        seed = chance.randrange(1000)
        leaders = [rank(sites, seed, number)[0] for number in range(ROUNDS)]
        if set(leaders) == set(sites):
            return seed, leaders


@dataclass
class Search:
    """What a search of the server's volume has seen. updates: by round and place of the site. sealed: files."""

    volume: Path
    updates: set[tuple[int, int]] = field(default_factory=set)
    sealed: set[Path] = field(default_factory=set)
    _read: dict[tuple[Path, int, int], bytes] = field(default_factory=dict)

    def has_seen(self, numbers: np.ndarray) -> bool:
        """Return whether a file has had the start, the middle or the end of these numbers."""
        marks = [numbers[at:][:_MARK].tobytes() for at in (0, len(numbers) // 2, -_MARK)]
        return any(mark in content for content in self._read.values() for mark in marks)

    def look(self) -> None:
        """Read every file that is new or has changed."""
        for folder, _, files in os.walk(self.volume):
            for path in (Path(folder, name) for name in files):
                with contextlib.suppress(FileNotFoundError):
                    self._search(path)

    def _search(self, path: Path) -> None:
        facts = path.stat()
        if (version := (path, facts.st_size, facts.st_mtime_ns)) in self._read:
            return
        content = path.read_bytes()
        self.updates.update(update for update, mark in _MARKS.items() if mark in content)
        if len(content) > MODEL_BYTES and b'"sealed"' in content:
            self.sealed.add(path)
        self._read[version] = content


_MARKS = {
    (number, place): np.random.default_rng([number, place]).uniform(-2, 2, _MARK).astype(np.float32).tobytes()
    for number in range(ROUNDS)
    for place in range(len(HOSPITALS))
}


@contextlib.contextmanager
def searched(job: Submitted) -> Iterator[Search]:
    """Search the server's volume for updates throughout the block, and once at its end."""
    claim_name = names.base(job.name, job.raw["metadata"]["uid"])
    search, over = Search(until("the volume", lambda: job.cluster.volume(TEAM, claim_name))), threading.Event()

    def keep_looking() -> None:
        while not over.wait(0.1):
            search.look()

    with ThreadPoolExecutor(1) as pool:
        looking = pool.submit(keep_looking)
        try:
            yield search
        finally:
            over.set()
        looking.result()
    search.look()


def resume(scripts: Submitted, site: str) -> None:
    """Let a site's script go on, now and whenever it would stall."""
    [pod] = scripts.pods(names.CLIENT, site)
    _inside(scripts.cluster, pod, "touch", GO)


def claim(cluster: Cluster) -> str:
    """Create a claim for the state of the hospitals, unless it exists; return its name."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    return str(cluster.admin.apply(names.VOLUME_CLAIM, TEAM, "held-models", "test", spec=spec)["metadata"]["name"])


@contextlib.contextmanager
def submitted(
    cluster: Cluster, document: dict[str, Any], state_claim: str | None = None, pins: Sequence[Any] = ()
) -> Iterator[Submitted]:
    """Run a job inside the block, while the hospitals allow direct connections among themselves and have these pins."""
    _set_policy(cluster, peers={"namespaces": [TEAM], "keys": list(pins)}, pods={"stateClaim": state_claim})
    made = job_fixture.submit(cluster, document)
    try:
        yield made
    finally:
        made.delete()
        _set_policy(cluster, peers=None, pods={"stateClaim": None})


def _set_policy(cluster: Cluster, **spec: Any) -> None:
    """Change the hospitals' policy. Returns when the operator has seen that."""
    place = names.SITE_POLICY, TEAM, "default"
    generation = cluster.admin.patch(*place, {"spec": spec})["metadata"]["generation"]
    until("the new policy", lambda: cluster.admin.get(*place).get("status", {}).get("observedGeneration") == generation)


def samples(cluster: Cluster, pod: Any, metric: str) -> list[float]:
    """Return the values of all series of a pod's metric."""
    code = (
        f"import urllib.request as r; print(r.urlopen('http://127.0.0.1:{names.METRICS_PORT}/metrics').read().decode())"
    )
    lines = _inside(cluster, pod, "python", "-c", code).splitlines()
    return [float(line.split()[-1]) for line in lines if line.startswith(metric)]


def connects(cluster: Cluster, busybox: Any, client: Any) -> bool:
    """Return whether one pod reaches the other's port for peers."""
    probe = f"nc -w 2 {client['status']['podIP']} {names.PEER_PORT} -e true; echo $?"
    return _inside(cluster, busybox, "sh", "-c", probe).strip() == "0"


def _inside(cluster: Cluster, pod: Any, *command: str) -> str:
    place = pod["metadata"]
    return cluster.plane.kubectl("exec", "--namespace", place["namespace"], place["name"], "--", *command)
