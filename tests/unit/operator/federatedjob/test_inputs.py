"""A job waits for its inputs and for the step before it, and its sites can approve it meanwhile."""

import json
from datetime import timedelta

import pytest

from fedjob.api.config import INPUTS_VARIABLE
from fedjob.trust.approvals.stored import StoredJob
from fedjob_operator import names
from fedjob_operator.names import CLIENT, COPY, FEDERATED_JOB, SITE_JOB
from unit.operator.federatedjob.test_initial_model import (
    DIGEST,
    OTHER,
    complete,
    end_copy,
    of,
    raw,
    said,
    server_config,
)

FROM_FIRST = [{"name": "plan", "fromJob": "first"}]
STUDY = {"title": "Steps", "steps": ["first", "digits"]}


def read_command(world):
    (job,) = world.jobs(COPY)
    return " ".join(job["spec"]["template"]["spec"]["containers"][0]["command"])


def test_an_input_is_copied_pinned_and_delivered_to_each_site(world):
    first = world.submit("first")
    key = world.submit(inputs=FROM_FIRST)
    world.settle()
    assert said(world, key, "Admitted").startswith("WaitingForJob: spec.inputs: first is not complete yet")
    assert of(world, SITE_JOB, key) == []
    complete(world, first)
    assert "fedjob.server.inputs FedAvg" in read_command(world)
    end_copy(world, 0, f"plan {OTHER} 700")

    world.up(key)
    pinned = {
        "name": "plan",
        "job": "first",
        "jobUid": raw(world, first)["metadata"]["uid"],
        "digest": OTHER,
        "size": 700,
    }
    assert server_config(world, key)["inputs"] == [pinned]
    assert [each["spec"]["inputs"] for each in of(world, SITE_JOB, key)] == [[pinned]] * 2
    for job in (each for each in world.jobs(CLIENT) if each["metadata"]["labels"][names.JOB_LABEL] == key.name):
        pod = job["spec"]["template"]["spec"]
        (provider,), (client,) = pod["initContainers"], pod["containers"]
        assert json.loads(provider["command"][-1]) == pinned
        assert {"name": INPUTS_VARIABLE, "value": names.INPUTS_MOUNT} in client["env"]
        assert [each["readOnly"] for each in client["volumeMounts"] if each["mountPath"] == names.INPUTS_MOUNT] == [
            True
        ]


def test_a_model_and_several_inputs_are_copied_one_at_a_time(world):
    complete(world, world.submit("first"))
    key = world.submit(inputs=[*FROM_FIRST, {"fromJob": "first"}], model={"initial": {"fromJob": "first"}})
    world.settle()
    for program, words in (
        ("initial_file", ""),
        ("inputs/plan", f"plan {OTHER} 7"),
        ("inputs/first", f"first {OTHER} 7"),
    ):
        assert (world.status(key)["state"], of(world, SITE_JOB, key)) == ("CopyingModel", [])
        assert program in read_command(world)
        end_copy(world, 0, words)
    world.up(key)
    assert (world.status(key)["state"], world.status(key)["initialModel"]["digest"]) == ("Training", DIGEST)


def test_a_copy_whose_pod_has_not_reported_a_digest_is_repeated(world):
    complete(world, world.submit("first"))
    key = world.submit(inputs=FROM_FIRST)
    world.settle()
    end_copy(world, 0, "")
    assert world.status(key)["state"] == "CopyingModel"
    end_copy(world, 3, "has lost its model.safetensors; restore it")
    assert (
        said(world, key, "Accepted")
        == "InitialJobUnusable: spec.inputs: first has lost its model.safetensors; restore it"
    )


@pytest.mark.parametrize("inputs", [{}, {"inputs": FROM_FIRST}], ids=["order only", "input"])
def test_a_step_asks_its_sites_while_it_waits_and_keeps_its_digest(world, inputs):
    first = world.submit("first", study=STUDY, ttlSecondsAfterFinished=0)
    key = world.submit(study=STUDY, **inputs)
    world.settle()
    world.now += timedelta(seconds=60)
    asked = [StoredJob(each) for each in of(world, SITE_JOB, key)]
    assert ([each.spec.suspend for each in asked], of(world, names.JOB, key)) == ([True, True], [])
    assert [site["state"] for site in world.status(key)["sites"]] == ["Accepted"] * 2
    assert not world.status(key).get("startTime")
    complete(world, first)
    if inputs:
        assert raw(world, first), "it is kept until its results are copied"
        end_copy(world, 0, f"plan {OTHER} 700")
    world.up(key)
    assert (world.status(key)["state"], raw(world, first)) == ("Training", None)
    assert [StoredJob(each).digest for each in of(world, SITE_JOB, key)] == [each.digest for each in asked]


@pytest.mark.parametrize("inputs", [{}, {"inputs": FROM_FIRST}], ids=["order only", "input"])
def test_a_failed_step_stops_the_later_ones(world, inputs):
    first = world.submit("first", study=STUDY)
    key = world.submit(study=STUDY, **inputs)
    world.up(first)
    world.end_pod(world.pods(names.SERVER)[0], 1, json.dumps({"reason": "SitesDiffer", "message": ""}))
    world.settle()
    assert "first has failed (SitesDiffer); resume it" in said(world, key, "Accepted")
    assert of(world, names.JOB, key) == []


def test_an_input_from_a_job_that_was_created_again_has_another_digest_to_approve(world):
    first = world.submit("first", study=STUDY)
    key = world.submit(study=STUDY, inputs=FROM_FIRST)
    world.settle()
    before = StoredJob(of(world, SITE_JOB, key)[0]).digest
    world.remove((FEDERATED_JOB.name, first.namespace, first.name))
    world.settle()
    assert said(world, key, "Accepted").startswith("InitialJobNotFound: spec.inputs: first does not exist")
    world.submit("first", study=STUDY)
    world.settle()
    assert world.status(key)["state"] == "WaitingForJob"
    assert StoredJob(of(world, SITE_JOB, key)[0]).digest != before


@pytest.mark.parametrize(
    ("first", "why"),
    [
        ({"inputs": [{"fromJob": "digits"}]}, "waits for this job"),
        ({"workflow": {"type": "Alone", "rounds": 1}}, "has neither pooled results nor a global model"),
    ],
)
def test_a_job_that_can_give_no_input_is_named(world, first, why):
    world.submit("first", **first)
    key = world.submit(inputs=FROM_FIRST)
    world.settle()
    assert why in said(world, key, "Accepted")


def test_a_model_that_is_kept_from_sites_is_no_input(world):
    complete(world, world.submit("first", model={"deliver": False}))
    key = world.submit(inputs=FROM_FIRST)
    world.settle()
    assert "first keeps its model from sites" in said(world, key, "Accepted")


def test_a_step_that_has_not_started_drops_the_input_of_a_job_that_was_replaced(world):
    first = world.submit("first", study=STUDY)
    key = world.submit(study=STUDY, inputs=FROM_FIRST, suspend=True)
    complete(world, first)
    end_copy(world, 0, f"plan {OTHER} 700")
    world.remove((FEDERATED_JOB.name, first.namespace, first.name))
    world.submit("first", study=STUDY)
    world.edit(key, suspend=False)
    world.settle()
    assert world.status(key)["state"] == "WaitingForJob"
    assert world.status(key)["inputs"] == [
        {"name": "plan", "job": "first", "jobUid": raw(world, first)["metadata"]["uid"]}
    ]
