"""The final model and the record at a site, with real servers and clients."""

from __future__ import annotations

import csv
import json
import shutil
import subprocess
import threading

import numpy as np
import pytest
from safetensors.numpy import load_file, save_file

from fedjob import FLModel
from fedjob.api.config import RECORD_FILE_VARIABLE, RECORD_VARIABLE
from fedjob.base.text.last_error import last_error
from fedjob.client import session
from fedjob.client.client import Client
from fedjob.client.observers import final_model
from fedjob.telemetry.site_record import of_message
from fedjob.transport.objects.tensor_file import file_digest
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.status import Gone

pytestmark = pytest.mark.integration
MIB = 1 << 20
MODEL = {"w": np.full(MIB, 1 / 3, np.float32)}  # four chunks and a header
POLICY = {
    "outputs": {"claim": "outputs"},
    "pods": {"stateClaim": "state"},
    "rules": [{"name": "all", "images": [{"repository": "localhost/*"}], "inlineCode": "Allow", "workflows": ["FedAvg", "Swarm", "Gossip", "PeerCyclic", "Split", "Alone", "Regression", "Statistics"]}],
}  # fmt: skip
SCRIPT = """
import numpy as np, fedjob, pathlib
out = pathlib.Path(os.environ["FEDJOB_OUTPUT"])
fedjob.init({"w": np.full(300_000, 1 / 3, np.float32), "h": np.ones(3, np.float16)})
def step():
    params = fedjob.receive().params
    fedjob.send(fedjob.FLModel(params={k: v + v.dtype.type(0.01) for k, v in params.items()}, metrics={"m": 1.0}, meta={"num_examples": 1}))
if fedjob.get_site_name() == "counts":
    step(), step()
else:
    while fedjob.is_running():
        step() if fedjob.is_train() else fedjob.send(fedjob.FLModel(metrics={"m": float(fedjob.receive().params["w"][0])}))
    (out / "seen").write_text(str((out.parent / "model.safetensors").exists()))
(out / "model.safetensors").write_text("the script's own")
"""


def record(folder):
    return json.loads((folder / "record.json").read_text())


def run_with_policy(new_job, sites, script=SCRIPT, **spec):
    job = new_job(script, sites, **spec)
    (job / "policy.yaml").write_text(json.dumps(POLICY))
    run = job.run(*(f"--policy={site}=policy.yaml" for site in sites if site != "plain"))
    return run, {site: run.folder / "sites" / site / "fedjob-outputs" for site in sites}


@pytest.mark.nightly
def test_sites_get_the_unrounded_model_through_an_aggregator_however_their_loop_ends(new_job):
    run, at = run_with_policy(
        new_job,
        ["loops", "counts", "plain"],
        workflow={"rounds": 2, "quorum": 3, "options": {"evaluate": True}},
        model={"exchange": {"dtype": "BF16", "losslessDeltas": "Never"}},
        server={"aggregators": 1},
    )
    for site in ("loops", "counts"):
        assert (at[site] / "model.safetensors").read_bytes() == run.model
        found = record(at[site])
        assert (found["rounds"], found["modelDigest"]) == (2, file_digest(run.folder / "model.safetensors"))
        assert found["bytesReceived"] > len(run.model) + 2 * 600_000
        assert sorted(path.name for path in at[site].iterdir()) == ["model.safetensors", "record.json", "script"]
    assert (at["loops"] / "script/seen").read_text() == "True"
    assert [path.name for path in at["plain"].iterdir()] == ["script"]
    assert not run.status["warnings"]


