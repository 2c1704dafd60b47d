"""Simulated sites take turns: none sees another's PyTorch settings, and a waiting one holds no GPU cache."""

import contextlib
from collections import OrderedDict

import pytest
import torch
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode

import fedjob
import fedjob.split
from fedjob import testing
from fedjob.api import FedAvg, Split
from fedjob.client.process import turn

pytestmark = pytest.mark.usefixtures("_idle_sites")


class Negating(TorchFunctionMode):
    """Changes the result of `torch.ones`."""

    def __torch_function__(self, func, types, args=(), kwargs=None):
        """Negate it."""
        result = func(*args, **(kwargs or {}))
        return -result if func is torch.ones else result


class Doubling(TorchDispatchMode):
    """Changes the result of `torch.ones`."""

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        """Double it."""
        result = func(*args, **(kwargs or {}))
        return 2 * result if func is torch.ops.aten.ones.default else result


@contextlib.contextmanager
def default_device_left_set():
    torch.set_default_device("meta")
    yield


SETTINGS = {
    "no_grad": torch.no_grad,
    "inference_mode": torch.inference_mode,
    "autocast": lambda: torch.autocast("cpu", torch.float16),
    "function mode": Negating,
    "dispatch mode": Doubling,
    "device": lambda: torch.device("meta"),
    "default device": default_device_left_set,
    "saved tensors": lambda: torch.autograd.graph.saved_tensors_hooks(torch.zeros_like, lambda saved: saved),
}


def behavior():
    """Return what the thread's settings make of a small computation."""
    weight = torch.ones(1, 1, requires_grad=True)
    product = weight @ weight
    if product.is_meta:
        return "meta", torch.get_default_device()
    gradient = torch.autograd.grad(product, weight)[0].item() if product.requires_grad else None
    return weight.item(), gradient, product.dtype, product.is_inference()


@pytest.mark.parametrize("crashes", [{}, {6: testing.Crash("a")}])
@pytest.mark.parametrize("setting", SETTINGS)
def test_a_site_keeps_its_settings_to_itself(setting, crashes):
    default, own, others = behavior(), [], []

    def script(context, seen):
        with context():
            seen.append(behavior())
            while fedjob.is_running():
                params = fedjob.receive().params
                seen.append(behavior())
                fedjob.send(fedjob.FLModel(params=params))

    sites = {
        "a": testing.Script(lambda: script(SETTINGS[setting], own)),
        "b": testing.Script(lambda: script(contextlib.nullcontext, others)),
    }
    testing.run(FedAvg(rounds=2), {"w": torch.zeros(1).numpy()}, sites, faults=testing.Faults(crashes=crashes))
    assert len(set(own)) == 1
    assert own[0] != default
    assert set(others) == {default} == {behavior()}


def test_the_caller_keeps_its_settings():
    seen = []

    def client(model):
        seen.append(torch.is_grad_enabled())
        return model

    with torch.inference_mode():
        testing.run(FedAvg(rounds=1), {"w": torch.zeros(1)}, {"a": client})
        assert torch.is_inference_mode_enabled()
        assert not torch.is_grad_enabled()
    assert seen == [True]


@pytest.mark.integration
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(3))
def test_parallel_sites_of_split_learning_run_backward_in_their_own_turn(seed):
    multithreaded = []

    def network():
        return torch.nn.Sequential(OrderedDict(bottom=torch.nn.Linear(2, 2), top=torch.nn.Linear(2, 1)))

    def script():
        model = network()
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        while fedjob.is_running():
            with fedjob.receive(into=model).cut as cut:
                if cut.is_top:
                    fedjob.split.serve(cut, model.top, optimizer.step)
                    fedjob.send(fedjob.FLModel(params=model.top.state_dict(prefix="top."), metrics={}))
                    continue
                model.top = fedjob.split.Remote(cut)
                for _ in range(3):
                    loss = model(torch.ones(4, 2)).square().mean()
                    multithreaded.append(torch.autograd.is_multithreading_enabled())
                    loss.backward()
                    optimizer.step()
                fedjob.send(fedjob.FLModel(params=model.state_dict()))

    workflow = Split(rounds=2, options={"top": "lab", "bottoms": "Parallel"})
    sites = dict.fromkeys(["a", "b", "c", "lab"], testing.Script(script))
    testing.run(workflow, network().state_dict(), sites, faults=testing.Faults(seed=seed))
    assert multithreaded == [False] * 18
    assert torch.autograd.is_multithreading_enabled()
    assert torch._C._current_graph_task_id() == -1


@pytest.mark.parametrize("uses_gpu", [False, True])
def test_a_site_frees_its_gpu_cache_before_the_next_one_works(uses_gpu, tmp_path, monkeypatch):
    requests, said_before = tmp_path / turn.REQUESTS, []
    requests.touch()
    (tmp_path / "a").write_bytes(b"1")  # its next turn
    monkeypatch.setattr(torch.cuda, "is_initialized", lambda: uses_gpu)
    monkeypatch.setattr(torch.cuda, "empty_cache", lambda: said_before.append(requests.read_text()))
    with turn.Turn(tmp_path, "a", None).given_up():
        assert turn.RESTS in requests.read_text()
    assert said_before == ([""] if uses_gpu else [])
