"""A new attempt after a failure, or with other sites: no result of the open round counts for the wrong site or code."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from fedjob.api import config
from fedjob.errors import FedJobError
from fedjob.model import FLModel
from fedjob.server.state import attempts
from fedjob.transport.objects.tensor_file import read_values
from process.test_split_learning import SCRIPT as SPLIT

# Site b fails in the third round while the file `broken` exists, once site a has answered.
SCRIPT = """
import pathlib, time
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(4, np.float32)})
site = fedjob.get_site_name()
while (model := fedjob.receive()) is not None:
    if not fedjob.is_train():
        fedjob.send(fedjob.FLModel(params=model.params) if fedjob.is_submit_model() else fedjob.FLModel(metrics={"m": 1.0}))
        continue
    if (site, model.current_round) == ("b", 2) and pathlib.Path("broken").exists():
        while not pathlib.Path("sent-a-2").exists():
            time.sleep(0.02)
        raise SystemExit(3)
    w = model.params["w"]
    for _ in range(2):
        w = w - np.float32(0.25) * model.correction.apply({"w": w}, {"w": w - np.float32(ord(site) - 96)}, 0.25)["w"]
    fedjob.send(fedjob.FLModel(params={"w": w}))
    pathlib.Path(f"sent-{site}-{model.current_round}").touch()