@pytest.mark.parametrize(
    "kind", ["Swarm", *(pytest.param(k, marks=pytest.mark.nightly) for k in ("Gossip", "PeerCyclic"))]
)
def test_sites_copy_a_model_that_the_server_never_has(new_job, kind):
    options = {"publish": False, "evaluate": True, "replicas": 1, "peers": "Relay"}
    run, at = run_with_policy(new_job, ["a", "counts"], workflow={"type": kind, "rounds": 2, "options": options})
    models = [load_file(folder / "model.safetensors") for folder in at.values()]
    assert not (run.folder / "model.safetensors").exists()
    assert len({record(folder)["modelDigest"] for folder in at.values()}) == 1
    assert models[0]["h"].dtype == np.float16
    assert models[1]["w"][0] == pytest.approx(1 / 3 + (0.04 if kind == "PeerCyclic" else 0.02))


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["sampled", "masks", "noise", "ranks", "published"])
def test_every_site_gets_the_bytes_of_the_hub(new_job, tmp_path, kind):
    save_file({"w": np.zeros(300_000, np.float32), "h": np.ones(3, np.float16)}, tmp_path / "start.safetensors")
    initial = {"initial": {"path": str(tmp_path / "start.safetensors")}}
    spec = {
        "sampled": {"workflow": {"rounds": 9, "clientsPerRound": 1, "stopWhen": {"metric": "m", "goal": "Maximize", "value": 0.5}}},
        "masks": {"privacy": {"secureAggregation": "Masks"}},
        "noise": {"privacy": {"differential": {"unit": "Site", "epsilon": 8.0}}, "model": initial},
        "ranks": {"trainer": {"command": ["python", "train.py"], "processesPerNode": 2}},
        "published": {"workflow": {"type": "Swarm", "rounds": 2}},
    }[kind]  # fmt: skip
    sites = ["counts"] if kind == "ranks" else ["a", "b", "c"]
    run, at = run_with_policy(new_job, sites, **{"workflow": {"rounds": 2, "quorum": len(sites)}, **spec})
    rounds = {site: sum(site in each.contributors for each in run.history) for site in sites}
    assert {site: record(folder)["rounds"] for site, folder in at.items()} == rounds
    for folder in at.values():
        assert record(folder)["reason"] == "Late" or (folder / "model.safetensors").read_bytes() == run.model
    assert kind == "sampled" or all(record(folder)["modelDigest"] for folder in at.values())


SPLIT = """
import numpy as np, fedjob
fedjob.init({"w": np.ones(3), "top.w": np.ones(3)})
while fedjob.is_running():
    model = fedjob.receive()
    with model.cut as cut:
        for batch in cut.batches() if cut.is_top else ():
            batch.reply(batch.value)
        if not cut.is_top:
            cut.call(np.ones(3))
        fedjob.send(fedjob.FLModel(params={name: w + 1 for name, w in model.params.items()}))
"""


@pytest.mark.nightly
def test_in_split_learning_a_site_gets_only_its_own_half(new_job):
    workflow = {"type": "Split", "rounds": 2, "options": {"top": "top", "topTensors": ["top.*"]}}
    _, at = run_with_policy(new_job, ["a", "top"], SPLIT, workflow=workflow)
    halves = {site: load_file(folder / "model.safetensors") for site, folder in at.items()}
    assert {site: {name: w[0] for name, w in half.items()} for site, half in halves.items()} == {
        "a": {"w": 3},
        "top": {"top.w": 3},
    }


@pytest.fixture
def keeping(tmp_path, monkeypatch):
    """Return the folder of the clients in this process."""
    (tmp_path / "kept").mkdir()
    monkeypatch.setenv("FEDJOB_MODEL_FOLDER", str(tmp_path / "kept"))
    return tmp_path / "kept"


def joined(server, site="a"):
    return Client(MODEL, config_file=str(server.run.keys / f"{site}.json"))


def train(client):
    while client.is_running():
        client.send(FLModel(params={name: value + 1 for name, value in client.receive().params.items()}))


def test_the_last_keep_outlives_the_state_of_a_complete_job(host, keeping):
    server = host(["a"], workflow={"rounds": 3, "options": {"evaluate": False}})
    with joined(server) as client:
        while client.is_running():
            received = client.receive()
            head = received.keep["head"] + 1 if received.keep else np.ones(2)
            client.send(FLModel(params={"w": received.params["w"] + 1}, keep={"head": head}))
    assert server.wait() == 0
    assert load_file(keeping / "keep.safetensors")["head"].tolist() == [3, 3]


@pytest.mark.nightly
def test_the_last_keep_outlives_a_script_that_crashes_after_its_last_round(host, keeping):
    server = host(["a"], workflow={"rounds": 1})
    client = joined(server)
    client.send(FLModel(params={"w": client.receive().params["w"] + 1}, keep={"head": np.ones(2)}))
    client.shutdown(RuntimeError("the plot of the losses failed"))
    assert load_file(keeping / "keep.safetensors")["head"].tolist() == [1, 1]


