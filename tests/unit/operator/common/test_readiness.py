"""Tools that wait for a job (kubectl, kstatus, Argo CD) behave in every phase as docs/guides/data-scientist/gitops.md says."""

from __future__ import annotations

import copy
import json
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob.api.v1alpha1.reasons import JOB_CONDITIONS, SITE_JOB_CONDITIONS
from fedjob_operator import names

ROOT = Path(__file__).parents[4]
PAGE = ROOT / "docs" / "guides/data-scientist/gitops.md"
CHECK = ROOT / "charts" / "fedjob" / "files" / "argocd-cm.yaml"
COMPLETE = json.dumps({"reason": "RoundsCompleted", "message": ""})
ALONE = {"workflow": {"type": "FedAvg", "rounds": 3, "quorum": 1}}


def new(world: Any) -> Any:
    key = world.submit()
    world.put(
        names.FEDERATED_JOB, key.namespace, key.name, status={"observedGeneration": -1}
    )  # default in the CustomResourceDefinition
    return key


def wrong(world: Any) -> Any:
    key = world.submit(trainer={"command": ["python", "train.py"]})
    world.settle()
    return key


def without_a_site(world: Any) -> Any:
    key = world.submit(sites=[{"name": "a"}, {"name": "c"}])
    world.settle()
    return key


def queued(world: Any) -> Any:
    world.settings = replace(world.settings, jobs_at_once=1)
    world.up(world.submit("first"))
    world.now += timedelta(seconds=1)
    key = world.submit()
    world.settle()
    return key


def starting(world: Any) -> Any:
    key = world.submit()
    world.settle()
    return key


def training(world: Any, **changes: Any) -> Any:
    key = world.submit(**changes)
    world.up(key)
    return key


def with_a_site_lost(world: Any) -> Any:
    rule = {"name": "final", "onExitCodes": {"values": [1]}, "action": "FailSite"}
    key = training(world, **ALONE, failurePolicy={"rules": [rule]})
    world.end_pod(world.script("a"), 1)
    world.settle()
    return key


def with_a_full_disk(world: Any) -> Any:
    key = training(world)
    world.report(key, conditions=[{"type": "DiskFull", "message": "no room for 3 GiB"}])
    world.settle()
    return key


def pausing(world: Any) -> Any:
    key = training(world)
    world.edit(key, suspend=True)
    world.settle()
    return key


def paused(world: Any) -> Any:
    key = pausing(world)
    world.now += timedelta(days=1)
    world.settle()
    return key


def restarting(world: Any) -> Any:
    key = training(world)
    world.end_pod(world.pods(names.SERVER)[0], 137)
    world.settle()
    return key


def edited(world: Any) -> Any:
    key = training(world)
    world.edit(key, ttlSecondsAfterFinished=60)
    return key


def complete(world: Any) -> Any:
    key = training(world)
    world.end_pod(world.pods(names.SERVER)[0], 0, COMPLETE)
    world.settle()
    return key


def failed(world: Any) -> Any:
    key = training(world, failurePolicy={"serverRestarts": 0})
    world.end_pod(world.pods(names.SERVER)[0], 137)
    world.settle()
    return key


def leaving(world: Any) -> Any:
    key = training(world)
    raw = world.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)]
    raw["metadata"]["deletionTimestamp"] = "2030-01-01T00:00:00Z"
    return key


PHASES: dict[str, Callable[[Any], Any]] = {
    "is new and not yet reconciled": new,
    "has an invalid spec": wrong,
    "names a site that does not exist yet": without_a_site,
    "is queued": queued,
    "is starting": starting,
    "is training": training,
    "is training without one of its sites": with_a_site_lost,
    "is blocked by a full disk": with_a_full_disk,
    "is finishing its round before a suspension": pausing,
    "is suspended": paused,
    "is restarting its server": restarting,
    "was edited and not yet reconciled": edited,
    "is complete": complete,
    "has failed": failed,
    "is being deleted": leaving,
}
PROCESSES = frozenset({"Accepted", "CertificatesReady", "Admitted", "ServerReady", "QuorumReached", "Progressing"})


