"""Today's operator finds what the charts and the operator of each release have stored in a cluster.

tests/e2e/control_plane/charts/store_resources.py has frozen one job in each state, at a site that asks for approvals.
"""

import functools
import json
import lzma
from dataclasses import replace
from datetime import timedelta

import pytest
import yaml

from fedjob.api.config import COMPLETED_ROUNDS_VARIABLE
from fedjob_operator import names
from fedjob_operator.bounds import server_bounds
from fedjob_operator.ca import pki
from fedjob_operator.resources.keys import Key
from fedjob_operator.resources.observed import condition, moment
from fedjob_operator.settings import HUB
from harness import releases

pytestmark = [pytest.mark.security, pytest.mark.integration]
TEAM = "team-a"
ALLOWED = {"nodeLabels": {"pool": ["servers"]}, "tolerations": [{"key": "pool", "operator": "Exists"}]}


@functools.cache
def read_schemas():
    definitions = (yaml.load(path.read_text(), yaml.CSafeLoader) for path in (releases.ROOT / "crds").glob("*s.yaml"))
    specs = (definition["spec"] for definition in definitions)
    return {spec["names"]["kind"]: spec["versions"][0]["schema"]["openAPIV3Schema"] for spec in specs}


def serve(value, schema, path, pruned):
    """Return a stored value as an API server does: with the schema's defaults, and without fields that it lacks."""
    if isinstance(value, list):
        return [serve(each, schema["items"], path, pruned) for each in value]
    if not isinstance(value, dict) or "properties" not in schema:
        return value
    fields = schema["properties"]
    if not schema.get("x-kubernetes-preserve-unknown-fields"):
        pruned += [f"{path}.{name}" for name in value if name not in fields]
        value = {name: each for name, each in value.items() if name in fields}
    value = {name: field["default"] for name, field in fields.items() if "default" in field} | value
    return {name: serve(each, fields.get(name, {}), f"{path}.{name}", pruned) for name, each in value.items()}


@pytest.fixture(params=releases.RELEASES)
def stored(request):
    return json.loads(lzma.decompress((releases.FOLDER / request.param / releases.RESOURCES).read_bytes()))


@pytest.fixture
def hub(stored, empty_world):
    """The cluster, after today's operator has reconciled everything."""
    world = empty_world(version=max(int(raw["metadata"]["resourceVersion"]) for raw in stored))
    frozen_at = max(moment(raw["metadata"]["creationTimestamp"]) for raw in stored)
    world.now = frozen_at + timedelta(seconds=10)
    world.authority = pki.create("fedjob.local", frozen_at, timedelta(days=3650))
    world.settings = replace(world.settings, bounds=server_bounds(json.dumps(ALLOWED)))
    for raw in stored:
        raw["metadata"].setdefault("generation", 1)  # `World` counts it for every kind
        if schema := read_schemas().get(raw["kind"]):
            raw = {**serve(raw, schema, "", []), "metadata": raw["metadata"]}
        world.objects[raw["kind"], raw["metadata"]["namespace"], raw["metadata"]["name"]] = raw
        world.store.see(raw["kind"], raw)
    world.settle()
    return world


def select(objects, kind, job):
    of_kind = (raw for raw in objects if raw["kind"] == kind.name)
    return [raw for raw in of_kind if raw["metadata"]["labels"][names.JOB_LABEL] == job]


def find_verdict(hub, job):
    """Return the reason and the message of the site's decision on a job."""
    [site_job] = select(hub.objects.values(), names.SITE_JOB, job)
    assert site_job["status"]["observedGeneration"] == site_job["metadata"]["generation"]
    return condition(site_job, "Accepted")[1:]


def list_containers(hub, job, role):
    """Return the containers of a job's Jobs that have not finished."""
    unfinished = (raw for raw in select(hub.jobs(role), names.JOB, job) if not hub.finished(raw))
    return [raw["spec"]["template"]["spec"]["containers"][0] for raw in unfinished]


