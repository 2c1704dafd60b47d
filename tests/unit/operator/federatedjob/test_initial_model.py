"""A job waits for the model of a file or of an earlier job, and starts only when its volume has it."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from fedjob.api.v1alpha1.names import BASE_ANNOTATION, BASE_FILE, upload_place
from fedjob_operator import names
from fedjob_operator.bounds import ServerBounds
from fedjob_operator.names import COPY, FEDERATED_JOB, SERVER, VOLUME_CLAIM

DIGEST, OTHER = "a" * 64, "b" * 64
FILE = {"initial": {"path": "start.safetensors", "digest": DIGEST}}
FROM_FIRST = {"initial": {"fromJob": "first"}}
SEEN_ROWS = {"reason": "TrainingRowsScored", "site": "a"}


def raw(world: Any, key: Any) -> Any:
    return world.objects.get((FEDERATED_JOB.name, key.namespace, key.name))


def of(world: Any, kind: names.Kind, key: Any) -> list[Any]:
    found = (each for (name, _, _), each in world.objects.items() if name == kind.name)
    return [each for each in found if each["metadata"]["labels"][names.JOB_LABEL] == key.name]


def said(world: Any, key: Any, kind: str) -> str:
    found = next(c for c in world.status(key)["conditions"] if c["type"] == kind)
    return f"{found['reason']}: {found['message']}"


def annotate(world: Any, key: Any, value: str, name: str = names.UPLOADED_ANNOTATION) -> None:
    metadata = raw(world, key)["metadata"]
    metadata = {**metadata, "annotations": {**metadata.get("annotations", {}), name: value}}
    world.put(FEDERATED_JOB, key.namespace, key.name, metadata=metadata)
    world.settle()


def server_config(world: Any, key: Any) -> Any:
    (found,) = (
        each for each in of(world, names.CONFIG_MAP, key) if each["metadata"]["labels"][names.ROLE_LABEL] == SERVER
    )
    return json.loads(found["data"][names.CONFIG_FILE])


def complete(world: Any, key: Any, size: int = 1000) -> None:
    world.up(key)
    figures = {"progress": {"state": "Complete", "completedRounds": 3}, "model": {"digest": DIGEST, "size": size}}
    world.end_pod(world.pods(SERVER)[0], 0, json.dumps({"reason": "RoundsCompleted", "message": "", **figures}))
    world.settle()


def end_copy(world: Any, code: int, words: str = "") -> None:
    (job,) = world.jobs(COPY)
    world.add_pod(job, {})
    world.end_pod(world.pods(COPY)[-1], code, words)
    end = {"type": "Failed" if code else "Complete", "status": "True", "lastTransitionTime": world.now.isoformat()}
    world.put(names.JOB, job["metadata"]["namespace"], job["metadata"]["name"], status={"conditions": [end]})
    world.settle()


@pytest.mark.parametrize("model", [FILE, {"initial": {"path": "start.safetensors"}}], ids=["digest", "no digest"])
def test_a_job_waits_for_its_file_with_a_volume_and_without_deadlines(world: Any, model: Any) -> None:
    key = world.submit(model=model)
    world.settle()
    world.now += timedelta(days=30)
    claim = of(world, VOLUME_CLAIM, key)[0]["metadata"]["uid"]
    former, claim = upload_place(claim, "former model.safetensors"), upload_place(claim, model["initial"]["path"])
    for wrong in (
        "",
        claim,
        f"of-another-job {DIGEST}",
        f"{former} {DIGEST}",
        f"{claim} {OTHER if model is FILE else 'x'}",
    ):
        annotate(world, key, wrong)
        assert world.status(key)["state"] == "WaitingForUpload"
        assert of(world, names.JOB, key) + of(world, names.SITE_JOB, key) == []
    annotate(world, key, f"{claim} {DIGEST}")
    annotate(world, key, "")  # no longer matters
    world.up(key)
    assert world.status(key)["state"] == "Training"
    config = server_config(world, key)
    assert (config["initial"], config["job"]["spec"]["model"]["initial"]) == (names.INITIAL_FILE, FILE["initial"])
    assert "initContainers" not in world.jobs(SERVER)[0]["spec"]["template"]["spec"]


@pytest.mark.parametrize("spec", [{"suspend": True}, {"sites": [{"name": "not-yet"}]}])
def test_an_upload_need_not_wait_for_the_sites(world: Any, spec: Any) -> None:
    key = world.submit(model=FILE, **spec)
    world.settle()
    assert len(of(world, VOLUME_CLAIM, key)) == 1


def test_a_volume_beyond_the_hubs_bounds_is_not_created(world: Any) -> None:
    world.settings = replace(world.settings, bounds=ServerBounds(max_storage="1Gi"))
    key = world.submit(model=FILE)
    world.settle()
    assert (world.status(key)["state"], of(world, VOLUME_CLAIM, key)) == ("ServerNotAllowed", [])


def test_a_refused_volume_is_reported_in_place_of_the_wait_for_an_upload(world: Any) -> None:
    key = world.submit(model=FILE)
    world.store.last_error[key] = "PATCH persistentvolumeclaims: 403 Forbidden: exceeded quota: small"
    world.one_pass(key)
    assert world.condition(key, "Admitted") == ("False", "QuotaExceeded")
    del world.store.last_error[key]
    world.settle()
    assert world.condition(key, "Admitted") == ("False", "WaitingForUpload")


def test_the_deadlines_of_a_started_job_pause_while_it_waits_for_another_file(world: Any) -> None:
    key = world.submit(startDeadlineSeconds=60)
    world.one_pass(key, crash_after=1)  # it has a start time, but no server yet
    world.edit(key, model=FILE)
    world.settle()
    assert world.condition(key, "Admitted") == ("False", "WaitingForUpload")
    world.now += timedelta(days=1)
    claim = of(world, VOLUME_CLAIM, key)[0]["metadata"]["uid"]
    annotate(world, key, f"{upload_place(claim, FILE['initial']['path'])} {DIGEST}")
    assert world.condition(key, "Failed")[0] == "False"
    world.up(key)
    assert world.condition(key, "Progressing") == ("True", "Training")


def test_a_job_without_its_model_takes_no_turn(world: Any) -> None:
    world.settings, world.store.jobs_at_once = replace(world.settings, jobs_at_once=1), 1
    waiting = [world.submit("a-file", model=FILE), world.submit("a-copy", model=FROM_FIRST)]
    first = world.submit("first")
    world.up(first)
    assert [world.status(key)["state"] for key in (*waiting, first)] == [
        "WaitingForUpload",
        "WaitingForJob",
        "Training",
    ]


def test_a_model_is_copied_once_its_job_is_complete_and_the_ttl_waits_for_that(world: Any) -> None:
    second = world.submit("second", model=FROM_FIRST)
    world.settle()
    assert "first does not exist" in said(world, second, "Accepted")
    first = world.submit("first", ttlSecondsAfterFinished=0)
    world.settle()
    assert world.status(second)["state"] == "WaitingForJob"
    world.now += timedelta(minutes=29)
    complete(world, first)
    uid = raw(world, first)["metadata"]["uid"]
    source, _ = world.jobs(COPY)[0]["spec"]["template"]["spec"]["volumes"]
    assert source["persistentVolumeClaim"] == {"claimName": names.base("first", uid), "readOnly": True}
    assert world.condition(second, "Admitted") == ("False", "CopyingModel")
    end_copy(world, 4, "No space left on device")
    assert "No space left" in said(world, second, "Admitted")
    world.now += timedelta(days=2)
    world.settle()
    assert (raw(world, first) is None, world.finished(world.jobs(COPY)[0])) == (False, False)
    end_copy(world, 0)
    assert (raw(world, first), world.jobs(COPY)) == (None, [])
    assert world.status(second)["state"] == "Starting"
    config = server_config(world, second)
    assert (config["initial_job_uid"], config["job"]["spec"]["model"]["initial"]["digest"]) == (uid, DIGEST)


def test_another_job_of_the_same_name_is_not_copied(world: Any) -> None:
    first, second = world.submit("first", suspend=True), world.submit("second", model=FROM_FIRST)
    world.settle()
    world.remove((FEDERATED_JOB.name, first.namespace, first.name))
    complete(world, world.submit("first", ttlSecondsAfterFinished=0))
    assert "was deleted before its model was copied" in said(world, second, "Accepted")
    assert (raw(world, first), world.jobs(COPY)) == (None, [])


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"workflow": {"type": "Swarm", "rounds": 3, "options": {"publish": False}}}, "leaves its model at the sites"),
        ({"workflow": {"type": "Statistics", "rounds": 1}}, "has no model"),
        ({"model": {"initial": {"fromJob": "second"}}}, "waits for the model of this job"),
        ({"startDeadlineSeconds": 1}, "has failed (StartDeadlineExceeded); resume it"),
    ],
)
def test_a_job_that_gives_no_model_is_refused_by_name(world: Any, spec: Any, why: str) -> None:
    world.submit("first", **spec)
    second = world.submit("second", model=FROM_FIRST)
    world.settle()
    world.now += timedelta(seconds=2)
    world.settle()
    assert said(world, second, "Accepted").startswith("InitialJobUnusable: spec.model.initial.fromJob: first ")
    assert why in said(world, second, "Accepted")


@pytest.mark.parametrize(
    ("changes", "is_rejected"),
    [
        ({"workflow": {"rounds": 0}, "sites": [{"name": "a", "data": "scans"}]}, True),
        ({"sites": [{"name": "a", "data": "scans", "evaluateOnly": True}, {"name": "b"}]}, True),
        ({"sites": [{"name": "a", "data": "scans"}, {"name": "b", "evaluateOnly": True}]}, False),
        ({"workflow": {"rounds": 0}, "sites": [{"name": "a", "data": "scans", "dataVersion": "2027"}]}, False),
        ({"workflow": {"rounds": 0}, "sites": [{"name": "a", "data": "scans"}], "accept": [SEEN_ROWS]}, False),
    ],
)
def test_rows_that_trained_a_model_do_not_validate_it(world, changes, is_rejected):
    world.submit("first", sites=[{"name": "a", "data": "scans"}, {"name": "b", "evaluateOnly": True}])
    second = world.submit("second", model=FROM_FIRST, **changes)
    world.settle()
    assert ("first trained its model on the rows of a" in said(world, second, "Accepted")) == is_rejected
    assert world.condition(second, "Accepted")[0] == str(not is_rejected)


@pytest.mark.parametrize(
    ("digest", "size", "code", "why"),
    [
        (OTHER, 1, 0, f"expected {OTHER}"),
        (DIGEST, 11 << 30, 0, "raise spec.server.storage.size"),
        (DIGEST, 1, 3, "rot"),
    ],
)
def test_a_wrong_large_or_damaged_model_starts_no_server(
    world: Any, digest: str, size: int, code: int, why: str
) -> None:
    complete(world, world.submit("first"), size)
    second = world.submit("second", model={"initial": {"fromJob": "first", "digest": digest}})
    world.settle()
    if code:
        end_copy(world, code, "rot")
    assert why in said(world, second, "Accepted")
    assert world.status(second)["server"]["run"] == 0


def test_each_of_the_two_jobs_is_reconciled_when_the_other_changes(world: Any) -> None:
    first, second = world.submit("first"), world.submit("second", model=FROM_FIRST)
    changed = {**raw(world, first), "metadata": {**raw(world, first)["metadata"], "resourceVersion": "1000"}}
    assert second in world.store.see(FEDERATED_JOB.name, changed)
    assert first in world.store.gone(FEDERATED_JOB.name, raw(world, second))
    assert second not in world.store.gone(FEDERATED_JOB.name, changed)


def test_a_script_that_cannot_load_the_model_fails_the_job_with_the_files_name(world: Any) -> None:
    key = world.submit(model=FILE, failurePolicy={"siteRestarts": 0}, sites=[{"name": "a"}])
    world.settle()
    claim = of(world, VOLUME_CLAIM, key)[0]["metadata"]["uid"]
    annotate(world, key, f"{upload_place(claim, FILE['initial']['path'])} {DIGEST}")
    world.up(key)
    world.end_pod(world.script("a"), 1, "ValueError: receive(into=…): the received model has 'module.w', yours has not")
    world.next_run(timedelta(minutes=1))
    assert "does not fit the script's model" in said(world, key, "Failed")
    assert "the tensors of start.safetensors (spec.model.initial)" in said(world, key, "Failed")


@pytest.mark.parametrize("initial", [{}, FILE], ids=["alone", "with an initial model"])
def test_a_job_waits_for_its_base_and_then_gives_its_sites_time_for_it(world, initial):
    base = {"name": "org/model", "digest": OTHER, "size": 3600 << 20}
    key = world.submit(model={"base": {**base, "path": "/home/author/model"}, **initial})
    world.settle()
    claim = of(world, VOLUME_CLAIM, key)[0]["metadata"]["uid"]
    annotate(world, key, f"{upload_place(claim, 'start.safetensors')} {DIGEST}")
    for wrong in ("", f"of-another-job {OTHER}", f"{claim} {DIGEST}"):
        annotate(world, key, wrong, BASE_ANNOTATION)
        assert said(world, key, "Admitted").startswith("WaitingForUpload: spec.model.base")
        assert of(world, names.JOB, key) == []

    annotate(world, key, f"{claim} {OTHER}", BASE_ANNOTATION)
    assert server_config(world, key)["base"] == BASE_FILE
    assert of(world, names.SITE_JOB, key)[0]["spec"]["base"] == base
    for seconds, has_failed in ((1800 + 3599, False), (2, True)):
        world.now += timedelta(seconds=seconds)
        world.settle()
        assert (world.status(key)["state"] == "Failed") == has_failed


def test_a_base_without_a_digest_reaches_no_site(world):
    key = world.submit(model={"base": {"name": "org/model"}})
    world.settle()
    assert "`fedjob manifest`" in said(world, key, "Accepted")
    assert of(world, VOLUME_CLAIM, key) + of(world, names.SITE_JOB, key) == []