def table() -> dict[str, tuple[str, str, str]]:
    """Return the rows of the page: the job's phase, and the results of kubectl wait, kstatus and Argo CD."""
    lines = [line for line in PAGE.read_text().splitlines() if line.startswith("| ")][1:]
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]
    return {row[0]: (row[1], row[2], row[3]) for row in rows}


def job(world: Any, key: Any) -> dict[str, Any]:
    return copy.deepcopy(world.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)])


def true_conditions(raw: dict[str, Any]) -> set[str]:
    """Return the conditions that end `kubectl wait`: true, up to date, and not just a passing phase."""
    if "deletionTimestamp" in raw["metadata"]:
        return set()
    found = raw["status"].get("conditions") or ()
    now = [c for c in found if c["observedGeneration"] == raw["metadata"]["generation"] and c["status"] == "True"]
    return {c["type"] for c in now} - PROCESSES


def test_the_page_lists_every_phase() -> None:
    assert list(table()) == list(PHASES)


@pytest.mark.sample(4)
@pytest.mark.parametrize("phase", PHASES)
def test_kubectl_wait_behaves_as_documented(world: Any, phase: str) -> None:
    found = job(world, PHASES[phase](world))
    assert ", ".join(sorted(true_conditions(found))) == table()[phase][0]
    for condition in found["status"].get("conditions") or ():
        assert condition["reason"] in JOB_CONDITIONS[condition["type"]].reasons


@pytest.mark.nightly
@pytest.mark.timeout(600)  # the program may have to be built
@pytest.mark.skipif(shutil.which("go") is None, reason="needs Go, to build kstatus")
def test_kstatus_and_argo_cd_behave_as_documented(empty_world: Any, tmp_path: Path) -> None:
    program = subprocess.run([ROOT / "hack/health/build"], capture_output=True, text=True, check=True).stdout.strip()
    script = tmp_path / "health.lua"
    script.write_text(
        yaml.safe_load(CHECK.read_text())["data"]["resource.customizations.health.fedjob.dev_FederatedJob"]
    )
    jobs = [job(world, phase(world)) for phase in PHASES.values() if (world := ready_world(empty_world))]
    told = subprocess.run(
        [program, script], input="\n".join(map(json.dumps, jobs)), capture_output=True, text=True, check=True
    )
    verdicts = [json.loads(line) for line in told.stdout.splitlines()]
    seen = {phase: (v["kstatus"]["status"], v["argo"]["status"]) for phase, v in zip(PHASES, verdicts, strict=True)}
    assert seen == {phase: row[1:] for phase, row in table().items()}
    for phase, verdict in zip(PHASES, verdicts, strict=True):
        assert verdict["argo"]["message"], phase


def ready_world(make: Any) -> Any:
    made = make()
    made.add_site("a")
    made.add_site("b")
    made.allow_all()
    return made


SITE_PHASES: dict[str, tuple[Callable[[Any], Any], tuple[str, str]]] = {
    "it runs": (training, ("True", "Running")),
    "its script is out": (with_a_site_lost, ("False", "Failed")),
    "it is paused": (paused, ("False", "Starting")),
}


@pytest.mark.parametrize("phase", SITE_PHASES)
def test_readiness_of_a_site_job(world: Any, phase: str) -> None:
    make, expected = SITE_PHASES[phase]
    make(world)
    (raw,) = [
        r for (kind, _, _), r in world.objects.items() if kind == names.SITE_JOB.name and r["spec"]["site"] == "a"
    ]
    known = {c["type"]: c for c in raw["status"]["conditions"]}
    assert (known["Ready"]["status"], known["Ready"]["reason"]) == expected
    assert (known["Stalled"]["status"] == "True") == (expected[1] == "Failed")
    assert all(c["reason"] in SITE_JOB_CONDITIONS[kind].reasons for kind, c in known.items())
