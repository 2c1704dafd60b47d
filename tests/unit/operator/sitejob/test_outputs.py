"""A job's folder on the site's claim, and rounds, bytes and the model in the status of its SiteJob."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any

import pytest
from prometheus_client import CollectorRegistry, generate_latest

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.policy import DataVolume
from fedjob.telemetry.counters import ClientCounters
from fedjob.telemetry.prometheus import ClientSeries
from fedjob.telemetry.site_record import REASONS, SiteRecord, of_message, of_scrape
from fedjob_operator import names
from fedjob_operator.controllers.sitejob.manifests.outputs import folder
from fedjob_operator.resources import link
from fedjob_operator.settings import SITE
from fedjob_operator.site_link.assignments import held
from harness.script_errors import raised

DIGEST = "ab" * 32


def started(world: Any, **policy: Any) -> Any:
    spec = world.objects[(names.SITE_POLICY.name, "team-a", "default")]["spec"]
    world.put(names.SITE_POLICY, "team-a", "default", spec={**spec, **policy})
    world.up(world.submit(sites=[{"name": "a"}], failurePolicy={"onQuorumLost": "Wait"}, model={"deliver": False}))
    (key,) = (key for key in world.store.all_keys() if key.controller == SITE)
    return lambda: world.store.site_job(key).raw


def pod_spec(world: Any) -> Any:
    return world.jobs(names.CLIENT)[-1]["spec"]["template"]["spec"]


def test_counts_outlast_a_crash_and_the_end_names_the_model(world: Any) -> None:
    site_job = started(world, outputs={"claim": "kept"}, pods={"stateClaim": "kept"})
    place = site_job()["status"]["outputs"]
    assert [v["name"] for v in pod_spec(world)["volumes"] if "persistentVolumeClaim" in v] == ["state"]
    paths = [m["subPath"] for m in pod_spec(world)["containers"][0]["volumeMounts"] if "outputs" in m["mountPath"]]
    assert paths == [place["folder"], f"{place['folder']}/script"]
    world.store.scraped[world.script("a")["metadata"]["uid"]] = SiteRecord(2, 20, 99)
    world.end_pod(world.script("a"), 1, raised("ValueError: no", "lib.py") + SiteRecord(3, 30, 40).line())
    world.next_run(timedelta(seconds=30))
    counts = {"rounds": 3, "bytesSent": 30, "bytesReceived": 99}
    assert site_job()["status"]["lastTermination"].endswith("ValueError")
    variables = {each["name"]: each.get("value") for each in pod_spec(world)["containers"][0]["env"]}
    assert site_job()["status"]["progress"] == counts == json.loads(variables["FEDJOB_RECORD"])
    world.end_pod(world.script("a"), 0, SiteRecord(4, 50, 200, 4, DIGEST).line())
    world.settle()
    status = site_job()["status"]
    assert (status["progress"]["rounds"], status["outputs"]) == (4, {**place, "modelDigest": DIGEST})
    notes = {"annotations": {names.ASSIGNMENT_ANNOTATION: DIGEST}}
    told = held({**site_job(), "metadata": {**site_job()["metadata"], **notes}})
    assert told is not None
    assert "run" in told.status
    assert not told.status.keys() & {"progress", "outputs"}


def test_a_site_is_told_of_a_client_that_has_left_no_record(world: Any) -> None:
    site_job = started(world, outputs={"claim": "kept"})
    world.end_pod(world.script("a"), 0)
    world.settle()
    assert site_job()["status"]["outputs"]["message"] == REASONS["NoRecord"]
    spec = SiteJobSpec.model_validate(site_job()["spec"])
    assert link.assignment("a", DIGEST, spec).spec["deliverModel"] is False


def test_a_folder_is_shared_only_by_scripts_that_may_read_the_same(world: Any) -> None:
    raw = started(world)()
    noise = {"differential": {"unit": "Site", "epsilon": 3.0}}
    secret = [{"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "tracking", "key": "token"}}}]

    def of(uid: str = "1", claim: str = "ct", privacy: Any = None, **trainer: Any) -> str:
        spec = {**raw["spec"], "trainer": {**raw["spec"]["trainer"], **trainer}, "privacy": privacy or {}}
        return folder({"uid": uid}, SiteJobSpec.model_validate(spec), DataVolume(name="ct", claim=claim))

    mended = {"train.py": "mended()"}
    assert of() == of(files=mended, image="other.example/image")
    others = [of(), of(uid="2"), of(claim="mri"), of(env=secret), of(privacy=noise), of(privacy=noise, files=mended)]
    assert len(set(others)) == len(others)


@pytest.mark.parametrize("count", ["-1", "1e400", "NaN", "true", '"3"', "9" * 30, "[]"])
def test_forged_records_give_no_count_digest_or_text(count: str) -> None:
    forged = f'{{"siteRecord":{{"rounds":{count},"modelDigest":"../x","reason":"patient 17"}}}}'
    assert of_message(forged) == SiteRecord()
    assert of_scrape(f'fedjob_client_job_rounds_total{{site="a"}} {count}\n') in (None, SiteRecord())


def test_the_operator_reads_the_totals_that_a_client_serves() -> None:
    totals, registry = SiteRecord(3, 2**40 + 1, 7), CollectorRegistry()
    registry.register(ClientSeries("team-a", "digits", "a", ClientCounters(totals=lambda: totals), bool, float))
    assert of_scrape(generate_latest(registry).decode()) == totals
