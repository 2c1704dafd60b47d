"""What a script's tensors hold after each `receive`, and after its loop."""

import sys

import numpy as np
import pytest
import torch

from fedjob import FLModel
from fedjob.client.client import Client

pytestmark = pytest.mark.integration


def joined(server, model):
    return Client(model, config_file=str(server.run.keys / "a.json"))


def test_every_receive_gives_the_global_model_and_changes_only_its_target(host):
    server, size, kept = host(["a"], workflow={"rounds": 3}), 400_000, []
    one, two = {"w": np.zeros(size, np.float32)}, torch.nn.ParameterDict({"w": torch.ones(size)})
    with joined(server, one) as client:
        for number in range(3):
            first = client.receive(into=one)
            one["w"] += 100
            kept.append(client.receive().params["w"])
            assert (one["w"] == number + 100).all()
            client.receive(into=two)
            assert (two["w"] == number).all()
            two["w"].data += 7
            assert client.receive(into=one) is first
            downloaded = client._session.rank._gate.counters.bytes_down
            client.receive(into=one)
            assert client._session.rank._gate.counters.bytes_down == downloaded, (
                "an unchanged model is not downloaded again"
            )
            assert (one["w"] == number).all()
            assert (two["w"] == number + 7).all()
            one["w"] += 1
            assert client.send(FLModel(params=one)).accepted
    assert [set(each.tolist()) for each in kept] == [{0}, {1}, {2}]


def loop(client, model):
    while client.is_running():
        client.receive(into=model)
        if client.get_task_name() == "train":
            model["w"] += 1
        client.send(FLModel(params=model, metrics={"score": 1}))


def looks(client, model):
    loop(client, model)
    return model["w"][0]


def deletes(client, model):
    loop(client, model)
    del model


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("script", "evaluate", "warned"),
    [(looks, False, ["NotFinalModel"]), (looks, True, []), (loop, False, []), (deletes, False, [])],
)
def test_only_a_script_that_uses_a_local_model_after_its_loop_is_told(host, script, evaluate, warned):
    server = host(["a"], workflow={"rounds": 2, "options": {"evaluate": evaluate}})
    with joined(server, {"w": np.zeros(1)}) as client:
        assert script(client, {"w": np.zeros(1)}) in (None, 2)
    assert server.wait() == 0
    assert [warning["reason"] for warning in server.status["warnings"]] == warned


def loads_by_hand(client, model, *, copies):
    while client.is_running():
        model.load_state_dict(client.receive().params)
        model.bias.data += 1
        state = {name: each.clone() if copies else each for name, each in model.state_dict().items()}
        client.send(FLModel(params=state if client.get_task_name() == "train" else None, metrics={"score": 1}))
    return model.state_dict()


@pytest.mark.sample(1)
@pytest.mark.parametrize(("known_by", "evaluate"), [("init", False), ("send", False), ("send", True)])
def test_a_module_that_the_script_loads_itself_is_known_by_its_state_dict(host, known_by, evaluate):
    server, model = host(["a"], workflow={"rounds": 2, "options": {"evaluate": evaluate}}), torch.nn.Linear(1, 1)
    with joined(server, (model if known_by == "init" else torch.nn.Linear(1, 1)).state_dict()) as client:
        loads_by_hand(client, model, copies=known_by == "init")
    assert server.wait() == 0
    assert [warning["reason"] for warning in server.status["warnings"]] == ([] if evaluate else ["NotFinalModel"])


@pytest.mark.sample(1)
@pytest.mark.parametrize(("imported", "warned"), [(True, ["GpuUnusable"]), (False, [])])
def test_a_gpu_that_pytorch_cannot_use_is_reported(host, monkeypatch, imported, warned):
    monkeypatch.setenv("FEDJOB_GPU", "nvidia")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    if imported:
        pytest.importorskip("torch")
    else:
        monkeypatch.delitem(sys.modules, "torch", raising=False)
    server = host(["a"], workflow={"rounds": 2})
    with joined(server, {"w": np.zeros(1)}) as client:
        loop(client, {"w": np.zeros(1)})
    assert server.wait() == 0
    assert [warning["reason"] for warning in server.status["warnings"]] == warned
    assert ("torch" in sys.modules) == imported
