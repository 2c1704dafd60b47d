"""The claim of a server after its job's deletion."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta

import pytest

from fedjob.api.v1alpha1 import retention as notes
from fedjob.api.v1alpha1.adoption import ADOPT_ANNOTATION, adoption_of
from fedjob_operator import names
from fedjob_operator.controllers.federatedjob import retention
from fedjob_operator.names import CLEANUP, SERVER
from fedjob_operator.resources.keys import Key
from fedjob_operator.resources.observed import stamp
from fedjob_operator.settings import HUB

CLAIM, JOB = names.VOLUME_CLAIM, names.FEDERATED_JOB
KEY = Key(HUB, "team-a", "digits")


class Kept:
    """The claim of a job that has completed two rounds."""

    def __init__(self, world):
        self.world = world
        world.up(world.submit())
        world.report(KEY, completed=2)
        world.settle()
        self.job_uid = world.objects[JOB.name, KEY.namespace, KEY.name]["metadata"]["uid"]
        self.name = names.base(KEY.name, self.job_uid)
        self.bind("pv-1")

    @property
    def raw(self):
        """The claim as it is now."""
        return self.world.objects[CLAIM.name, KEY.namespace, self.name]

    def bind(self, volume):
        """Set the claim's PersistentVolume."""
        self.world.put(CLAIM, KEY.namespace, self.name, spec={**self.raw["spec"], "volumeName": volume})

    def annotate(self, changes, **metadata):
        """Change annotations; None removes one."""
        annotations = {**self.raw["metadata"]["annotations"], **changes}
        metadata["annotations"] = {key: value for key, value in annotations.items() if value is not None}
        self.world.put(CLAIM, KEY.namespace, self.name, metadata={**self.raw["metadata"], **metadata})

    def delete_job(self):
        """Delete the job, but not yet its pods."""
        self.world.remove((JOB.name, KEY.namespace, KEY.name))

    def step(self):
        """Return the next step, and take it unless it deletes something."""
        world = self.world
        step = retention.decide(world.store.server_claim(KEY.namespace, self.name), world.now, world.settings)
        if step.annotations:
            self.annotate(step.annotations, ownerReferences=[])
        if step.create:
            metadata = step.create["metadata"]
            world.put(names.JOB, KEY.namespace, metadata["name"], metadata=metadata, spec=step.create["spec"])
        return step

    def start_cleanup(self):
        """Delete the job, and return the Job that cleans its volume."""
        self.delete_job()
        self.world.orphans_die()
        self.step()
        return self.step().create

    def end_cleanup(self, code, words=""):
        """Let the pod of the cleanup end."""
        [job] = self.world.jobs(CLEANUP)
        state = {"terminated": {"exitCode": code, "message": words}}
        container = {"name": CLEANUP, "state": state}
        self.world.add_pod(job, {"phase": "Failed" if code else "Succeeded", "containerStatuses": [container]})
        end = {"type": "Failed" if code else "Complete", "status": "True", "lastTransitionTime": stamp(self.world.now)}
        self.world.put(names.JOB, KEY.namespace, job["metadata"]["name"], status={"conditions": [end]})


@pytest.fixture
def kept(world):
    return Kept(world)


def test_the_claim_is_cleaned_once_the_server_is_gone_and_deleted_when_it_expires(world, kept):
    assert kept.step() == retention.NOTHING
    kept.delete_job()
    assert kept.step().annotations[notes.EXPIRY_ANNOTATION] == stamp(world.now + timedelta(days=30))
    assert kept.step() == retention.NOTHING  # the server may still write

    world.orphans_die()
    assert kept.step().create["spec"]["template"]["spec"]["containers"][0]["command"][-1] == names.STATE_FOLDER
    assert kept.step() == retention.NOTHING
    kept.end_cleanup(0)
    assert kept.step().annotations == {notes.CLEANED_ANNOTATION: "true"}
    assert [each.name for each in kept.step().delete] == [names.cleanup_job(kept.name)]

    world.now += timedelta(days=30, seconds=-1)
    assert not kept.step().discards
    world.now += timedelta(seconds=1)
    assert kept.step().discards


def test_the_cleanup_of_a_complete_job_drops_the_checkpoint(world, kept):
    world.end_pod(world.pods(SERVER)[0], 0, json.dumps({"reason": "RoundsCompleted", "message": ""}))
    world.settle()
    assert kept.start_cleanup()["spec"]["template"]["spec"]["containers"][0]["command"][-1] == "--complete"


@pytest.mark.parametrize(("expiry", "days"), [("2031-01-01T00:00:00Z", 365), ("next year", 30), ("2029-01-01", 30)])
def test_an_edited_expiry_holds_and_an_invalid_one_begins_again(world, kept, expiry, days):
    kept.start_cleanup()
    kept.annotate({notes.EXPIRY_ANNOTATION: expiry})
    assert not kept.step().discards
    assert kept.raw["metadata"]["annotations"][notes.EXPIRY_ANNOTATION] == stamp(world.now + timedelta(days=days))


