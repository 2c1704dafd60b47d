"""`fedjob.private` in whole scripts, with the real client and server."""

from __future__ import annotations

import copy
import math
import sys
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional
from torch.utils.data import DataLoader, Subset, TensorDataset, WeightedRandomSampler

import fedjob
from fedjob import FLModel, LocalProtocolError, testing
from fedjob.api import Exchange, FedAvg, FedProx, Privacy
from fedjob.api.accounting import Mechanism, epsilon
from fedjob.api.config import Ranks
from fedjob.errors import ConfigError
from fedjob.privacy.differential_privacy.settings import noise_of
from harness.private_training import Job, Loop, close, epoch, net, privacy, records, sgd, step, with_loss

pytestmark = [pytest.mark.integration, pytest.mark.security]  # importing Opacus takes seconds


# ------------------------------------------------------------------------------------------------------ the mechanism


@pytest.mark.sample(1)
@pytest.mark.usefixtures("fixed_noise")
@pytest.mark.parametrize(("reduction", "micro_batches"), [("mean", 1), ("sum", 1), ("mean", 3), ("mean", 50)])
def test_steps_equal_those_of_opacus_at_equal_noise(
    reduction: str, micro_batches: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    job, loss = Job(privacy=privacy(clip=0.8)), nn.CrossEntropyLoss(reduction=reduction)
    found = job.update(with_loss(loss), loss_reduction=reduction, micro_batches=micro_batches)

    from opacus import GradSampleModule
    from opacus.optimizers import optimizer as theirs

    monkeypatch.setattr(theirs, "_generate_noise", lambda std, reference, **_: torch.full_like(reference, std))
    model, noise = net(), noise_of(job.privacy, 1, 40)
    model[1].inplace = False
    optimizer = theirs.DPOptimizer(
        sgd(model),
        noise_multiplier=noise.multiplier,
        max_grad_norm=0.8,
        expected_batch_size=40,
        loss_reduction=reduction,
    )
    epoch(GradSampleModule(model, loss_reduction=reduction), optimizer, [records().tensors] * 2, loss)
    assert close(found, job.change(model.state_dict()))


def wide() -> nn.Module:
    torch.manual_seed(0)
    return nn.Linear(4, 20_000)


def blank(out: torch.Tensor, _: Any) -> torch.Tensor:
    return (out * 0).mean()


def test_the_noise_is_the_booked_one_and_a_seed_does_not_repeat_it_or_the_batches() -> None:
    job, batches = Job(wide, privacy(batchSize=10, stepsPerRound=4, clip=0.5)), []

    def loop(model: Any, optimizer: Any, loader: Any) -> None:
        torch.manual_seed(0)
        np.random.seed(0)
        seen = []
        for batch in loader:
            seen.append(sorted(batch[0][:, 0].tolist()))
            step(model, optimizer, batch, blank)
        batches.append((seen, torch.rand(4).tolist(), np.random.rand()))

    first, second = job.update(loop), job.update(loop)
    multiplier = float(first.std()) * 10 / (0.5 * math.sqrt(4))
    assert multiplier == pytest.approx(noise_of(job.privacy, 1, 40).multiplier, rel=0.02)
    assert epsilon([Mechanism(multiplier, 0.25, 4)], 1e-5) == pytest.approx(3, rel=0.04)
    assert abs(np.corrcoef(first, second)[0, 1]) < 0.03  # 9 standard errors
    assert all(one != other for one, other in zip(*batches, strict=True)), "batches, dropout and augmentation"


def test_noise_that_is_drawn_ahead_is_used_once(monkeypatch: pytest.MonkeyPatch) -> None:
    from fedjob.training.dp_sgd import noise_supply

    monkeypatch.setattr(noise_supply, "_MOST_AHEAD", 2 * 2**16)
    supply = noise_supply.NoiseSupply()
    steps = np.zeros((3, 300_000))
    for values in steps:
        supply.prepare(len(values))
        for part in np.split(values, [7, 100_000]):
            supply.add_to(part, sigma=2.0, divisor=4)
    supply.close()
    assert steps.std(axis=1) == pytest.approx(0.5, rel=0.02)
    runs = np.lib.stride_tricks.sliding_window_view(steps.flatten(), 3) @ [1, 2.0**24, 2.0**48]
    assert len(np.unique(runs)) == len(runs), "no three numbers in a row occur twice"


def test_the_last_block_of_a_large_tensor_is_noised() -> None:
    def large() -> nn.Module:
        torch.manual_seed(0)
        return nn.Linear(4, 2**18 + 500, bias=False)

    update = Job(large, privacy(stepsPerRound=1)).update(with_loss(blank), records(1))
    assert float(update[-2000:].std()) == pytest.approx(float(update[: 2**20].std()), rel=0.15)


def test_opacus_813_a_weighted_sampler_cannot_change_the_rate() -> None:
    sampler = WeightedRandomSampler([1.0] * 40, 4)
    for dataset, options in (
        (DataLoader(records(), sampler=sampler), {}),
        (sampler, {}),
        (records(), {"sampler": sampler}),
    ):
        with pytest.raises(TypeError, match="fedjob draws the batches itself"):
            Job().update(dataset=dataset, **options)
    sizes = []

    def loop(model: Any, optimizer: Any, loader: Any) -> None:
        for batch in loader:
            sizes.append(len(batch[1]))
            step(model, optimizer, batch)

    Job(privacy=privacy(batchSize=10, stepsPerRound=20)).update(loop, records(4000))  # a hundred times the declared
    assert len(sizes) == 20
    assert np.mean(sizes) == pytest.approx(4000 * 10 / 40, abs=40)  # 6.5 standard errors


@pytest.mark.parametrize("rate", [0.02, 0.5, 0.97])
def test_each_record_is_sampled_independently_at_the_rate(rate: float) -> None:
    from fedjob.training.dp_sgd.loader import poisson_sample

    drawn = np.array([np.bincount(poisson_sample(60, rate), minlength=60) for _ in range(3000)])
    assert drawn.shape == (3000, 60)
    assert drawn.max() == 1
    assert np.abs(drawn.mean(0) - rate).max() < 7 * math.sqrt(rate * (1 - rate) / 3000)
    assert drawn.sum(1).var() == pytest.approx(60 * rate * (1 - rate), rel=0.2)


@pytest.mark.usefixtures("fixed_noise")
def test_opacus_819_the_divisor_does_not_reveal_the_size(caplog: pytest.LogCaptureFixture) -> None:
    job = Job(privacy=privacy(batchSize=10))
    first, *others = (job.update(with_loss(blank), records(count)) for count in (40, 41, 1, 400))
    assert first.abs().min() > 0
    assert all(torch.equal(first, other) for other in others)
    told = [each.getMessage() for each in caplog.records if "declares 40 examples" in each.getMessage()]
    assert [each.split()[4] for each in told] == ["1", "400"]


@pytest.mark.sample(2)
@pytest.mark.usefixtures("fixed_noise")
@pytest.mark.parametrize("value", [1e6, 1e30, math.inf, math.nan])
@pytest.mark.parametrize("autocast", [False, True])
def test_one_record_moves_a_step_by_at_most_the_clip(value: float, autocast: bool) -> None:
    inputs, labels = records(41).tensors
    inputs[40], labels[40] = value, 0
    job = Job(privacy=privacy(stepsPerRound=1, clip=0.01))

    def loop(*made: Any) -> None:
        with torch.autocast("cpu", torch.bfloat16, enabled=autocast):
            epoch(*made, loss=nn.CrossEntropyLoss(reduction="sum"))

    without, with_it = (
        job.update(loop, TensorDataset(inputs[:count], labels[:count]), loss_reduction="sum") for count in (40, 41)
    )
    assert (with_it - without).norm() <= 0.01 * 1.0002


@pytest.mark.usefixtures("fixed_noise")
def test_an_empty_batch_is_a_step_of_noise_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    noise_alone = Job().update(with_loss(blank))
    monkeypatch.setattr("fedjob.training.dp_sgd.loader.poisson_sample", lambda *_: np.empty(0, np.int64))
    nested = [{"x": (x, "text"), "y": int(y)} for x, y in records()]

    def loop(model: Any, optimizer: Any, loader: Any) -> None:
        for batch in loader:
            step(model, optimizer, (batch["x"][0].view(len(batch["y"]), -1), batch["y"]))

    def collate(rows: list[Any]) -> Any:
        return torch.stack([row["x"][0] for row in rows]), torch.tensor([row["y"] for row in rows])

    assert torch.equal(Job().update(loop, nested), noise_alone)
    assert torch.equal(Job().update(epoch, nested, collate_fn=collate), noise_alone)


# ------------------------------------------------------------------------------------------- scripts that are private


def validating(model: Any, optimizer: Any, loader: Any) -> None:
    next(iter(loader))
    for batch in loader:
        model.train()
        out = model(batch[0])
        functional.cross_entropy(out, batch[1], reduction="sum").item()  # only logged
        model.zero_grad()
        functional.cross_entropy(out, batch[1]).backward()
        nn.utils.clip_grad_norm_(model.parameters(), 1e-3)
        optimizer.step()
        model(torch.ones(3, 4))
        model.eval()(torch.ones(5, 4))


def by_closure(model: Any, optimizer: Any, loader: Any) -> None:
    for _ in range(len(loader)):
        inputs, labels = next(iter(loader))
        optimizer.step(lambda: functional.cross_entropy(model(inputs), labels).backward())  # noqa: B023


def sending_a_copy(model: Any, optimizer: Any, loader: Any) -> FLModel:
    epoch(model, optimizer, loader)
    return FLModel(params={name: w.numpy().copy() for name, w in copy.deepcopy(model).state_dict().items()})


def sending_a_difference(model: Any, optimizer: Any, loader: Any) -> FLModel:
    before = copy.deepcopy(model.state_dict())
    epoch(model, optimizer, loader)
    return FLModel("DIFF", {name: w - before[name] for name, w in model.state_dict().items()})


@pytest.mark.usefixtures("fixed_noise")
def test_other_ways_to_write_the_loop_give_the_same_update() -> None:
    expected = Job().update()
    for loop in validating, by_closure, sending_a_copy, sending_a_difference:
        assert close(Job().update(loop), expected), loop.__name__
    assert close(Job().update(num_workers=1), expected)


@pytest.mark.usefixtures("fixed_noise")
@pytest.mark.filterwarnings("error:.*lr_scheduler")
def test_private_may_be_called_once_or_in_each_round_with_schedules_and_kept_state() -> None:
    def script(when: str) -> None:
        model, optimizer = net(), None
        fedjob.init()
        while fedjob.is_running():
            model = net() if when == "new model" else model
            received = fedjob.receive()
            model.load_state_dict(received.params)
            if optimizer is None or when != "once":
                fresh = optimizer is None or when != "again"
                optimizer = torch.optim.Adam(model.parameters()) if fresh else optimizer
                model, optimizer, loader = fedjob.private(model, optimizer, records())
            if received.keep is not None:
                optimizer.load_state_dict(received.keep)
            optimizer.param_groups[0]["lr"] = 0.1
            schedule = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5)
            for batch in loader:
                step(model, optimizer, batch)
                schedule.step()
            fedjob.send(FLModel(params=model.state_dict(), keep=optimizer.state_dict()))
        assert model[1].inplace
        step(model, sgd(model), records().tensors)  # the module is plain again

    job = Job(workflow=FedAvg(rounds=3))
    first, *others = (
        job.change(job.run(lambda: script(when)).params)  # noqa: B023
        for when in ("once", "again", "new optimizer", "new model")
    )
    assert all(close(first, other) for other in others)


