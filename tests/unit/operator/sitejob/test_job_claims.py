"""The claims that a site creates for each job: what pods mount, upgrades, and when state is deleted."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fedjob.cluster.control.lifecycle import list_sites_without_volume
from fedjob_operator import names
from fedjob_operator.controllers.audit import sightings
from fedjob_operator.controllers.sitejob.job_claims import decide_retention
from fedjob_operator.settings import SITE

NOISE = {"differential": {"unit": "Site", "epsilon": 3}}
INITIAL = {"initial": {"object": "train:build"}}
PRIVATE_SWARM = {"type": "Swarm", "rounds": 3, "options": {"publish": False, "evaluate": True}}
SCRIPT = {"files": {"train.py": "print()"}}


def set_policy(world: Any, **fields: Any) -> None:
    spec = world.objects[(names.SITE_POLICY.name, "team-a", "default")]["spec"]
    world.put(names.SITE_POLICY, "team-a", "default", spec={**spec, **fields})


def site_a(world: Any) -> Any:
    (key,) = (key for key in world.store.all_keys() if key.controller == SITE and "-a-" in key.name)
    return key


def client_a(world: Any) -> Any:
    return [job for job in world.jobs(names.CLIENT) if job["metadata"]["labels"][names.SITE_LABEL] == "a"][-1]


def mounted(world: Any) -> dict[str, str]:
    """Return the claim behind each mount of site a's newest script, without the SiteJob's name."""
    pod = client_a(world)["spec"]["template"]["spec"]
    claims = {
        v["name"]: v["persistentVolumeClaim"]["claimName"] for v in pod["volumes"] if "persistentVolumeClaim" in v
    }
    assert len(set(claims.values())) == len(claims)  # a kubelet mounts a claim once
    mounts = (each for each in pod["containers"][0]["volumeMounts"] if each["name"] in claims)
    return {each["mountPath"]: claims[each["name"]].removeprefix(site_a(world).name) for each in mounts}


def first_plan(world: Any, key: Any) -> Any:
    """Return the plan that starts the script of site a."""
    world.up(key)
    world.remove((names.POD.name, "team-a", world.script("a")["metadata"]["name"]))
    world.remove((names.JOB.name, "team-a", client_a(world)["metadata"]["name"]))
    return world.plan(site_a(world))


@pytest.mark.parametrize(
    ("named", "state", "audit", "outputs", "privacy"),
    [
        ({}, "-state", "-records", "-records", "-records"),
        ({"pods": {"stateClaim": "own"}}, "own", "own", "-records", "own"),
        ({"audit": {"claim": "own"}}, "-state", "own", "-records", "own"),
        ({"outputs": {"claim": "own"}}, "-state", "-records", "own", "-records"),
        ({"pods": {"stateClaim": "own"}, "outputs": {"claim": "out"}}, "own", "own", "out", "own"),
    ],
)
def test_a_job_gets_the_claims_that_the_policy_does_not_name(world, named, state, audit, outputs, privacy):
    set_policy(world, storage={}, **named)
    plan = first_plan(world, world.submit(privacy=NOISE, model=INITIAL))
    world.settle()

    paths = (names.STATE_FOLDER, names.AUDIT_MOUNT, names.OUTPUTS_MOUNT, names.PRIVACY_MOUNT)
    assert [mounted(world)[path] for path in paths] == [state, audit, outputs, privacy]
    own = {site_a(world).name + claim for claim in mounted(world).values() if claim.startswith("-")}
    assert {claim["metadata"]["name"] for claim in plan.claims} == own
    assert not any("ownerReferences" in claim["metadata"] for claim in plan.claims)
    recorded = sightings.of_job(world.store.site_job(site_a(world)), plan).start["claim"]
    assert recorded.removeprefix(site_a(world).name) == audit


def test_the_claims_follow_the_policy_and_the_jobs_need_for_disk(world):
    set_policy(world, storage={"storageClassName": "fast", "recordsSize": "1Gi"})
    key = world.submit(trainer={**SCRIPT, "resources": {"limits": {"ephemeral-storage": "200Gi"}}})
    specs = [claim["spec"] for claim in first_plan(world, key).claims]
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": "fast"}
    assert specs == [{**common, "resources": {"requests": {"storage": size}}} for size in ("200Gi", "1Gi")]


def test_a_running_script_survives_the_upgrade_and_its_next_pod_gets_volumes(world):
    key = world.submit()
    world.up(key)
    before = client_a(world)["metadata"]["uid"]

    def requires_audit() -> bool:
        data = world.objects[(names.CONFIG_MAP.name, "team-a", site_a(world).name)]["data"]
        return bool(json.loads(data[names.CONFIG_FILE]).get("require_audit"))

    set_policy(world, storage={})
    world.settle()
    assert (client_a(world)["metadata"]["uid"], mounted(world), requires_audit()) == (before, {}, False)
    assert list_sites_without_volume({"status": world.status(key)}) == ["a", "b"]

    world.end_pod(world.script("a"), 137, disrupted=True)
    world.next_run(timedelta(minutes=5))
    assert (mounted(world)[names.STATE_FOLDER], requires_audit()) == ("-state", True)
    assert list_sites_without_volume({"status": world.status(key)}) == ["b"]


@pytest.mark.parametrize(
    ("job", "fix"),
    [
        ({"trainer": {**SCRIPT, "nodes": 2}}, "accessMode: ReadWriteMany"),
        ({"sites": [{"name": "a", "data": "ct"}, {"name": "b"}]}, "data[].fsGroup"),
    ],
)
def test_a_pod_that_could_not_use_new_claims_gets_none_and_noise_is_refused_with_the_fix(world, job, fix):
    set_policy(world, storage={}, data=[{"name": "ct", "claim": "ct", "readOnly": False}])
    key = world.submit(**job)
    world.up(key)
    assert names.STATE_FOLDER not in mounted(world)
    assert "a" in list_sites_without_volume({"status": world.status(key)})

    noisy = world.submit("noisy", **job, privacy=NOISE, model=INITIAL)
    world.up(noisy)
    site = world.status(noisy)["sites"][0]
    assert site["state"] == "Refused"
    assert site["message"].endswith(fix)


def test_a_cluster_without_a_default_class_is_told_the_fix(world):
    set_policy(world, storage={})
    key = world.submit()
    world.up(key)
    pod = world.script("a")["metadata"]
    words = "0/2 nodes are available: pod has unbound immediate PersistentVolumeClaims."
    unscheduled = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": words}
    spec = client_a(world)["spec"]["template"]["spec"]
    world.put(names.POD, "team-a", pod["name"], spec=spec, status={"phase": "Pending", "conditions": [unscheduled]})
    world.settle()

    site = world.status(key)["sites"][0]
    assert site["reason"] == "VolumeNotBound"
    assert site["message"].endswith(
        "storage.storageClassName in its chart, or storage.enabled: false to run without volumes"
    )
    set_policy(world, storage={"storageClassName": "fast"})
    assert [claim["spec"]["storageClassName"] for claim in world.plan(site_a(world)).claims] == ["fast", "fast"]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, "Mark"),
        ({"workflow": PRIVATE_SWARM}, "Leave"),
        ({"model": {"exchange": {"include": ["!head.*"]}}}, "Leave"),
    ],
)
def test_the_state_with_the_only_copy_of_weights_is_to_be_kept(world, spec, expected):
    rule = {"name": "all", "images": [{"repository": "fedjob-runtime"}], "inlineCode": "Allow", "approval": "Automatic"}
    set_policy(world, storage={}, rules=[{**rule, "workflows": ["FedAvg", "Swarm"]}])
    state, _ = first_plan(world, world.submit(**spec)).claims
    assert decide_retention(state, world.now, 14, is_needed=False) == expected


@pytest.mark.parametrize(
    ("mark", "is_needed", "expected"),
    [
        (None, True, "Leave"),
        (None, False, "Mark"),
        ("2030-01-01T00:00:01Z", False, "Leave"),
        ("2030-01-01T00:00:00Z", False, "Delete"),
        ("2020-01-01T00:00:00Z", True, "Unmark"),
        ("2020-01-01", False, "Mark"),
        ("soon", False, "Mark"),
    ],
)
def test_state_is_deleted_only_after_it_was_unused_for_the_whole_time(mark, is_needed, expected):
    claim = {"metadata": {"labels": {}, "annotations": {names.UNUSED_ANNOTATION: mark} if mark else {}}}
    assert decide_retention(claim, datetime(2030, 1, 15, tzinfo=UTC), 14, is_needed=is_needed) == expected
