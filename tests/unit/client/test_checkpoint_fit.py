"""A checkpoint with other dtypes or fewer tied names than the script's model gives the result of one that has the same."""

from __future__ import annotations

import pytest
import torch

import fedjob
from fedjob import api, testing
from fedjob.api import Exchange, FedAvg, Privacy
from fedjob.model.description import Description
from fedjob.model.script_dtypes import abbreviate, look_up
from fedjob.server.final_model import assembled
from fedjob.tensors.tree import in_memory
from fedjob.transport.objects.tensor_file import read_values, write

pytestmark = pytest.mark.usefixtures("_idle_sites")
DIFF = Exchange(params="Diff")
MASKS = Privacy(secure_aggregation="Masks")
JOBS = {
    "Full": (FedAvg(rounds=3), {}),
    "Diff": (FedAvg(rounds=3), {"exchange": DIFF}),
    "Int8Diff": (FedAvg(rounds=3), {"exchange": Exchange(params="Int8Diff")}),
    "16-bit transfer": (FedAvg(rounds=3), {"exchange": Exchange(params="Diff", dtype="BF16")}),
    "include": (FedAvg(rounds=3), {"exchange": Exchange(include=("weight",))}),
    "masks": (FedAvg(rounds=3), {"exchange": DIFF, "privacy": MASKS}),
    "sampling": (FedAvg(rounds=1, clients_per_round=1), {}),
    "FedOpt": (api.FedOpt(rounds=3), {}),
    "Cyclic": (api.Cyclic(rounds=2), {}),
    "Swarm": (api.Swarm(rounds=2), {}),
}


def checkpoint(dtype):
    """Return weights that every dtype holds exactly."""
    return {"weight": (torch.arange(1024.0).reshape(32, 32) % 100 / 64).to(dtype), "bias": torch.ones(32, dtype=dtype)}


def sites(dtype, *, offers=False, sends=None, steps=(1e-4, 2e-4, 1e-2)):
    def train():
        model = torch.nn.Linear(32, 32, dtype=dtype)
        fedjob.init(model.state_dict() if offers else None)
        step = steps["abc".index(fedjob.get_site_name())]
        while fedjob.is_running():
            assert fedjob.receive(into=model) is not None
            model.weight.data += step
            params = {name: each.to(sends or dtype) for name, each in model.state_dict().items()}
            fedjob.send(fedjob.FLModel(params=params, meta={"num_examples": 1}))

    return dict.fromkeys("abc", testing.Script(train))


@pytest.mark.sample(4)
@pytest.mark.parametrize("job", JOBS)
@pytest.mark.parametrize(("trained", "offers"), [(torch.float32, False), (torch.float16, True)])
def test_the_job_adopts_the_dtype_of_the_script(job, trained, offers):
    workflow, options = JOBS[job]
    expected = testing.run(workflow, checkpoint(trained), sites(trained), **options)
    found = testing.run(workflow, checkpoint(torch.bfloat16), sites(trained, offers=offers), **options)
    tolerance = {} if job == "masks" else {"rtol": 0, "atol": 0}  # masked numbers are rounded at random
    torch.testing.assert_close(found.params, expected.params, **tolerance)
    assert found.warnings == expected.warnings


@pytest.mark.parametrize(("stored", "trained"), [(torch.bfloat16, torch.float32), (torch.float32, torch.bfloat16)])
def test_noised_updates_may_have_another_dtype(stored, trained):
    privacy = Privacy.model_validate({"differential": {"unit": "Site", "clip": 1e-4, "epsilon": 8, "delta": 1e-5}})
    result = testing.run(FedAvg(rounds=1), checkpoint(stored), sites(trained), exchange=DIFF, privacy=privacy)
    assert 0 < (result.params["bias"] - 1).abs().max() < 1e-3


def test_an_update_is_noised_although_the_job_has_not_adopted_its_dtype():
    privacy = Privacy.model_validate({"differential": {"unit": "Site", "clip": 0.1, "epsilon": 8, "delta": 1e-5}})
    scripts = sites(torch.bfloat16, sends=torch.float32)
    result = testing.run(FedAvg(rounds=1), checkpoint(torch.bfloat16), scripts, exchange=DIFF, privacy=privacy)
    assert 0 < (result.params["bias"] - 1).abs().max() < 1