@pytest.mark.usefixtures("fixed_noise")
def test_fedprox_adds_its_term_after_the_noise() -> None:
    def loop(model: Any, optimizer: Any, loader: Any) -> None:
        fedjob.receive(into=model).correction.attach(model, optimizer)
        epoch(model, optimizer, loader, blank)

    one_step = Job().update(with_loss(blank)) / 2
    workflow = FedProx.model_validate({"rounds": 1, "options": {"mu": 0.5}})
    assert close(Job(workflow=workflow).update(loop, micro_batches=2), one_step * 1.5)


def with_statistics() -> nn.Module:
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(4, 2), nn.BatchNorm1d(2).requires_grad_(False))


def test_frozen_layers_stay_as_they_are_and_narrow_dtypes_travel() -> None:
    job = Job(lambda: with_statistics().eval(), workflow=FedAvg(rounds=2), exchange=Exchange(dtype="BF16"))
    update = job.update(lambda model, *rest: (model[0].train(), epoch(model, *rest)))
    assert update[:10].abs().max() > 0
    assert not update[10:].any()


BODY = Job(workflow=FedAvg(rounds=2), exchange=Exchange(include=("0.*",)))


def test_a_list_may_not_return_a_trained_tensor_as_it_was_received() -> None:
    def main(rolls_back: bool) -> None:
        model = net()
        model[0].requires_grad_(False)
        made = fedjob.private(model, sgd(model), records())
        received = fedjob.receive().params
        model.load_state_dict(dict(zip(model.state_dict(), received, strict=True)))
        epoch(*made)
        trained = list(model.state_dict().values())
        fedjob.send(FLModel(params=received if rolls_back else [*received[:2], *trained[2:]]))

    def run(rolls_back: bool) -> testing.Result:
        initial, sites = list(net().state_dict().values()), {"a": testing.Script(lambda: main(rolls_back))}
        return testing.run(FedAvg(rounds=1), initial, sites, privacy=privacy(), examples={"a": 40})

    assert run(rolls_back=False).rounds == 1
    with pytest.raises(LocalProtocolError, match="not what private steps have made"):
        run(rolls_back=True)


