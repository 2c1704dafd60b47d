"""What scripts written for NVFLARE and Flower rely on, in real jobs."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

import numpy as np
import pytest
from safetensors.numpy import load

if TYPE_CHECKING:
    from conftest import Job

NOTE = """
import json

def note(name, value):
    with open(name, "a") as f:
        f.write(json.dumps(value) + "\\n")
"""

RANK_ZERO = """
import torch.distributed as dist
import fedjob.nvflare.rank_zero as flare

def shared(call):
    box = [call() if rank == 0 else None]
    dist.broadcast_object_list(box)
    return box[0]

dist.init_process_group("gloo")
rank = dist.get_rank()
flare.init(rank)
if rank:
    note("idle", [flare.is_running(), flare.receive()])
while shared(flare.is_running):
    w = shared(flare.receive).params["w"]
    note(f"rank-{rank}", w)
    if rank == 0:
        flare.send(flare.FLModel(params={"w": w + 1}))
dist.destroy_process_group()
"""


@pytest.mark.nightly
def test_rank_0_alone_may_call(new_job: Callable[..., Job]) -> None:
    trainer = {"command": ["python", "train.py"], "processesPerNode": 2}
    model = {"initial": {"object": "builtins:dict(w=5.0)"}}
    job = new_job(NOTE + RANK_ZERO, "a", workflow={"rounds": 2}, trainer=trainer, model=model)
    job.run()
    assert job.seen("rank-0") == job.seen("rank-1") == [5.0, 6.0]
    assert job.seen("idle") == [[False, None]]


SCAFFOLD = """
import copy
import torch
import fedjob.nvflare.scaffold as flare
from fedjob.nvflare import AlgorithmConstants as Keys

net = torch.nn.ParameterDict({name: torch.zeros((), dtype=torch.float64) for name in ("w", "private")})
flare.init(net.state_dict())
curvature, optimum = {"a": (1, 0), "b": (3, 4)}[flare.get_site_name()]
sgd = torch.optim.SGD(net.parameters(), lr=0.1)
(lr,) = flare.get_lr_values(sgd)
steps = flare.PTScaffoldHelper()
steps.init(net)
while flare.is_running():
    controls = flare.receive(into=net).meta[Keys.SCAFFOLD_CTRL_GLOBAL]
    note(flare.get_site_name(), {name: c.item() for name, c in controls.items()})
    received = copy.deepcopy(net)
    steps.load_global_controls(controls)
    both = steps.get_params()
    for _ in range(5):
        sgd.zero_grad()
        sum(curvature / 2 * (y - optimum) ** 2 for y in net.values()).backward()
        sgd.step()
        steps.model_update(net, lr, *both)
    steps.terms_update(net, lr, *both, received)
    flare.send(flare.FLModel(params=net.state_dict(), meta={Keys.SCAFFOLD_CTRL_DIFF: steps.get_delta_controls()}))
"""


@pytest.mark.nightly
def test_scaffold_computes_algorithm_1_of_its_paper(new_job: Callable[..., Job]) -> None:
    job = new_job(NOTE + SCAFFOLD, "ab", workflow={"rounds": 10}, model={"exchange": {"include": ["w"]}})
    run = job.run()
    x, c, c_i, expected = 0.0, 0.0, np.zeros(2), []
    for _ in range(10):
        expected.append({"w": pytest.approx(c)})  # and nothing of the excluded tensor
        y = np.full(2, x)
        for _ in range(5):
            y -= 0.1 * ((y - [0, 4]) * [1, 3] - c_i + c)
        change = (x - y) / (5 * 0.1) - c
        x, c, c_i = y.mean(), c + change.mean(), c_i + change
    assert job.seen("a") == job.seen("b") == expected
    assert load(run.model)["w"] == pytest.approx(x)
    assert x == pytest.approx(3, abs=0.01), "the optimum of both sites; FedAvg drifts to 2.68"


FLOWER = """
import sys
import numpy as np
import fedjob

fedjob.init([np.full(2, float(i)) for i in range(12)])
sites = fedjob.get_config()["sites"]
partition = sites.index(fedjob.get_site_name())
note(fedjob.get_site_name(), [partition, len(sites), sys.prefix])
while fedjob.is_running():
    arrays = fedjob.receive().params
    assert type(arrays) is list
    metrics = {"central": arrays[10][0]} if partition == 0 else {}
    trained = [each + partition * float(os.environ["LR"]) for each in arrays]
    fedjob.send(fedjob.FLModel(params=trained, metrics=metrics))
"""


def test_lists_partitions_run_config_and_central_evaluation_behind_a_shell(new_job: Callable[..., Job]) -> None:
    trainer = {"command": ["sh", "-c", "python train.py"]}
    job = new_job(NOTE + FLOWER, "ba", workflow={"rounds": 2}, trainer=trainer)
    run = job.run("--set", "trainer.env.LR=4")
    assert job.seen("a") + job.seen("b") == [[0, 2, sys.prefix], [1, 2, sys.prefix]]
    assert [each.metrics for each in run.history] == [{"central": 10}, {"central": 12}]
    assert {name: each[0] for name, each in load(run.model).items()} == {str(i): i + 4 for i in range(12)}