@pytest.mark.nightly
def test_a_download_resumes_in_a_new_client_from_a_new_server_without_excluded_tensors(
    host, keeping, tmp_path, monkeypatch
):
    save_file({**MODEL, "secret": np.ones(5, np.float32)}, tmp_path / "start.safetensors")
    model = {"initial": {"path": str(tmp_path / "start.safetensors")}, "exchange": {"include": ["w"]}}
    server, cut, keep = host(["a"], workflow={"rounds": 1}, model=model), threading.Event(), final_model._Download.keep

    def keep_three(download, piece):
        keep(download, piece)
        if piece.offset == 2 * MIB:
            cut.set()
            raise SystemExit  # ends the thread, as a kill would

    with monkeypatch.context() as patch:
        patch.setattr(final_model._Download, "keep", keep_three)
        patch.setattr(threading, "excepthook", lambda _: None)
        first = joined(server)
        first.send(FLModel(params={"w": first.receive().params["w"] + 1}))
        assert cut.wait(60)
        first.shutdown(RuntimeError("killed"))
    assert not (keeping / "model.safetensors").exists()
    before = record(keeping)["bytesReceived"]
    server.popen.kill()
    server.serve_again()
    with joined(server) as second:
        assert not second.is_running()
        assert load_file(keeping / "model.safetensors").keys() == {"w"}
    assert server.wait() == 0
    assert load_file(server.folder / "model.safetensors").keys() == {"w", "secret"}
    assert MIB < record(keeping)["bytesReceived"] - before < 2 * MIB
    assert (record(keeping)["rounds"], server.status["warnings"]) == (1, [])


@pytest.mark.nightly
def test_full_absent_and_silent_sites_are_named_and_the_job_completes(host, keeping, tmp_path, monkeypatch, until):
    save_file(MODEL, tmp_path / "start.safetensors")
    spec = {
        "model": {"initial": {"path": str(tmp_path / "start.safetensors")}},
        "failurePolicy": {"siteLostSeconds": 5},
    }
    workflow = {"rounds": 1, "quorum": 1, "close": "Quorum", "roundTimeoutSeconds": 10}
    server = host(["a", "gone", "silent", "unasked"], workflow=workflow, **spec)
    unasked = server.puppet("unasked")
    gone, silent = (server.puppet(site, wants_model=True) for site in ("gone", "silent"))
    until(lambda: all(each.connection.is_connected() for each in (gone, silent, unasked)))
    gone.connection.close()
    monkeypatch.setattr(shutil, "disk_usage", lambda _: shutil._ntuple_diskusage(MIB, 0, MIB))
    with joined(server) as client:
        train(client)
    offer = silent.connection.wait_for(lambda inbox: inbox.next_offer())
    with pytest.raises(Gone):
        unasked.connection.fetch(wire.Part(name="model", size=offer.size, digest=offer.digest), lambda *_: None)
    assert server.wait() == 0
    assert (record(keeping)["reason"], silent.connection.end.no_model) == ("DiskFull", "TimedOut")
    assert [path.name for path in keeping.iterdir()] == ["record.json"]
    said = {w["sites"][0]: w["message"] for w in server.status["warnings"] if w["reason"] == "ModelNotDelivered"}
    assert said.keys() == {"a", "gone", "silent"}
    assert ("no room" in said["a"], "not connected" in said["gone"], "stopped waiting" in said["silent"]) == (True,) * 3


@pytest.mark.nightly
def test_a_final_model_that_arrives_before_the_last_send_returns_is_kept(host, keeping, monkeypatch, until):
    monkeypatch.setattr(session, "log_receipt", lambda _: until(lambda: record(keeping)["modelDigest"]))
    server = host(["a"], workflow={"rounds": 1})
    weights = {"w": MODEL["w"].copy()}
    with joined(server) as client:
        client.receive(into=weights)
        client.send(FLModel(params=weights))
    assert server.wait() == 0
    assert sorted(path.name for path in keeping.iterdir()) == ["model.safetensors", "record.json"]
    found = record(keeping)
    assert (found["rounds"], found["modelDigest"]) == (1, file_digest(server.folder / "model.safetensors"))


def test_an_author_can_forbid_the_final_model(host, keeping):
    server = host(["a"], workflow={"rounds": 1}, model={"deliver": False})
    with joined(server) as client:
        train(client)
        part = wire.Part(name="model", size=len(server.model), digest=file_digest(server.folder / "model.safetensors"))
        with pytest.raises(Gone):
            client._session.rank._gate.fetch(part, lambda *_: None)
    assert server.wait() == 0
    assert [path.name for path in keeping.iterdir()] == ["record.json"]
    assert (record(keeping)["reason"], record(keeping)["rounds"]) == ("Forbidden", 1)