def test_a_local_head_may_train_privately_and_come_back_from_kept_state() -> None:
    def main() -> None:
        model, optimizer, loader = fedjob.private(model := net(), sgd(model), records())
        while received := fedjob.receive(into=model):
            if received.keep:
                model[2].load_state_dict(received.keep)
            head = copy.deepcopy(model[2].state_dict())
            epoch(model, optimizer, loader)
            fedjob.send(FLModel(params=model.state_dict(), keep=head))

    assert BODY.run(main).rounds == 2


@pytest.mark.parametrize("asked", [Privacy(), Privacy.model_validate({"differential": {"unit": "Site", "epsilon": 9}})])
def test_the_same_script_trains_plainly_without_the_unit_record(asked: Privacy) -> None:
    def main() -> None:
        model, optimizer, loader = fedjob.private(model := net(), original := sgd(model), records(), batch_size=16)
        assert optimizer is original
        assert [len(labels) for _, labels in loader] == [16, 16, 8]
        fedjob.receive(into=model)
        epoch(model, optimizer, loader)
        fedjob.send(FLModel(params=model.state_dict()))

    accept = () if asked.differential else ("NotPrivate",)
    assert Job(privacy=asked, accept=accept).run(main).rounds == 1


def test_a_private_script_fails_a_job_without_noise() -> None:
    with pytest.raises(fedjob.JobFailed, match="NotPrivate"):
        Job(privacy=Privacy()).update()


