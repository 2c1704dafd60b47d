"""A job that is created again, and the volume of the earlier job of its name."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest

from fedjob.api import SiteJobSpec
from fedjob.api.config import COMPLETED_ROUNDS_VARIABLE
from fedjob.api.v1alpha1.adoption import ADOPT_ANNOTATION, IGNORE_ANNOTATION, RECORD_ANNOTATION, RESTORING_ANNOTATION
from fedjob.api.v1alpha1.retention import is_original
from fedjob.trust.policy.approval import assignment_digest
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from fedjob_operator.resources.keys import Key
from fedjob_operator.settings import HUB

CLAIM, JOB = names.VOLUME_CLAIM, names.FEDERATED_JOB
KEY = Key(HUB, "team-a", "digits")
MODEL = {"digest": "7" * 64, "size": 12}


def objects(world, kind):
    return [raw for (found, _, _), raw in world.objects.items() if found == kind.name]


def job_of(world):
    return world.objects[(JOB.name, KEY.namespace, KEY.name)]


def accepted(world, key=KEY):
    found = next(each for each in world.status(key)["conditions"] if each["type"] == "Accepted")
    return found["reason"], found["message"]


def annotate(world, annotations):
    world.put(JOB, KEY.namespace, KEY.name, metadata={**job_of(world)["metadata"], "annotations": annotations})
    world.settle()


def end(world, code, reason):
    world.put(JOB, KEY.namespace, KEY.name, status={**world.status(KEY), "model": MODEL})
    world.end_pod(world.pods(SERVER)[0], code, json.dumps({"reason": reason, "message": ""}))
    world.settle()


def restore(world, raw, namespace=KEY.namespace, **metadata):
    """Create a copy of an object as Velero does: without owner and status."""
    kept = {part: raw["metadata"][part] for part in ("labels", "annotations")}
    metadata = {**kept, "creationTimestamp": "2030-02-01T00:00:00Z", **metadata}
    world.put(names.KINDS[raw["kind"]], namespace, raw["metadata"]["name"], metadata=metadata, spec=raw["spec"])
    return raw["metadata"]["name"]


def is_idle(world):
    return not objects(world, names.JOB) and not objects(world, names.SITE_JOB)


@pytest.fixture
def old(empty_world):
    """The lost cluster, whose job has completed two rounds."""
    made = empty_world(version=1000)  # so that its UIDs differ
    made.add_site("a")
    made.add_site("b")
    made.allow_all()
    made.up(made.submit())
    made.report(KEY, completed=2)
    made.settle()
    return made


@pytest.fixture
def claim(old):
    return lambda: objects(old, CLAIM)[0]


def adopt(world, claim, **spec):
    name = restore(world, claim)
    world.submit(**spec)
    annotate(world, {ADOPT_ANNOTATION: name})
    return name


def test_a_job_that_finds_an_earlier_volume_waits_without_pods_or_a_volume_of_its_own(world, claim):
    name = restore(world, claim())
    world.submit()
    world.settle()
    world.now += timedelta(days=30)
    world.settle()
    assert world.status(KEY)["state"] == "EarlierVolumeFound"
    assert name in accepted(world)[1]
    assert is_idle(world)
    assert len(objects(world, CLAIM)) == 1


@pytest.mark.integration
def test_an_adopted_job_is_the_same_job_to_its_sites_in_a_later_attempt(world, old, claim):
    old.upgrade_the_hub("later")
    world.upgrade_the_hub("later")
    name = adopt(world, claim())
    world.up(KEY)

    def assignments(cluster):
        found = objects(cluster, names.SITE_JOB)
        return {raw["metadata"]["name"]: assignment_digest(SiteJobSpec.model_validate(raw["spec"])) for raw in found}

    assert assignments(world) == assignments(old)
    assert {raw["spec"]["job"]["attempt"] for raw in objects(world, names.SITE_JOB)} == {101}
    assert len(world.pods(CLIENT)) == 2
    [mounted] = objects(world, CLAIM)
    assert mounted["metadata"]["name"] == name
    assert is_original(mounted["metadata"])  # so that it is kept, and expires, after this job's deletion
    [server] = world.jobs(SERVER)
    variables = server["spec"]["template"]["spec"]["containers"][0]["env"]
    assert COMPLETED_ROUNDS_VARIABLE in {each["name"] for each in variables}, "or an empty volume would start over"


@pytest.mark.integration
def test_a_site_that_joined_a_private_job_late_keeps_the_rounds_that_it_was_charged_for(world, old, claim):
    private = {
        "model": {"initial": {"path": "a.safetensors"}},
        "privacy": {"differential": {"unit": "Site", "epsilon": 3}},
    }
    old.edit(KEY, **private)
    old.settle()
    old.remove(next(place for place, raw in old.objects.items() if raw.get("spec", {}).get("site") == "b"))
    old.settle()
    adopt(world, claim(), **private)
    world.up(KEY)
    world.report(KEY, completed=2)
    world.settle()
    joined = {raw["spec"]["site"]: raw["spec"]["job"].get("earlierRounds") for raw in objects(world, names.SITE_JOB)}
    assert joined == {"a": None, "b": 2}


def test_a_complete_job_is_complete_without_a_pod_and_its_ttl_begins_again(world, old, claim):
    end(old, 0, "RoundsCompleted")
    world.now += timedelta(days=2)
    adopt(world, claim(), ttlSecondsAfterFinished=3600)
    assert world.condition(KEY, "Complete") == ("True", "RoundsCompleted")
    assert world.status(KEY)["model"] == MODEL
    assert "create Job" not in world.writes
    world.now += timedelta(hours=1)
    world.settle()
    assert not objects(world, JOB)


@pytest.mark.integration
def test_a_failed_job_stays_failed_until_it_is_resumed(world, old, claim):
    end(old, 1, "ServerFailed")
    adopt(world, claim(), resumeAfterAttempt=1)
    assert world.condition(KEY, "Failed") == ("True", "ServerFailed")
    assert is_idle(world)
    world.edit(KEY, resumeAfterAttempt=world.status(KEY)["attempt"])
    world.up(KEY)
    assert len(world.pods(CLIENT)) == 2


def test_a_job_can_be_restored_a_second_time(world, old, claim, empty_world):
    end(old, 0, "RoundsCompleted")
    name = adopt(world, claim())
    third = empty_world(version=2000)
    assert adopt(third, objects(world, CLAIM)[0]) == name
    assert third.status(KEY)["model"] == MODEL


def test_a_job_starts_over_only_once_every_earlier_volume_is_ignored(world, claim):
    first = restore(world, claim())
    labels = {**claim()["metadata"]["labels"], names.UID_LABEL: "older"}
    second = restore(
        world, {**claim(), "metadata": {**claim()["metadata"], "name": names.base("digits", "older")}}, labels=labels
    )
    world.submit()
    annotate(world, {IGNORE_ANNOTATION: first})
    assert second in accepted(world)[1]
    annotate(world, {IGNORE_ANNOTATION: f"{first}, {second}"})
    world.up(KEY)
    annotate(world, {})  # as a GitOps tool may
    assert world.status(KEY)["state"] == "Training"
    assert len(objects(world, CLAIM)) == 3


@pytest.mark.parametrize(
    "metadata",
    [{"ownerReferences": [{"uid": "deleted", "controller": True}]}, {"deletionTimestamp": "2030-01-01T00:00:00Z"}],
)
def test_a_claim_that_goes_with_its_deleted_job_holds_up_no_new_job(world, claim, metadata):
    restore(world, claim(), **metadata)
    world.up(world.submit())
    assert world.status(KEY)["state"] == "Training"


@pytest.mark.integration
def test_a_running_job_is_stopped_by_a_claim_that_is_restored_after_it(world, claim):
    world.submit()
    world.put(JOB, KEY.namespace, KEY.name, metadata={"creationTimestamp": "2030-01-15T00:00:00Z"})
    world.up(KEY)
    restore(world, claim(), creationTimestamp="2030-01-01T00:00:00Z")
    world.settle()
    assert world.status(KEY)["state"] == "Training", "an earlier release has started it beside this claim"

    name = restore(world, claim())
    world.settle()
    assert accepted(world)[0] == "EarlierVolumeFound"
    assert is_idle(world)
    annotate(world, {ADOPT_ANNOTATION: name})
    assert world.status(KEY)["adoption"]["claim"] == name
    assert "progress" not in world.status(KEY)


def test_a_job_with_a_restored_status_waits_for_its_claim(world, old, claim):
    end(old, 0, "RoundsCompleted")
    world.now += timedelta(days=2)
    world.submit(ttlSecondsAfterFinished=60)
    world.put(JOB, KEY.namespace, KEY.name, status=old.status(KEY))
    world.settle()
    assert accepted(world)[0] == "EarlierVolumeMissing"
    assert claim()["metadata"]["name"] in accepted(world)[1]
    assert is_idle(world)
    restore(world, claim())
    world.settle()
    assert accepted(world)[0] == "EarlierVolumeFound"


def test_restored_jobs_and_assignments_of_the_earlier_job_are_stopped(world, old, claim):
    for raw in (claim(), *old.jobs(SERVER), *objects(old, names.SITE_JOB)):
        restore(world, raw)
    world.submit()
    world.settle()
    assert is_idle(world)


def test_a_claim_of_an_earlier_release_is_left_to_the_server_to_judge(world, claim):
    del claim()["metadata"]["annotations"][RECORD_ANNOTATION]
    adopt(world, claim(), workflow={"type": "FedAvg", "rounds": 9})
    world.up(KEY)
    assert world.status(KEY)["attempt"] == 101
    assert not objects(world, CLAIM)[0]["metadata"]["annotations"].get(RECORD_ANNOTATION)
    world.report(KEY, completed=3)
    world.settle()
    assert objects(world, CLAIM)[0]["metadata"]["annotations"][RECORD_ANNOTATION]


@pytest.mark.parametrize(
    ("is_complete", "spec", "field"),
    [
        (True, {"trainer": {"files": {"train.py": "print(1)"}}}, "spec.trainer"),
        (True, {"workflow": {"type": "FedAvg", "rounds": 4}}, "spec.workflow"),
        (False, {"workflow": {"type": "FedProx", "rounds": 3}}, "spec.workflow.type"),
        (False, {"model": {"initial": {"path": "a.safetensors"}}}, "spec.model"),
    ],
)
def test_the_volume_of_another_spec_is_refused_and_stays_without_an_owner(world, old, claim, is_complete, spec, field):
    if is_complete:
        end(old, 0, "RoundsCompleted")
    adopt(world, claim(), **spec)
    assert accepted(world)[0] == "EarlierVolumeUnusable"
    assert f"a different {field};" in accepted(world)[1]
    assert "ownerReferences" not in objects(world, CLAIM)[0]["metadata"]
    assert is_idle(world)


@pytest.mark.parametrize(
    ("annotations", "words"),
    [({RECORD_ANNOTATION: '{"spec": 1}'}, "damaged"), ({RESTORING_ANNOTATION: "true"}, "still being restored")],
)
def test_a_damaged_or_half_restored_claim_is_refused(world, claim, annotations, words):
    claim()["metadata"]["annotations"] |= annotations
    adopt(world, claim())
    assert words in accepted(world)[1]
    assert is_idle(world)


@pytest.mark.security
def test_a_claim_gives_no_job_the_identity_of_the_hub_or_of_a_job_that_exists(old, claim):
    other = Key(HUB, "team-b", "digits")
    for uid in (names.HUB_UID, job_of(old)["metadata"]["uid"]):
        name = names.base("digits", uid)
        labels = {**claim()["metadata"]["labels"], names.UID_LABEL: uid}
        old.put(CLAIM, other.namespace, name, metadata={"labels": labels})
        old.put(
            JOB,
            other.namespace,
            other.name,
            metadata={"annotations": {ADOPT_ANNOTATION: name}},
            spec=job_of(old)["spec"],
        )
        old.settle()
        assert accepted(old, other)[0] in ("EarlierVolumeMissing", "EarlierVolumeUnusable")
        assert "adoption" not in old.status(other)
    assert old.status(KEY)["state"] == "Training"


@pytest.mark.security
def test_a_record_cannot_choose_the_image_of_the_server(world, claim):
    annotations = claim()["metadata"]["annotations"]
    record = json.loads(annotations[RECORD_ANNOTATION])
    record["status"] |= {"server": {"image": "other:1"}, "runtimeImage": "other:1"}
    annotations[RECORD_ANNOTATION] = json.dumps(record)
    adopt(world, claim())
    assert world.status(KEY)["server"]["image"] == world.settings.server_image


def test_of_two_jobs_that_adopt_one_uid_at_the_same_moment_one_gives_it_up(world, claim):
    other = Key(HUB, "team-b", "digits")
    world.submit()
    for key in (KEY, other):
        metadata = {"annotations": {ADOPT_ANNOTATION: restore(world, claim(), key.namespace)}}
        world.put(JOB, key.namespace, key.name, metadata=metadata, spec=job_of(world)["spec"])
    for call in [call for key in (KEY, other) for call in world.steps(key, world.plan(key))]:
        call()
    assert "adoption" in world.status(other)
    world.settle()
    assert "adoption" in world.status(KEY)
    assert accepted(world, other)[0] == "EarlierVolumeUnusable"


def test_sites_keep_a_job_for_as_long_as_the_hub_may_adopt_it(world, old, claim):
    uid = job_of(old)["metadata"]["uid"]

    def is_kept(site="a"):
        return world.store.select_restorable({uid, "other"}, site) == {uid}

    assert not is_kept()
    name = restore(world, claim())
    assert is_kept()
    world.submit()
    annotate(world, {IGNORE_ANNOTATION: name})
    assert not is_kept()
    world.remove((JOB.name, KEY.namespace, KEY.name))
    adopt(world, claim())
    assert is_kept()
    assert not is_kept("c")
    world.remove((JOB.name, KEY.namespace, KEY.name))
    assert not is_kept()