def test_the_definitions_keep_every_field(stored):
    pruned = []
    for raw in stored:
        if schema := read_schemas().get(raw["kind"]):
            serve({**raw, "metadata": {}}, schema, raw["kind"], pruned)
    assert pruned == []


def test_a_running_job_keeps_its_approval_its_server_and_a_client_whose_restrictions_are_known(hub, stored):
    assert find_verdict(hub, "running")[0] == "Accepted"
    jobs = {raw["metadata"]["labels"][names.ROLE_LABEL]: raw for raw in select(stored, names.JOB, "running")}
    assert jobs[names.SERVER] in hub.jobs(names.SERVER)
    has_known_restrictions = names.RESTRICTIONS_ANNOTATION in jobs[names.CLIENT]["metadata"]["annotations"]
    assert (jobs[names.CLIENT] in hub.jobs(names.CLIENT)) == has_known_restrictions


def test_every_other_job_keeps_its_state_and_the_sites_decision(hub, stored):
    states = {"suspended": "Suspended", "complete": "Complete", "failed": "Failed"}
    for name, state in states.items():
        status = hub.status(Key(HUB, TEAM, name))
        assert (status["state"], status["progress"]["completedRounds"]) == (state, 2)
        assert find_verdict(hub, name)[0] == "Accepted"
    assert find_verdict(hub, "waiting")[0] == "NeedsApproval"
    [denied] = select(stored, names.SITE_JOB, "denied")
    has_whole_digest = (
        len(denied["spec"]["approval"]["digest"]) == 64
    )  # 0.1 stored 16 digits, so its site is asked again
    assert find_verdict(hub, "denied")[0] == ("Denied" if has_whole_digest else "NeedsApproval")
    assert list_containers(hub, "waiting", names.CLIENT) == list_containers(hub, "denied", names.CLIENT) == []


@pytest.mark.parametrize(("name", "change"), [("suspended", {"suspend": False}), ("failed", {"resumeAfterAttempt": 1})])
def test_a_stopped_job_resumes_under_its_approval_with_the_current_server(hub, stored, name, change):
    key = Key(HUB, TEAM, name)
    hub.edit(key, **change)
    for _ in range(2):
        hub.settle()
        hub.start_pods()
    assert (hub.status(key)["attempt"], find_verdict(hub, name)[0]) == (2, "Accepted")

    [server] = list_containers(hub, name, names.SERVER)
    assert server["image"] == hub.settings.server_image
    assert {"name": COMPLETED_ROUNDS_VARIABLE, "value": "2"} in server["env"]
    [client] = list_containers(hub, name, names.CLIENT)
    [approved] = select(stored, names.SITE_JOB, name)
    assert client["image"] == approved["spec"]["trainer"]["image"]
    claims = (select(objects, names.VOLUME_CLAIM, name) for objects in (stored, hub.objects.values()))
    assert len({claim["metadata"]["uid"] for found in claims for claim in found}) == 1


def test_an_approval_covers_no_other_image(hub):
    key = Key(HUB, TEAM, "suspended")
    trainer = hub.objects[names.FEDERATED_JOB.name, TEAM, key.name]["spec"]["trainer"]
    hub.edit(key, trainer={**trainer, "image": "fedjob-runtime:rebuilt"}, suspend=False)
    hub.settle()
    assert find_verdict(hub, key.name)[0] == "NeedsApproval"
    hub.approve_all()
    for _ in range(2):
        hub.settle()
        hub.start_pods()
    assert [client["image"] for client in list_containers(hub, key.name, names.CLIENT)] == ["fedjob-runtime:rebuilt"]


def test_the_site_keeps_its_limits(hub):
    spec = hub.objects[names.FEDERATED_JOB.name, TEAM, "waiting"]["spec"]
    hub.submit("too-long", **{**spec, "workflow": {"rounds": 6}})
    hub.settle()
    reason, message = find_verdict(hub, "too-long")
    assert reason == "Refused"
    assert "6 exceeds 5" in message