def test_a_dataset_that_is_too_large_for_delta_fails_whatever_the_job_declares() -> None:
    with pytest.raises(fedjob.JobFailed, match="DeltaTooLarge"):
        Job(privacy=privacy(delta=0.01)).update(dataset=records(100))


# --------------------------------------------------------------------------------------------- scripts that are not


def twice(model: Any, optimizer: Any, loader: Any) -> None:
    batch = next(iter(loader))
    step(model, optimizer, batch)
    step(model, optimizer, batch)


def accumulating(model: Any, optimizer: Any, loader: Any) -> None:
    for at, (inputs, labels) in enumerate(loader):
        functional.cross_entropy(model(inputs), labels).backward()
        if at % 2:
            optimizer.step()


def rejecting(model: Any, optimizer: Any, loader: Any) -> None:
    inputs, labels = next(iter(loader))
    functional.cross_entropy(model(inputs), labels).backward()
    epoch(model, optimizer, loader)


def two_backward_passes(model: Any, optimizer: Any, loader: Any) -> None:
    for inputs, labels in loader:
        for _ in range(2):
            functional.cross_entropy(model(inputs), labels).backward()
        optimizer.step()


def with_a_gradient_penalty(model, optimizer, loader):
    for inputs, labels in loader:
        loss = functional.cross_entropy(model(inputs.requires_grad_()), labels)
        (slopes,) = torch.autograd.grad(loss, inputs, create_graph=True)
        (loss + slopes.square().sum()).backward()
        optimizer.step()