"""
WORKFLOWS = [
    "FedOpt",
    "Cyclic",
    "SCAFFOLD",
    "FedDyn",
    "FedBuff",
    "CrossSiteEvaluation",
    "Swarm",
    "Gossip",
    "PeerCyclic",
    "aggregators",
]


def job_of(new_job: Callable[..., Any], kind: str, **more: Any) -> Any:
    spec = {"server": {"aggregators": 2, "summation": "InOrder"}} if kind == "aggregators" else {}
    workflow = {"type": "FedAvgM" if spec else kind, "rounds": 4, "quorum": 3, **more}
    return new_job(SCRIPT, "abc", workflow=workflow, failurePolicy={"siteRestarts": 0}, **spec)


def failed(job: Any) -> Any:
    (job / "broken").touch()
    run = job.run(code=1)
    assert len(run.history) == 2, run.story()
    (job / "broken").unlink()
    return job


def with_sites(job: Any, sites: Any, **workflow: Any) -> Any:
    document = job.document()
    document["spec"]["sites"] = [{"name": name} for name in sites]
    document["spec"]["workflow"] |= workflow
    job.write(document)
    return job


@pytest.mark.rotate(4)
@pytest.mark.nightly
@pytest.mark.parametrize("kind", WORKFLOWS)
def test_a_failed_job_that_is_continued_has_the_bytes_of_an_undisturbed_one(new_job, kind: str) -> None:
    assert failed(job_of(new_job, kind)).run("--resume").model == job_of(new_job, kind).run().model


@pytest.mark.rotate(3)
@pytest.mark.nightly
@pytest.mark.parametrize("kind", [kind for kind in WORKFLOWS if kind != "Gossip"])  # whose end averages its models
def test_sites_that_change_in_an_open_round_give_the_bytes_of_a_change_between_rounds(new_job, kind: str) -> None:
    between = job_of(new_job, kind)
    between.run("--set", "workflow.rounds=2")
    run = with_sites(failed(job_of(new_job, kind)), "bcd").run("--resume")
    assert run.model == with_sites(between, "bcd").run("--resume").model
    assert [record.contributors for record in run.history][1:4] == [tuple("abc"), tuple("bcd"), tuple("bcd")]
    assert (
        "a left the job, but contributed to earlier rounds; every remaining site contributed whenever it was selected"
        in run.status["message"]
    )
    assert {site["name"]: site["rounds"]["answered"] for site in run.status["sites"]} == {"b": 4, "c": 4, "d": 2}


@pytest.mark.nightly
def test_no_round_mixes_two_versions_of_a_script(new_job) -> None:
    between, job = job_of(new_job, "FedAvg"), failed(job_of(new_job, "FedAvg"))
    between.run("--set", "workflow.rounds=2")
    for each in (between, job):
        (each / "train.py").write_text((each / "train.py").read_text().replace("range(2)", "range(3)"))
    assert job.run("--resume").model == between.run("--resume").model


@pytest.mark.nightly
def test_gossip_goes_on_without_the_model_of_a_removed_site(new_job) -> None:
    run = with_sites(failed(job_of(new_job, "Gossip")), "bcd").run("--resume")
    assert run.history[-1].details.weights.keys() == set("bcd")


@pytest.mark.nightly
def test_the_only_holder_of_a_model_cannot_be_removed_and_a_lost_model_is_named(new_job) -> None:
    job = failed(job_of(new_job, "Swarm", options={"replicas": 1}))
    with_sites(job, "def").run("--resume", code=1)
    assert "ChangeRefused: spec.sites: only removed sites hold the model; add " in job.output
    run = with_sites(job, "abc").run("--resume")
    assert run.model == job_of(new_job, "Swarm").run().model
    job = failed(job_of(new_job, "Swarm"))
    shutil.rmtree(job / "runs/job-01/state/sites")
    job.run("--resume", code=1)
    assert "ModelLost" in job.output


@pytest.mark.nightly
def test_split_learning_goes_on_with_another_bottom(new_job) -> None:
    script = SPLIT.replace('Path(f"held-{model.current_round}").touch()', "raise SystemExit(3)")
    workflow = {"type": "Split", "rounds": 4, "quorum": 3}
    between, job = (
        new_job(script, ["a", "b", "top"], workflow=workflow, failurePolicy={"siteRestarts": 0}) for _ in "12"
    )
    between.run("--set", "workflow.rounds=2")
    (job / "hold-2").touch()
    job.run(code=1)
    first, second = (with_sites(each, ["a", "c", "top"]).run("--resume") for each in (between, job))
    assert first.model == second.model


def configure(run: Any, attempt: int, sites: str, **workflow: Any) -> None:
    """Write the server's configuration for an attempt with some of the job's sites, as the operator does."""
    path, spec = run.keys / "server.json", run.job.spec
    chosen = tuple(site for site in spec.sites if site.name in sites)
    spec = spec.model_copy(update={"sites": chosen, "workflow": spec.workflow.model_copy(update=workflow)})
    changed = {"job": run.job.model_copy(update={"spec": spec}), "attempt": attempt, "continued_after": attempt - 1}
    config.write(path, config.read_server(path).model_copy(update=changed))


def serve(hosted: Any, attempt: int, sites: str, **workflow: Any) -> None:
    """Stop the server, and start one for a new attempt."""
    hosted.end()
    hosted.puppets.clear()
    configure(hosted.run, attempt, sites, **workflow)
    hosted.serve_again()


def add(puppet: Any, number: int, amount: float) -> None:
    task = puppet.task("Train", number)
    assert puppet.answer(task, FLModel(params={"w": puppet.fetch(task)["w"] + np.float32(amount)})).accepted


@pytest.mark.nightly
def test_a_server_by_itself_repeats_the_open_round_for_other_sites_and_refuses_the_removed_one(host, until) -> None:
    def without_b(run: Any) -> None:
        (run.folder / "state" / attempts.FILE).unlink()
        configure(run, 1, "acd")

    hosted = host("abcd", without_b, workflow={"type": "Cyclic", "rounds": 3, "quorum": 2})
    a, c, d = (hosted.puppet(name) for name in "acd")
    a.offer({"w": np.zeros(1, np.float32)})
    for number in (0, 1):
        for puppet in (a, c, d):
            add(puppet, number, 1)
    add(a, 2, 100)
    add(c, 2, 1000)  # to the model of site a; with b in place of a, it has the same turn

    serve(hosted, 2, "bcd", rounds=1)
    until(lambda: hosted.status["reason"] == "ChangeRefused")
    assert "set it to 2 or more" in hosted.status["message"]

    serve(hosted, 3, "bcd")
    b, c, d = (hosted.puppet(name, attempt=3) for name in "bcd")
    add(b, 2, 10)
    with pytest.raises(FedJobError, match="the job has no such site"):
        hosted.puppet("a", attempt=3).task()
    assert until(lambda: [site for site in "cd" if hosted.site(site)["state"] == "Training"]) == ["c"]
    add(c, 2, 20)
    add(d, 2, 30)
    assert hosted.wait() == 0
    assert read_values(hosted.folder / "model.safetensors")["w"].tolist() == [66]
    assert [record.contributors for record in hosted.history] == [tuple("acd"), tuple("acd"), tuple("bcd")]


@pytest.mark.nightly
@pytest.mark.parametrize("release", ["this", "earlier"])
def test_a_job_that_the_operator_has_failed_asks_again_whom_it_has_left_out(host, release: str) -> None:
    hosted = host("abc", workflow={"rounds": 1, "quorum": 2})
    a, b, _ = (hosted.puppet(name) for name in "abc")
    a.offer({"w": np.zeros(1, np.float32)})
    add(a, 0, 3)
    assert not b.answer(b.task(), FLModel(params={"w": np.full(1, np.nan, np.float32)})).accepted
    if release == "earlier":  # its server has not recorded the job, which may have changed
        (hosted.folder / "state" / attempts.FILE).unlink()

    serve(hosted, 2, "abc")
    a, b, c = (hosted.puppet(name, attempt=2) for name in "abc")
    for puppet in (b, c) if release == "this" else (a, b, c):
        add(puppet, 0, 6)
    assert hosted.wait() == 0
    assert read_values(hosted.folder / "model.safetensors")["w"].tolist() == [5 if release == "this" else 6]


@pytest.mark.nightly
def test_a_job_continues_exactly_once_a_lost_state_is_restored(new_job, tmp_path) -> None:
    script = SCRIPT.replace('params={"w": w}))', 'params={"w": w + (model.keep or {"w": 0})["w"]}, keep={"w": w}))')
    job = new_job(script, [{"name": name, "data": "ct"} for name in "ac"], workflow={"rounds": 2})
    (job / "ct").mkdir()
    job.run("--data", "ct=ct")
    state = job / "runs/job-01/state/sites/a"
    state.rename(tmp_path / "backup")
    resume = ("--resume", "--data", "ct=ct", "--set", "workflow.rounds=3")
    failed = job.run(*resume, code=1)
    assert (failed.status["reason"], len(failed.history)) == ("SiteStateLost", 2)

    shutil.copytree(tmp_path / "backup", state, dirs_exist_ok=True)
    run = job.run(*resume)
    assert run.history[0].data["a"].data == "ct"
    assert not run.status.get("warnings")
    calm = job.run("--data", "ct=ct", "--set", "workflow.rounds=3")
    assert run.history[-1].model_digest == calm.history[-1].model_digest
