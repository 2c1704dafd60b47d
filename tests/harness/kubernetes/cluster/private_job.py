"""A job with masks and noise on a cluster, and the plain mean of the updates that its sites store."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from safetensors.numpy import load_file

from fedjob.privacy.differential_privacy.spending import decoded
from fedjob.telemetry.records import STATUS_FILE
from fedjob.trust.audit import ENTRIES_KEY
from fedjob_operator import names
from harness.kubernetes.kube import until

from . import swarm
from .cluster import Cluster
from .job_fixture import HOSPITALS, TEAM, Submitted, submit
from .paused_job import GO, HOLD

ROUNDS = 2
DATA = {"name": "study", "claim": "study", "budget": "study"}
_SIZE = 600_000  # three chunks
_FIRST = f"import numpy as np\nmodel = {{'w': np.zeros({_SIZE}, np.float32)}}"
# The first hospital holds each round until it is released.
_SCRIPT = f"""
import fedjob
{HOLD}
fedjob.init()
while (model := fedjob.receive()) is not None:
    print("training round", model.current_round)
    if fedjob.get_site_name() == "{HOSPITALS[0]}":
        hold()
        Path("{GO}").unlink()
    fedjob.send(fedjob.FLModel(params={{"w": model.params["w"] + 1}}))
"""


def job(name: str, examples: Mapping[str, int], epsilon: float) -> dict[str, Any]:
    """Return a job whose every round needs every site. examples: by site."""
    spec = {
        "workflow": {"rounds": ROUNDS},
        "trainer": {"command": ["python", "train.py"], "files": {"train.py": _SCRIPT, "first.py": _FIRST}},
        "model": {"initial": {"object": "first:model"}},
        "sites": [{"name": site, "examples": count} for site, count in examples.items()],
        "privacy": {"secureAggregation": "Masks", "differential": {"unit": "Site", "epsilon": epsilon}},
    }
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}


_FAILING = f"""
import os, time
import fedjob
fedjob.init()
while (model := fedjob.receive()) is not None:
    if (fedjob.get_site_name(), model.current_round) == ("{HOSPITALS[0]}", 2) and BROKEN:
        while not os.path.exists("{GO}"):
            time.sleep(0.05)
        raise SystemExit(3)
    fedjob.send(fedjob.FLModel(params={{"w": model.params["w"] + 1}}))
"""


def failing(name: str, examples: Mapping[str, int], *, broken: bool) -> dict[str, Any]:
    """Return a job of four rounds and ε 3. broken: the first hospital fails in the third, once it is released."""
    made = job(name, examples, 3)
    made["spec"]["workflow"]["rounds"] = 4
    made["spec"]["trainer"]["files"]["train.py"] = f"BROKEN = {broken}\n{_FAILING}"
    made["spec"]["sites"] = [each | {"data": DATA["name"]} for each in made["spec"]["sites"]]
    made["spec"] |= {"failurePolicy": {"siteRestarts": 0, "onQuorumLost": "Fail"}, "cleanPodPolicy": "All"}
    return made


@contextlib.contextmanager
def budgeted(cluster: Cluster, document: dict[str, Any]) -> Iterator[Submitted]:
    """Run a job inside the block, while the hospitals have DATA with a budget, and so approve by hand."""
    place, size = (names.SITE_POLICY, TEAM, "default"), {"requests": {"storage": "1Gi"}}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": size}
    cluster.admin.apply(names.VOLUME_CLAIM, TEAM, DATA["claim"], "test", spec=claim)
    before = cluster.admin.get(*place)["spec"]
    spec = {
        "pods": {"stateClaim": swarm.claim(cluster)},
        "budgets": [{"name": DATA["budget"], "epsilon": 20}],
        "data": [DATA],
        "rules": [each | {"approval": "Manual"} for each in before["rules"]],
    }
    cluster.admin.patch(*place, {"spec": spec})
    until("the budget", lambda: cluster.admin.get(*place).get("status", {}).get("budgets"))
    made = submit(cluster, document)
    try:
        yield made
    finally:
        made.delete()
        cluster.admin.patch(
            *place, {"spec": {name: before.get(name) for name in spec} | {"pods": {"stateClaim": None}}}
        )


def approve(cluster: Cluster, namespace: str) -> None:
    """Approve the SiteJobs that wait for it."""
    for each in cluster.admin.list(names.SITE_JOB, namespace):
        if digest := re.search(r"decision: Approved, digest: (\w{64})", str(each.get("status"))):
            approval = {"decision": "Approved", "digest": digest[1]}
            cluster.admin.patch(names.SITE_JOB, namespace, each["metadata"]["name"], {"spec": {"approval": approval}})


def charges(cluster: Cluster, namespace: str, job_name: str) -> list[tuple[int, float]]:
    """Return the steps of each charge of a job, and the cost of the job with it."""
    lines = cluster.admin.get(names.CONFIG_MAP, namespace, names.LEDGER)["data"][ENTRIES_KEY].splitlines()
    return [(each["steps"], round(each["cost"], 2)) for each in map(json.loads, lines) if each.get("job") == job_name]


def records(claim: Path | None) -> list[tuple[int, int]]:
    """Return, for each job with a budget, the steps that a site has counted and the round that it has opened last."""
    assert claim is not None
    found = []
    for path in (claim / names.PRIVACY_FOLDER).glob("*/noised/spending"):
        opened = json.loads((path.parents[1] / "masking/opened.json").read_bytes())
        found += [(steps, opened["round"]) for steps in decoded(path.read_bytes()).charged.values()]
    return sorted(found)


def others_have_answered(of: Submitted, number: int) -> bool:
    """Return whether all sites but the first hospital have answered in this round."""
    path = of.run / STATUS_FILE
    status = json.loads(path.read_text()) if path.exists() else {}
    others = {site["state"] for site in status.get("sites", ()) if site["name"] != HOSPITALS[0]}
    return others == {"Answered"} and status["progress"].get("currentRound") == number


def is_held(of: Submitted, number: int) -> bool:
    """Return whether this round waits for the script of the first hospital alone."""
    return others_have_answered(of, number) and of.printed(HOSPITALS[0], f"training round {number}")


@dataclass
class StoredUpdates:
    """The updates in the sites' state claims, by round and site. A site keeps only that of its last round."""

    claims: list[Path]
    found: dict[tuple[int, str], np.ndarray] = field(default_factory=dict)

    def collect(self, of: Submitted) -> None:
        """Read those that are there. Call it while no site writes one."""
        sites = [site["name"] for site in of.raw["spec"]["sites"]]
        for claim in self.claims:
            for path in claim.glob(f"*{of.name}*/*/masking/update-*.safetensors"):
                [site] = [site for site in sites if site in path.relative_to(claim).parts[0]]
                self.found[int(path.name.split("-")[1]), site] = load_file(path)["w"]

    def model(self, examples: Mapping[str, int]) -> np.ndarray:
        """Return the model that their plain means lead to, in float64."""
        total = sum(examples.values())
        updates = ((self.found[number, site], examples[site]) for number in range(ROUNDS) for site in examples)
        return np.sum([update.astype(np.float64) * count / total for update, count in updates], axis=0)