@pytest.mark.nightly
def test_a_restarted_server_keeps_the_dtype():
    job = (api.FedOpt(rounds=2), checkpoint(torch.bfloat16), sites(torch.float32))
    whole = testing.run(*job)
    for step in range(whole.calls):
        assert testing.run(*job, faults=testing.Faults(kill_before=frozenset({step}))).file == whole.file


@pytest.mark.parametrize("privacy", [Privacy(), MASKS], ids=["plain", "masks"])
def test_a_16_bit_script_does_not_round_a_float32_model(privacy):
    start = {"weight": torch.full((32, 32), 1.001), "bias": torch.full((32,), 1.001)}
    scripts = sites(torch.bfloat16, steps=(0, 0, 2**-7))
    result = testing.run(FedAvg(rounds=3), start, scripts, exchange=DIFF, privacy=privacy)
    torch.testing.assert_close(result.params, start | {"weight": start["weight"] + 2**-7})


@pytest.mark.parametrize(("trained", "sent"), [(torch.float32, torch.bfloat16), (torch.bfloat16, torch.float32)])
def test_a_script_may_cast_what_it_sends(trained, sent):
    result = testing.run(FedAvg(rounds=1), checkpoint(torch.bfloat16), sites(trained, sends=sent, steps=(1, 1, 1)))
    assert result.params["weight"].equal(checkpoint(trained)["weight"] + 1)


@pytest.mark.parametrize("job", ["Full", "Diff", "masks"])
@pytest.mark.parametrize("sent", [torch.float32, torch.bfloat16])
def test_a_script_that_never_shows_its_model_keeps_small_steps_unless_it_rounds_itself(job, sent):
    def train():
        model = torch.nn.Linear(32, 32)
        fedjob.init()
        while fedjob.is_running():
            model.load_state_dict(fedjob.receive().params)
            model.bias.data += 0.003  # less than half a step of bfloat16
            params = {name: each.to(sent) for name, each in model.state_dict().items()}
            fedjob.send(fedjob.FLModel(params=params, meta={"num_examples": 1}))

    workflow, options = JOBS[job]
    result = testing.run(workflow, checkpoint(torch.bfloat16), dict.fromkeys("abc", testing.Script(train)), **options)
    moved = result.params["bias"].double().mean().item() - 1
    assert moved == (pytest.approx(0.009, abs=0.002) if sent == torch.float32 else 0)


def test_the_final_model_has_trained_tensors_unrounded_beside_the_rest(tmp_path):
    rest = write(tmp_path / "rest", in_memory(checkpoint(torch.bfloat16)))
    trained = {"bias": torch.full((32,), 1.001)}
    final = write(tmp_path / "final", assembled(in_memory(trained), rest, Description()))
    torch.testing.assert_close(read_values(final.path), checkpoint(torch.bfloat16) | trained, rtol=0, atol=0)


def test_the_list_of_dtypes_is_short_and_exact():
    dtypes = {f"layers.{at}.weight": "BF16" for at in range(100)} | {"layers.7.weight": "F32", "norm": "F32"}
    listed = abbreviate(dtypes)
    assert len(listed) == 3
    assert {name: look_up(listed, name) for name in dtypes} == dtypes
    assert not any(look_up(bad, "w") for bad in (None, [], {"w": []}, {"w": "F8_E4M3"}))


@pytest.mark.parametrize("stored", [["0.weight"], ["1.weight"], ["0.weight", "1.weight"]])
@pytest.mark.parametrize("sent", ["state_dict", "named_parameters"])
def test_a_tied_weight_may_have_any_of_its_names(stored, sent):
    def train():
        model = torch.nn.Sequential(torch.nn.Embedding(4, 4), torch.nn.Linear(4, 4, bias=False))
        model[1].weight = model[0].weight
        fedjob.init()
        while fedjob.receive(into=model):
            model[0].weight.data += 1
            fedjob.send(fedjob.FLModel(params=dict(getattr(model, sent)()), meta={"num_examples": 1}))

    result = testing.run(FedAvg(rounds=2), {name: torch.ones(4, 4) for name in stored}, {"a": testing.Script(train)})
    torch.testing.assert_close(result.params, {name: torch.full((4, 4), 3.0) for name in stored})
    assert not result.warnings