def dangling_forward(model: Any, optimizer: Any, loader: Any) -> None:
    for batch in loader:
        model(batch[0])
        step(model, optimizer, batch)


def scaled(model: Any, optimizer: Any, loader: Any) -> None:
    scaler = torch.amp.GradScaler("cpu")
    for inputs, labels in loader:
        scaler.scale(functional.cross_entropy(model(inputs), labels)).backward()
        scaler.step(optimizer)
        scaler.update()


def plain_step(model: Any) -> None:
    step(model, sgd(model), records().tensors)


def editing(model: Any, optimizer: Any, loader: Any) -> None:
    for at, batch in enumerate(loader):
        step(model, optimizer, batch)
        model[0].bias.data += batch[0].mean() * (at == 0)


def sending_another(*made: Any) -> FLModel:
    epoch(*made)
    plain_step(other := net())
    return FLModel(params=other.state_dict())


def rolling_back(model: Any, *rest: Any) -> FLModel:
    received = copy.deepcopy(model.state_dict())
    epoch(model, *rest)
    return FLModel(params=received)


def rolling_back_a_bias(model: Any, *rest: Any) -> FLModel:
    received = rolling_back(model, *rest).params
    return FLModel(params=model.state_dict() | {"2.bias": received["2.bias"]})


def sending_zeros(model: Any, *rest: Any) -> FLModel:
    epoch(model, *rest)
    return FLModel("DIFF", {name: torch.zeros_like(w) for name, w in model.state_dict().items()})


def old_iterator(model: Any, optimizer: Any, loader: Any) -> None:
    step(model, optimizer, next(old := iter(loader)))
    epoch(model, optimizer, loader)
    step(model, optimizer, next(old))