def test_a_kept_claim_that_a_user_deletes_is_not_held_by_an_orphaned_server(world, kept):
    [server] = world.jobs(SERVER)
    name = server["metadata"]["name"]
    world.put(names.JOB, KEY.namespace, name, metadata={**server["metadata"], "ownerReferences": []})
    kept.delete_job()
    kept.step()
    assert kept.step() == retention.NOTHING
    kept.annotate({}, deletionTimestamp=stamp(world.now))
    assert [each.name for each in kept.step().delete] == [name]


def test_a_hub_may_keep_nothing(world, kept):
    world.settings = replace(world.settings, keep_results=timedelta(0))
    assert kept.step() == retention.NOTHING
    kept.delete_job()
    assert kept.step().discards


def test_a_claim_without_a_volume_goes_with_its_job(kept):
    kept.bind("")
    assert kept.step() == retention.NOTHING
    kept.delete_job()
    assert kept.step().discards


def test_a_volume_without_results_goes_with_its_job(kept):
    kept.start_cleanup()
    kept.end_cleanup(notes.EXIT_NO_RESULTS)
    assert kept.step().discards


def test_a_failed_cleanup_is_reported_and_repeated_and_costs_no_result(world, kept):
    kept.start_cleanup()
    kept.end_cleanup(1, "PermissionError: state")
    assert kept.step() == retention.NOTHING
    world.now += timedelta(minutes=10)
    step = kept.step()
    assert "PermissionError" in step.event.message
    assert (len(step.delete), step.discards) == (1, "")


@pytest.mark.parametrize("template", ["", "[]", '{"spec": {"containers": [{"resources": 7}]}}'])
def test_a_claim_with_a_damaged_template_is_cleaned_all_the_same(kept, template):
    kept.annotate({names.TEMPLATE_ANNOTATION: template})
    assert kept.start_cleanup()["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]


def test_a_claim_cannot_choose_the_image_or_the_privileges_of_its_cleanup(world, kept):
    container = {"image": "theirs", "resources": {}, "securityContext": {"privileged": True}}
    spec = {"containers": [container], "hostPID": True, "securityContext": {"runAsUser": 7, "runAsNonRoot": False}}
    kept.annotate({names.TEMPLATE_ANNOTATION: json.dumps({"spec": spec}), names.IMAGE_ANNOTATION: "theirs"})
    pod = kept.start_cleanup()["spec"]["template"]["spec"]
    assert not any(word in json.dumps(pod) for word in ("theirs", "privileged", "hostPID"))
    assert (pod["securityContext"]["runAsUser"], pod["securityContext"]["runAsNonRoot"]) == (7, True)


def test_the_claim_of_an_earlier_release_loses_its_owner_and_is_then_kept(kept):
    earlier = dict.fromkeys((notes.OUTLIVES_ANNOTATION, notes.CLAIM_UID_ANNOTATION))
    kept.annotate(earlier, ownerReferences=[{"kind": JOB.name, "uid": kept.job_uid, "controller": True}])
    kept.step()
    assert kept.start_cleanup()


@pytest.mark.parametrize("uid", ["of-the-lost-cluster", None], ids=["of this release", "of an earlier one"])
def test_a_restored_claim_is_neither_cleaned_nor_deleted(world, kept, uid):
    kept.delete_job()
    world.orphans_die()
    kept.annotate({notes.CLAIM_UID_ANNOTATION: uid, notes.OUTLIVES_ANNOTATION: uid and "true"})
    kept.bind("")  # until a pod needs it
    assert kept.step() == retention.NOTHING


def test_a_new_job_of_the_name_trains_on_its_own_volume(world, kept):
    kept.start_cleanup()
    world.up(world.submit())
    [server] = world.jobs(SERVER)
    assert kept.name not in json.dumps(server)
    kept.end_cleanup(0)
    assert kept.step().annotations == {notes.CLEANED_ANNOTATION: "true"}


def test_sites_do_not_wait_for_a_deleted_job_to_return(world, kept):
    kept.delete_job()
    restarted = type(world.store)()
    restarted.see(CLAIM.name, kept.raw)
    assert not restarted.select_restorable({kept.job_uid}, "a")


def test_a_job_that_names_a_kept_claim_adopts_it_after_the_cleanup_and_ends_its_expiry(world, kept):
    cleanup = kept.start_cleanup()
    world.submit()
    job = world.objects[JOB.name, KEY.namespace, KEY.name]
    metadata = {**job["metadata"], "annotations": {ADOPT_ANNOTATION: kept.name}}
    world.put(JOB, KEY.namespace, KEY.name, metadata=metadata)
    world.now += timedelta(days=31)
    world.one_pass(KEY)
    assert not world.objects[JOB.name, KEY.namespace, KEY.name].get("status")
    step = kept.step()
    assert ([each.name for each in step.delete], step.discards) == ([cleanup["metadata"]["name"]], "")

    world.remove((names.JOB.name, KEY.namespace, cleanup["metadata"]["name"]))
    world.settle()
    assert adoption_of(world.objects[JOB.name, KEY.namespace, KEY.name])["claim"] == kept.name
    kept.step()
    assert notes.OF_A_DELETED_JOB.isdisjoint(kept.raw["metadata"]["annotations"])