@pytest.mark.nightly
@pytest.mark.parametrize("known", [1, 3], ids=["behind", "ahead"])
def test_a_new_client_counts_on_from_the_rounds_that_the_server_knows(host, keeping, monkeypatch, known):
    server = host(["a"], workflow={"rounds": 4})
    first = joined(server)
    for _ in range(2):
        first.send(FLModel(params=first.receive().params))
    first.shutdown(RuntimeError("killed"))
    (keeping / "record.json").unlink()
    server.popen.kill()
    server.serve_again()
    monkeypatch.setenv(RECORD_VARIABLE, json.dumps({"rounds": known}))
    with joined(server) as second:
        model = second.receive()
        assert record(keeping)["rounds"] == max(known, 2)
        second.send(FLModel(params=model.params))
        assert record(keeping)["rounds"] == 3
        train(second)
    assert record(keeping)["rounds"] == 4


@pytest.mark.nightly
def test_the_termination_message_has_the_text_of_an_exit_beside_the_record(host, keeping, tmp_path):
    server = host(["a"], script=f"{SCRIPT}import sys\nsys.exit('no test data')\n", workflow={"rounds": 1})
    site, file = server.run.processes["a"], tmp_path / "termination"
    environment = {**site.environment, RECORD_FILE_VARIABLE: str(file)}
    assert subprocess.run(site.command, cwd=site.directory, env=environment, check=False, timeout=120).returncode == 1
    assert (last_error(file.read_text()), of_message(file.read_text()).rounds) == ("SystemExit: no test data", 1)


@pytest.mark.security
def test_after_alone_each_site_keeps_its_own_model(new_job):
    script = SCRIPT.replace("type(0.01)", "type(len(fedjob.get_site_name()))")
    run, outputs = run_with_policy(new_job, ["a", "bb", "plain"], script, workflow={"type": "Alone", "rounds": 2})
    for site in ("a", "bb"):
        assert load_file(outputs[site] / "model.safetensors")["h"].tolist() == [1 + 2 * len(site)] * 3
        assert record(outputs[site])["modelDigest"] == file_digest(run.folder / "models" / site / "model.safetensors")
        assert "missingSites" not in record(outputs[site])


@pytest.mark.nightly
def test_a_site_is_told_how_many_sites_its_model_lacks(new_job):
    script = SCRIPT.replace("def step", "assert fedjob.get_site_name() != 'plain'\ndef step")
    spec = {"workflow": {"rounds": 1, "quorum": 1}, "failurePolicy": {"siteRestarts": 0}}
    _, outputs = run_with_policy(new_job, ["a", "plain"], script, **spec)
    assert record(outputs["a"])["missingSites"] == 1


TABLE = """
import numpy as np, fedjob
fedjob.init()
age = np.arange(41.0) + {"north": 0, "south": 100}[fedjob.get_site_name()]
rare = age + 7000 if fedjob.get_site_name() == "south" else np.where(age < 2, age, np.nan)
table = {"age": age, "rare": rare, "y": age % 7, "sex": ["f", "m"] * 20 + ["f"]}
"""


@pytest.mark.nightly
def test_a_site_keeps_the_coefficients_of_a_regression(new_job):
    names = [f"marker {number}" for number in range(20)]
    script = f"""
import numpy as np, fedjob
fedjob.init()
random = np.random.default_rng(list(fedjob.get_site_name().encode()))
fedjob.fit_regression({{name: random.normal(size=400) for name in ["y", *{names}]}})
"""
    options = {"family": "Linear", "outcome": "y", "predictors": [{"name": name} for name in names]}
    workflow = {"type": "Regression", "rounds": 1, "options": options}
    run, outputs = run_with_policy(new_job, ["north", "south"], script, workflow=workflow)
    for folder in outputs.values():
        assert (folder / "tables.csv").read_bytes() == (run.folder / "tables.csv").read_bytes()


@pytest.mark.security
def test_a_site_keeps_its_own_and_pooled_statistics_but_none_of_another_site(new_job):
    features = [{"name": "age"}, {"name": "rare"}, {"name": "sex", "categories": ["f", "m"]}]
    workflow = {"type": "Statistics", "rounds": 1, "options": {"features": features}}
    run, outputs = run_with_policy(
        new_job, ["north", "south"], TABLE + "fedjob.send_statistics(table)", workflow=workflow
    )
    text = (outputs["north"] / "tables.csv").read_text("utf-8-sig")
    age = next(csv.DictReader(text.splitlines()[1:]))
    assert [float(age[name]) for name in ("Overall: n", "Overall: mean", "north: mean")] == [82, 70, 20]
    assert "sex = f" in text
    for of_south in ("south", "120.0", "7120.0", "7,120"):
        assert of_south in (run.folder / "tables.csv").read_text("utf-8")
        assert of_south not in text