WRONG_LOOPS: dict[str, tuple[Loop, str]] = {
    "no step": (lambda *_: None, "has 0 of its 2 private steps"),
    "early stop": (lambda m, o, loader: step(m, o, next(iter(loader))), "has 1 of its 2 private steps"),
    "two epochs": (lambda *made: (epoch(*made), epoch(*made)), "2 steps are taken"),
    "old iterator": (old_iterator, "2 steps are taken"),
    "own loader": (lambda m, o, _: epoch(m, o, DataLoader(records(), 20)), "without a new batch"),
    "two steps on a batch": (twice, "without a new batch"),
    "other data": (lambda m, o, loader: [step(m, o, records(7).tensors) for _ in loader], "inputs of 7 rows"),
    "cached batches": (lambda m, o, loader: epoch(m, o, list(loader)), r"got no step\(\)"),
    "accumulation": (accumulating, r"got no step\(\)"),
    "rejected batch": (rejecting, r"got no step\(\)"),
    "no backward": (lambda _m, o, loader: [o.step() for _ in loader], "without gradients"),
    "two backward passes": (two_backward_passes, "differentiated twice"),
    "gradient penalty": (with_a_gradient_penalty, "differentiated twice"),
    "dangling forward": (dangling_forward, "without a backward pass"),
    "eval mode": (lambda m, *rest: epoch(m.eval(), *rest), r"call model.train\(\)"),
    "scaler": (scaled, "GradScaler"),
    "original optimizer": (lambda m, o, loader: epoch(m, o.original_optimizer, loader), "original optimizer"),
    "second optimizer": (lambda m, _, loader: epoch(m, sgd(m), loader), r"got no step\(\)"),
    "plain step before": (lambda m, *rest: (plain_step(m), epoch(m, *rest)), "not what private steps have made"),
    "plain step after": (lambda m, *rest: (epoch(m, *rest), plain_step(m)), "changed outside the private optimizer"),
    "edit between steps": (editing, "0.bias changed outside the private optimizer"),
    "another model": (sending_another, "not what private steps have made"),
    "summed loss": (with_loss(nn.CrossEntropyLoss(reduction="sum")), "pass loss_reduction='sum'"),
    "own summed loss": (with_loss(lambda out, _: out.square().sum()), "pass loss_reduction='sum'"),
    "class weights": (with_loss(nn.CrossEntropyLoss(torch.tensor([1.0, 9.0]))), "divides by a total"),
    "rollback": (rolling_back, "not what private steps have made"),
    "rollback of one tensor": (rolling_back_a_bias, r"the sent 2\.bias is not"),
    "difference of zero": (sending_zeros, "not what private steps have made"),
}


@pytest.mark.parametrize("case", WRONG_LOOPS)
def test_a_loop_that_would_break_the_guarantee_is_refused(case: str) -> None:
    loop, message = WRONG_LOOPS[case]
    with pytest.raises(LocalProtocolError, match=message):
        Job().update(loop)


def test_batch_statistics_are_refused() -> None:
    with pytest.raises(LocalProtocolError, match=r"BatchNorm must stay in eval\(\) mode"):
        Job(with_statistics).update()

    def validating_first(model: Any, *rest: Any) -> None:
        model(records().tensors[0])
        model[1].eval()
        epoch(model, *rest)

    with pytest.raises(LocalProtocolError, match=r"the sent 1\.running_mean is not"):
        Job(with_statistics).update(validating_first)


@pytest.mark.parametrize("skips", [False, True])
def test_a_local_head_that_trains_without_noise_is_refused(skips: bool) -> None:
    def main() -> None:
        model, optimizer, loader = fedjob.private(model := net(), sgd(model), records())
        while received := fedjob.receive(into=model):
            if received.current_round == 0:
                step(model, sgd(model[2]), records().tensors)
            epoch(model, optimizer, loader)
            if skips and received.current_round == 0:
                fedjob.skip("not today")
            else:
                fedjob.send(FLModel(params=model.state_dict()))

    sites = {"a": testing.Script(main), "b": testing.Script(lambda: honest(BODY))}
    with pytest.raises(LocalProtocolError, match=r"2\.\w+.* changed after fedjob.private"):
        testing.run(
            FedAvg(rounds=2, quorum=1), net().state_dict(), sites,
            privacy=privacy(), examples=dict.fromkeys(sites, 40), exchange=BODY.exchange,
        )  # fmt: skip


def honest(job: Job) -> None:
    made = fedjob.private(model := job.model(), sgd(model), records())
    while fedjob.receive(into=model):
        epoch(*made)
        fedjob.send(FLModel(params=model.state_dict()))


def test_no_step_is_taken_before_a_round_or_for_a_second_call_in_it() -> None:
    def main() -> None:
        made = fedjob.private(model := net(), sgd(model), records())
        with pytest.raises(LocalProtocolError, match=r"call fedjob.receive\(\) first"):
            epoch(*made)
        fedjob.receive(into=model)
        epoch(*made)
        fedjob.receive()
        with pytest.raises(LocalProtocolError, match="steps are taken"):
            epoch(*fedjob.private(model, sgd(model), records()))
        fedjob.send(FLModel(params=model.state_dict()))

    assert Job().run(main).rounds == 1


