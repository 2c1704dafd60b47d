"""Optimizers and schedules continue in a new process, under the settings of its script."""

import io

import pytest
import torch
from torch.optim import lr_scheduler as schedules

from fedjob.training.optimizer_state import Optimization


class WarmUp(schedules.LRScheduler):
    """Holds another scheduler and a function, as the popular warm-up wrappers do."""

    def __init__(self, optimizer, then):
        self.then, self.share = then, lambda step: (step + 1) / 3
        super().__init__(optimizer)

    def get_lr(self):
        """Rise for three steps."""
        if self.last_epoch < 3:
            return [each * self.share(self.last_epoch) for each in self.base_lrs]
        self.then.step()
        return self.then.get_last_lr()


SCHEDULES = {
    "cosine": lambda o, _, n: schedules.CosineAnnealingLR(o, n),
    "one cycle": lambda o, rate, n: schedules.OneCycleLR(o, rate, total_steps=n),
    "function": lambda o, _, n: schedules.LambdaLR(o, lambda step: 1 - step / n),
    "milestones": lambda o, _, n: schedules.MultiStepLR(o, [n // 3, n - 2]),
    "cyclic": lambda o, rate, n: schedules.CyclicLR(o, rate / 10, rate, n // 2),
    "sequence": lambda o, _, n: schedules.SequentialLR(
        o, [schedules.LinearLR(o, total_iters=2), schedules.LambdaLR(o, lambda step: 1 - step / n)], [2]
    ),
    "chain": lambda o, _, n: schedules.ChainedScheduler(
        [schedules.ExponentialLR(o, 0.9), schedules.PolynomialLR(o, n)]
    ),
    "wrapper": lambda o, _, n: WarmUp(o, schedules.CosineAnnealingLR(o, n)),
    "none": lambda *_: None,
}


class Training:
    """What a script builds."""

    def __init__(self, schedule="none", rate=0.1, steps=6, kind=torch.optim.Adam, layers=(0, 1), **options):
        torch.manual_seed(0)
        self.module = torch.nn.Sequential(torch.nn.Linear(2, 2), torch.nn.Linear(2, 1))
        self.optimizer = kind([each for at in layers for each in self.module[at].parameters()], rate, **options)
        self.scheduler = SCHEDULES.get(schedule, schedule)(self.optimizer, rate, steps)
        self.state = Optimization(self.module, [self.optimizer], [self.scheduler] if self.scheduler else [])

    def train(self, steps, *metrics):
        """Return the rate of each step."""
        rates = []
        for _ in range(steps):
            rates.append(self.optimizer.param_groups[0]["lr"])
            self.module.zero_grad()
            self.module(torch.ones(2)).square().backward()
            self.optimizer.step()
            if self.scheduler:
                self.scheduler.step(*metrics)
        return rates

    def resume(self, other, without=None):
        """Continue another training, as a new process would."""
        file = io.BytesIO()
        torch.save({key: value for key, value in other.state.read().items() if key != without}, file)
        self.module.load_state_dict(other.module.state_dict())
        return self.state.restore(torch.load(io.BytesIO(file.getvalue()), weights_only=True))


@pytest.mark.parametrize("without", [None, "settings"], ids=["now", "earlier version"])
@pytest.mark.parametrize("schedule", SCHEDULES)
def test_the_same_script_continues_bit_for_bit(schedule, without):
    whole, first, second = (Training(schedule, steps=9) for _ in range(3))
    rates = first.train(4)
    assert second.resume(first, without) == []
    assert rates + second.train(5) == whole.train(9)
    assert torch.equal(second.module[0].weight, whole.module[0].weight)


@pytest.mark.sample(16)
@pytest.mark.parametrize("without", [None, "settings"], ids=["now", "earlier version"])
@pytest.mark.parametrize("change", [{"steps": 14}, {"rate": 0.003}, {"steps": 14, "rate": 0.003}], ids=str)
@pytest.mark.parametrize("schedule", SCHEDULES)
def test_a_changed_schedule_continues_as_if_it_had_always_applied(schedule, change, without):
    first, second, whole = Training(schedule), Training(schedule, **change), Training(schedule, **change)
    done, total = (6, 14) if "steps" in change else (4, 6)
    first.train(done)
    assert second.resume(first, without) == []
    assert second.train(total - done) == whole.train(total)[done:]
    assert second.optimizer.state[second.module[0].weight]["step"] == total


def test_a_fresh_optimizer_takes_its_rate_from_a_state_whose_settings_lack_it():
    whole, first, second = (Training("chain", steps=9) for _ in range(3))
    rates = first.train(4)
    saved = first.state.read()
    del saved["settings"]["rates"], saved["settings"]["checksums"]
    assert Optimization(second.module, [second.optimizer], [second.scheduler], fresh=True).restore(saved) == []
    assert not second.optimizer.state
    assert rates + second.train(5) == whole.train(9)


def test_a_plateau_keeps_its_cuts_under_a_new_rate_and_patience():
    def plateau(patience):
        return lambda optimizer, *_: schedules.ReduceLROnPlateau(optimizer, factor=0.5, patience=patience)

    first, second = Training(plateau(0)), Training(plateau(5), rate=0.4, weight_decay=0.2)
    assert first.train(3, 1.0) == [0.1, 0.1, 0.05]
    second.resume(first)
    assert second.train(3, 1.0) == [0.1] * 3
    assert (second.scheduler.best, second.optimizer.param_groups[0]["weight_decay"]) == (1.0, 0.2)


def test_moments_follow_their_parameters_when_more_of_them_train():
    first, second = Training(layers=[1]), Training()
    first.train(2)
    assert second.resume(first) == []
    second.train(1)
    assert [int(second.optimizer.state[layer.weight]["step"]) for layer in second.module] == [1, 3]


def test_a_group_that_training_has_added_returns():
    first, second = Training(layers=[1]), Training(layers=[1])
    first.optimizer.add_param_group({"params": first.module[0].parameters(), "lr": 0.007})
    first.train(2)
    second.resume(first)
    assert [group["lr"] for group in second.optimizer.param_groups] == [0.1, 0.007]
    assert second.optimizer.state[second.module[0].weight]["step"] == 2


@pytest.mark.parametrize("change", [{"kind": torch.optim.SGD}, {"amsgrad": True}])
def test_another_optimizer_starts_afresh_within_the_schedule(change):
    first, second = Training("cosine"), Training("cosine", **change)
    first.train(3)
    [said] = second.resume(first)
    assert "starts afresh" in said
    assert second.train(2) == first.train(2)


def test_objects_that_a_trainer_uses_again_go_back_to_the_saved_step():
    training, whole = Training("cosine"), Training("cosine")
    training.train(2)
    file = io.BytesIO()
    torch.save(training.state.read(), file)
    training.train(2)  # a result that came too late
    again = Optimization(training.module, [training.optimizer], [training.scheduler])
    again.restore(torch.load(io.BytesIO(file.getvalue()), weights_only=True))
    assert training.train(4) == whole.train(6)[2:]


def test_a_removed_schedule_leaves_the_rate_of_the_script():
    first, second = Training("cosine"), Training()
    first.train(5)
    second.resume(first)
    assert second.train(1) == [0.1]


def test_moments_of_a_parameter_that_the_module_hides_return():
    first, second = Training(), Training()
    first.train(2)
    first.module[0].weight = torch.nn.Parameter(first.module[0].weight.detach())  # as FSDP's gathered copy
    second.resume(first)
    assert second.optimizer.state[second.module[0].weight]["step"] == 2