def used(model: nn.Module) -> Any:
    step(model, optimizer := torch.optim.SGD(model.parameters(), momentum=0.9), records().tensors)
    return optimizer


def stream() -> Iterator[Any]:
    yield from records()


WRONG_ARGUMENTS: dict[str, tuple[Callable[[nn.Module], Any], str]] = {
    "BatchNorm": (lambda m: fedjob.private(m.append(nn.BatchNorm1d(2)), sgd(m), records()), r"3 \(BatchNorm1d\) mixes"),
    "LSTM": (lambda m: fedjob.private(m.append(nn.LSTM(2, 2)), sgd(m), records()), "ModuleValidator.fix"),
    "bfloat16": (lambda m: fedjob.private(m.bfloat16(), sgd(m), records()), "keep trained parameters in float32"),
    "DataParallel": (lambda m: fedjob.private(nn.DataParallel(m), sgd(m), records()), "expected the plain module"),
    "LBFGS": (lambda m: fedjob.private(m, torch.optim.LBFGS(m.parameters()), records()), "reads the loss"),
    "other parameters": (lambda m: fedjob.private(m[0], sgd(m), records()), "of the model, and no others"),
    "used optimizer": (lambda m: fedjob.private(m, used(m), records()), "state from steps without noise"),
    "swapped": (lambda m: fedjob.private(sgd(m), m, records()), "expected a torch.nn.Module"),
    "stream": (lambda m: fedjob.private(m, sgd(m), stream()), "with a length and an index"),
    "tensors": (lambda m: fedjob.private(m, sgd(m), records().tensors), "TensorDataset"),
    "no records": (lambda m: fedjob.private(m, sgd(m), []), "dataset is empty"),
    "oversampled": (lambda m: fedjob.private(m, sgd(m), Subset(records(), [0, 1, 1])), "repeats records"),
    "batch size": (lambda m: fedjob.private(m, sgd(m), records(), batch_size=8), "differential.batchSize"),
    "reduction": (lambda m: fedjob.private(m, sgd(m), records(), loss_reduction="none"), "'mean' or 'sum'"),
    "parts": (lambda m: fedjob.private(m, sgd(m), records(), micro_batches=0), "micro_batches is 0"),
}


@pytest.mark.parametrize("case", WRONG_ARGUMENTS)
def test_what_cannot_be_trained_privately_is_refused_at_once(case: str) -> None:
    call, message = WRONG_ARGUMENTS[case]
    with pytest.raises((TypeError, ValueError), match=message):
        Job().run(lambda: call(net()))


def test_several_ranks_and_patched_trainers_are_refused() -> None:
    from fedjob.training.exchange import ModelExchange

    def as_two_ranks() -> None:
        fedjob.init().ranks = Ranks(world_size=2)
        honest(Job())

    with pytest.raises(ValueError, match="trains with 2 processes"):
        Job().run(as_two_ranks)
    with pytest.raises(LocalProtocolError, match=r"write the loop with fedjob\.private"):
        Job().run(ModelExchange)  # as the patches of Lightning and Hugging Face do


def test_opacus_is_named_if_it_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "opacus", None)
    with pytest.raises(ConfigError, match=r"install fedjob\[privacy\]"):
        Job().update()


def test_a_loop_that_trains_in_the_final_evaluation_takes_no_step_there():
    scored = []

    def main():
        model = net()
        made = fedjob.private(model, sgd(model), records())
        while fedjob.receive(into=model):
            before = model[0].weight.clone()
            epoch(*made)
            scored.append(torch.equal(before, model[0].weight))
            fedjob.send(FLModel(params=model.state_dict(), metrics={"score": 1.0}))

    sent = privacy().model_copy(update={"metrics": "Send"})
    result = Job(privacy=sent, workflow=FedAvg(rounds=2, options={"evaluate": True})).run(main)
    assert scored == [False, False, True]
    assert (result.history[-1].kind, result.history[-1].metrics, result.warnings) == ("Evaluate", {"score": 1.0}, ())
