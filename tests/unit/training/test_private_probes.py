"""Probes and the trace of `fedjob.private`: scripts in which records influence each other, and some that only seem to."""

import copy
import ctypes
import itertools
import logging
import math
import os
import random
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from safetensors.torch import save_file
from torch import nn
from torch.nn import functional
from torch.nn.utils import rnn
from torch.utils.checkpoint import checkpoint
from torch.utils.data import TensorDataset, default_collate

import fedjob
from fedjob import JobFailed, LocalProtocolError
from fedjob.api import FedAvg
from fedjob.local.simulation.site import Site
from fedjob.privacy.differential_privacy.site.noised_updates import NoisedUpdates
from harness.private_training import DEVICE, Job, close, epoch, net, privacy, records, step, with_loss

pytestmark = [pytest.mark.integration, pytest.mark.security, pytest.mark.usefixtures("repeatable")]

IN_BATCH = "depends on the other records of its batch"
LEARNS = "outside the private optimizer|not in the private optimizer"
each_record = partial(functional.cross_entropy, reduction="none")


def on_device(loader):
    for batch in loader:
        yield [each.to(DEVICE) for each in batch]


def train(compute, after_step=lambda *_: None):
    """Return a loop around compute(model, inputs, labels), which returns the loss."""

    def loop(model, optimizer, loader):
        for inputs, labels in on_device(loader):
            optimizer.zero_grad()
            loss = compute(model, inputs, labels)
            loss.backward()
            optimizer.step()
            after_step(inputs, loss)

    return loop


def warnings_in(caplog):
    return [each.getMessage() for each in caplog.records if each.levelno >= logging.WARNING]


# ---------------------------------------------------------------------------------------------------- within a batch


def mixup(model, x, y):
    share, partner = np.random.beta(2, 2), torch.randperm(len(x))
    scores = model(share * x + (1 - share) * x[partner])
    return share * functional.cross_entropy(scores, y) + (1 - share) * functional.cross_entropy(scores, y[partner])


def weighted_in_numpy(model, x, y):
    counts = np.bincount(y.cpu().numpy(), minlength=2)
    return (each_record(model(x), y) * torch.from_numpy(len(y) / counts.clip(min=1)).to(DEVICE)[y]).mean()


def normalized_in_python(model, x, y):
    loss = functional.cross_entropy(model(x), y)
    return loss / math.sqrt(float(loss.detach()))


def sometimes_centered(model, x, y):
    return functional.cross_entropy(model(x - x.mean(0) if random.random() < 0.3 else x), y)


def trim(losses, keeps):
    return (losses * keeps(losses, losses.detach().float().quantile(0.9))).mean()


COUPLED = {
    "mixup": mixup,
    "class weights of the batch": weighted_in_numpy,
    "scale read into Python": normalized_in_python,
    "hardest half": lambda m, x, y: each_record(m(x), y).topk(len(y) // 2).values.mean(),
    "trimmed at a quantile": lambda m, x, y: trim(each_record(m(x), y), torch.le),
    "trimmed below a quantile": lambda m, x, y: trim(each_record(m(x), y), torch.lt),
    "above the median": lambda m, x, y: trim(each_record(m(x), y), lambda losses, _: losses >= losses.median()),
    "root with dropout": lambda m, x, y: functional.cross_entropy(functional.dropout(m(x), 0.3), y).sqrt(),
    "in some steps only": sometimes_centered,
}


@pytest.mark.sample(8)
@pytest.mark.parametrize("autocast", [False, True])
@pytest.mark.parametrize("case", COUPLED)
def test_records_that_influence_each_other_are_rejected(case, autocast):
    compute = torch.autocast(DEVICE, torch.bfloat16, enabled=autocast)(COUPLED[case])
    with pytest.raises(LocalProtocolError, match=IN_BATCH):
        Job(privacy=privacy(stepsPerRound=8)).update(train(compute))


def cox(model, x, event):
    order = x[:, 0].argsort()
    risks, event = model(x)[order, 0], event[order]
    return -((risks - risks.logcumsumexp(0)) * event).mean()


def weighted_mean(model, x, y):
    weights = 1 + 49 * y
    return (each_record(model(x), y) * weights).sum() / weights.sum()


def squared_error(model, x, y):
    return functional.mse_loss(model(x)[:, 0].tanh(), y.float())


# The loss, and the target of the one record that brings out its fault.
RARE = {
    "Cox loss": (cox, 1),
    "weighted mean": (weighted_mean, 1),
    "capped loss": (lambda *batch: squared_error(*batch).clamp(max=50), 300),
    "loss without NaN": (lambda *batch: squared_error(*batch).nan_to_num(), math.nan),
}


def with_one_rare_record(target):
    targets = torch.zeros(2000, dtype=torch.tensor(target).dtype)
    targets[7] = target
    return TensorDataset(records(2000).tensors[0], targets)


@pytest.mark.parametrize("case", RARE)
def test_a_fault_that_needs_a_rare_record_is_found_in_any_sample(case):
    compute, target = RARE[case]
    with pytest.raises(LocalProtocolError, match=f"{IN_BATCH}|a sum of weights"):
        Job(privacy=privacy(batchSize=1)).update(train(compute), with_one_rare_record(target))


@pytest.mark.sample(2)
@pytest.mark.parametrize("target", [1, 1e20, math.nan])
def test_a_rare_record_is_no_fault_of_a_correct_script(target):
    assert Job(privacy=privacy(batchSize=1)).update(train(squared_error), with_one_rare_record(target)).any()


def test_mixing_in_collate_fn_is_rejected():
    def collate(rows):
        inputs, labels = default_collate(rows)
        return (inputs + inputs.roll(1, 0)) / 2, labels

    with pytest.raises(LocalProtocolError, match=IN_BATCH):
        Job().update(collate_fn=collate, num_workers=1)


@pytest.mark.sample(2)
@pytest.mark.parametrize("random_rows", [False, True])
@pytest.mark.parametrize("reduction", ["mean", "sum"])
def test_a_loss_that_scales_with_the_batch_is_rejected(reduction, random_rows):
    def compute(model, x, y):
        x = x + torch.from_numpy(np.random.normal(scale=0.1, size=x.shape)).to(x) * random_rows
        losses = each_record(model(x), y)
        return losses.sum() / 40 if reduction == "mean" else losses.mean() * 40

    with pytest.raises(
        LocalProtocolError, match=f"scales with the size of the batch, so the loss is not the {reduction}"
    ):
        Job(privacy=privacy(clip=0.01)).update(train(compute), loss_reduction=reduction)


@pytest.mark.sample(1)
def test_a_term_that_begins_in_a_later_round_is_found_before_that_round_is_sent():
    rounds = []

    def loop(*made):
        rounds.append(fedjob.receive().current_round)
        epoch(*made, loss=lambda out, y: functional.cross_entropy(out / out.std() if len(rounds) == 3 else out, y))

    with pytest.raises(LocalProtocolError, match=IN_BATCH):
        Job(workflow=FedAvg(rounds=4)).update(loop)
    assert rounds == [0, 1, 2]


def test_an_update_does_not_leave_if_the_script_catches_the_error():
    def loop(*made):
        with pytest.raises(LocalProtocolError, match=IN_BATCH):
            epoch(*made, loss=lambda out, y: functional.cross_entropy(out, y).log())

    with pytest.raises(LocalProtocolError, match=IN_BATCH):
        Job().update(loop)


class Visits(nn.Module):
    """An LSTM over packed sequences. The first feature gives a record's length."""

    def __init__(self, *, sorts):
        from opacus.layers import DPLSTM

        super().__init__()
        torch.manual_seed(0)
        self.sorts, self.lstm, self.head = sorts, DPLSTM(1, 3, batch_first=True), nn.Linear(3, 2)

    def forward(self, x):
        """Return the scores of each sequence."""
        packed = rnn.pack_padded_sequence(
            x[..., None], count_visits(x).cpu(), batch_first=True, enforce_sorted=self.sorts
        )
        return self.head(self.lstm(packed)[1][0][-1])


def count_visits(x):
    return (x[:, 0].abs() * 3).long().clamp(1, 4)


@pytest.mark.sample(1)
def test_packed_sequences_must_be_sorted():
    def sorting(model, x, y):
        order = count_visits(x).argsort(descending=True)
        return functional.cross_entropy(model(x[order]), y[order])

    assert Job(partial(Visits, sorts=True)).update(train(sorting)).any()
    with pytest.raises(LocalProtocolError, match="enforce_sorted=True"):
        Job(partial(Visits, sorts=False)).update()


# --------------------------------------------------------------------------------------------------- between batches


def running_mean_of_tensors():
    mean = torch.zeros(4, device=DEVICE)
    return train(lambda m, x, y: functional.cross_entropy(m(x - mean), y), lambda x, _: mean.lerp_(x.mean(0), 0.01))


def running_maximum():
    largest = torch.ones(1, device=DEVICE)

    def update(x, _):
        torch.maximum(largest, x.abs().max(), out=largest)

    return train(lambda m, x, y: functional.cross_entropy(m(x / largest), y), update)


def statistics_of_the_first_batch():
    found = {}
    return train(lambda m, x, y: functional.cross_entropy(m(x / found.setdefault("std", x.std(0))), y))


def running_loss_in_python(keeps):
    losses = [1.0]

    def compute(model, x, y):
        loss = functional.cross_entropy(model(x), y)
        scaled = loss / losses[-1]
        losses.append(keeps * losses[-1] + (1 - keeps) * loss.item())
        return scaled

    return train(compute)


def offset_stepped(*, in_loop):
    offset = torch.zeros(2, requires_grad=True, device=DEVICE)
    local = torch.optim.Adam([offset], lr=1e-6)
    inner = train(lambda m, x, y: functional.cross_entropy(m(x) + offset, y), lambda *_: in_loop and local.step())
    return lambda *made: (inner(*made), local.step())


LEARNING = {
    "running mean": running_mean_of_tensors,
    "running maximum": running_maximum,
    "first batch": statistics_of_the_first_batch,
    "previous loss in Python": partial(running_loss_in_python, 0),
    "fast average in Python": partial(running_loss_in_python, 0.5),
    "slow average in Python": partial(running_loss_in_python, 0.95),
    "offset with its own optimizer": partial(offset_stepped, in_loop=True),
    "offset stepped once a round": partial(offset_stepped, in_loop=False),
}


@pytest.mark.parametrize("case", LEARNING)
def test_state_that_learns_without_noise_is_rejected(case):
    with pytest.raises(LocalProtocolError, match=LEARNS):
        Job(workflow=FedAvg(rounds=2)).update(LEARNING[case]())


def test_the_error_names_the_line_that_uses_the_state():
    with pytest.raises(LocalProtocolError, match=r"see test_private_probes\.py:\d+"):
        Job().update(running_maximum())


@pytest.mark.sample(1)
def test_a_learning_rate_that_follows_the_loss_is_rejected():
    def loop(model, optimizer, loader):
        for x, y in on_device(loader):
            loss = functional.cross_entropy(model(x), y)
            loss.backward()
            optimizer.param_groups[0]["lr"] = loss.item()
            optimizer.step()

    with pytest.raises(LocalProtocolError, match="the learning rate depends on the records"):
        Job().update(loop)


# ----------------------------------------------------------------------------------------------- lost gradients


class Scorer(nn.Module):
    """Scores its output with the matrix of its first layer."""

    def __init__(self):
        super().__init__()
        torch.manual_seed(0)
        self.first = nn.Linear(4, 4)

    def forward(self, x):
        """Use a weight outside its layer."""
        return self.first(x).tanh() @ self.first.weight


def test_a_gradient_that_no_record_has_is_rejected():
    with pytest.raises(LocalProtocolError, match=r"gradients of first\.weight do not add up"):
        Job(Scorer).update()


def test_a_penalty_on_the_weights_is_rejected_because_it_would_have_no_effect():
    def compute(model, x, y):
        return functional.cross_entropy(model(x), y) + 0.01 * model[2].weight.square().sum()

    with pytest.raises(LocalProtocolError, match=r"a term of the loss depends on 2\.weight but on no record"):
        Job().update(train(compute))


def test_a_record_with_an_ignored_target_causes_no_error_and_changes_no_other_gradient():
    inputs, labels = records(41).tensors
    labels[40] = -100
    job = Job(privacy=privacy(clip=100))
    without, with_it = (job.update(dataset=TensorDataset(inputs[:count], labels[:count])) for count in (40, 41))
    assert close(with_it, without)


# ------------------------------------------------------------------------------------------------ correct scripts


def annealed(weight_at):
    steps = itertools.count()

    def compute(model, x, y):
        scores = model(x)
        return functional.cross_entropy(scores, y) + weight_at(next(steps)) * scores.square().mean()

    return train(compute)


def with_a_teacher(model, optimizer, loader):
    teacher = copy.deepcopy(model).requires_grad_(False)
    for x, y in on_device(loader):
        scores = model(x)
        (functional.cross_entropy(scores, y) + functional.mse_loss(scores, teacher(x))).backward()
        optimizer.step()
        for mine, theirs in zip(teacher.parameters(), model.parameters(), strict=True):
            mine.lerp_(theirs.detach(), 0.2)


def augmented(change):
    return train(lambda m, x, y: functional.cross_entropy(m(change(x)), y))


def with_own_generator(draw):
    rng = np.random.default_rng(0)
    return augmented(lambda x: x * torch.tensor(draw(rng, x.shape)).to(x))


def with_a_buffer_and_caches():
    buffer, cache = torch.empty(100, 4, device=DEVICE), {}

    def stage(x):
        buffer[: len(x)] = x
        return buffer[: len(x)] * cache.setdefault("mask", torch.ones_like(x[0])) + cache.setdefault(
            "0", x.new_zeros(4)
        )

    return augmented(stage)


def with_metrics():
    total, seen = torch.zeros((), device=DEVICE), []
    return train(
        lambda m, x, y: seen.append(x.cpu().numpy().mean()) or functional.cross_entropy(m(x), y),
        lambda _, loss: total.add_(loss.detach()),
    )


def with_checkpoints():
    def compute(model, x, y):
        hidden = checkpoint(lambda h: functional.dropout(h.tanh(), 0.5), model[0](x), use_reentrant=True)
        return functional.cross_entropy(model[2](hidden), y)

    return train(compute)


def sorted_and_masked(model, x, y):
    order = x[:, 0].argsort()
    return functional.cross_entropy(model(x[order] * torch.bernoulli(torch.full_like(x, 0.7))), y[order])


def with_a_constant_head():
    torch.manual_seed(0)
    head = nn.Linear(2, 2).to(DEVICE)
    return with_loss(lambda out, y: functional.cross_entropy(head(out), y))


def with_calls_of_the_device():
    with torch.inference_mode():
        offset = torch.ones(4, device=DEVICE)
    scale = torch.ones(4)

    def compute(model, x, y):
        if DEVICE != "cpu":
            x = getattr(x.cpu().pin_memory(), DEVICE)(non_blocking=True)
            x = x * scale.to(device=DEVICE).mul_(2)
        with torch.autocast(DEVICE, torch.bfloat16):
            return functional.cross_entropy(model.to(DEVICE)(x + offset).float(), y)

    return train(compute)


CORRECT = {
    "calls of the device": with_calls_of_the_device,
    "sum divided by the size": lambda: with_loss(lambda out, y: each_record(out, y).sum() / len(y)),
    "sum of shares": lambda: with_loss(lambda out, y: (each_record(out, y) / len(y)).sum()),
    "linear warm-up of a term": lambda: annealed(lambda at: at / 10),
    "cosine weight of a term": lambda: annealed(lambda at: 1 + math.cos(at / 3)),
    **{f"a term in every {n}th step": partial(annealed, lambda at, n=n: at % n == 0) for n in (2, 5, 8, 9, 10)},
    "averaged teacher": lambda: with_a_teacher,
    "dropout and added noise": lambda: augmented(lambda x: functional.dropout(x, 0.5) + torch.randn_like(x)),
    "flip of the whole batch": lambda: augmented(lambda x: x.flip(1) if random.random() < 0.5 else x),
    "masks for each row": lambda: augmented(lambda x: x * torch.randint(2, x.shape, device=DEVICE)),
    "numpy for each row": lambda: augmented(lambda x: x * torch.from_numpy(np.random.rand(*x.shape)).to(x)),
    "own generator for rows": lambda: with_own_generator(lambda rng, shape: rng.random(shape)),
    "own generator for the batch": lambda: with_own_generator(lambda rng, _: rng.choice([-1, 1])),
    "sorted, then masked": lambda: train(sorted_and_masked),
    "buffer and caches": with_a_buffer_and_caches,
    "metrics": with_metrics,
    "gradient checkpoints": with_checkpoints,
    "inputs that require a gradient": lambda: augmented(lambda x: x.requires_grad_()),
    "constant head outside the model": with_a_constant_head,
}


@pytest.mark.sample(6)
@pytest.mark.parametrize("case", CORRECT)
def test_a_correct_script_computes_what_it_does_without_probes(case, caplog, repeatable, monkeypatch):
    job = Job(workflow=FedAvg(rounds=2))
    update = job.update(CORRECT[case]())
    assert update.any()
    assert warnings_in(caplog) == []

    repeatable()
    monkeypatch.setattr("fedjob.training.dp_sgd.loader.PrivateLoader._probe", lambda *_, **__: ())
    assert torch.equal(update, replace(job, accept=("ProbesSkipped",)).update(CORRECT[case]()))


@pytest.mark.parametrize("count", [1, 2, 3])
def test_tiny_datasets_are_probed_too(count):
    assert Job().update(dataset=records(count)).any()


# ------------------------------------------------------------------------------------------------------------ forks


def counted(model, optimizer, loader):
    batches = iter(loader)
    for _ in range(len(loader)):
        step(model, optimizer, next(batches), lambda out, y: functional.cross_entropy(out, y).sqrt())


def with_own_mixup():
    rng = np.random.default_rng(0)
    return augmented(lambda x: (x + x[rng.permutation(len(x))]) / 2)


def with_a_running_maximum_in_python():
    largest = [0.0]
    return augmented(lambda x: largest.append(x.abs().max().item()) or x / max(largest))


@pytest.mark.parametrize("loop", [lambda: counted, with_own_mixup, with_a_running_maximum_in_python])
def test_counters_and_generators_of_the_script_hide_no_fault(loop):
    with pytest.raises(LocalProtocolError, match=f"{IN_BATCH}|{LEARNS}"):
        Job().update(loop())


def test_a_script_sees_nothing_of_the_probes_in_forks(tmp_path, caplog):
    def loop(model, optimizer, loader):
        rates = np.linspace(1, 0.5, len(loader))
        with tempfile.TemporaryDirectory(dir=tmp_path) as scratch, (tmp_path / "open").open("w") as opened:
            batches = iter(loader)
            for at in range(len(loader)):
                inputs, labels = next(batches)
                assert len(labels) > 2, "as a metric may demand"
                print(at, file=opened, flush=True)
                optimizer.param_groups[0]["lr"] = rates[at]
                step(model, optimizer, (inputs, labels))
                with (tmp_path / "appended").open("a") as appended:
                    print(at, file=appended)
            assert Path(scratch).is_dir()

    assert Job().update(loop).any()
    assert [(tmp_path / name).read_text().split() for name in ("open", "appended")] == [["0", "1"]] * 2
    assert warnings_in(caplog) == []


def test_probes_leave_schedules_files_and_shared_memory_alone(tmp_path, caplog):
    rates = []
    shared = torch.zeros(1).share_memory_()
    mapped = np.memmap(tmp_path / "mapped", np.int64, "w+", shape=1)

    def loop(model, optimizer, loader):
        for batch in loader:
            optimizer.param_groups[0]["lr"] = 1 - len(rates) / 4
            folder = tmp_path / f"step-{len(rates)}"
            folder.mkdir()
            (folder / "rows").write_text(str(len(batch[0])))
            torch.save(model.state_dict(), tmp_path / f"{len(rates)}.pt")
            fedjob.log("rows", len(batch[0]))
            shared.add_(1)
            mapped[0] += 1
            step(model, optimizer, batch)
            rates.append(optimizer.param_groups[0]["lr"])

    Job(workflow=FedAvg(rounds=2)).update(loop)
    assert rates == [1, 0.75, 0.5, 0.25]
    assert shared[0] == mapped[0] == len(list(tmp_path.glob("*.pt"))) == 4
    assert [each.read_text() for each in tmp_path.glob("*/rows")] == ["40"] * 4
    assert warnings_in(caplog) == []


def test_probes_get_past_a_tracker_an_atomic_write_and_a_caught_exception(tmp_path, caplog):
    writer = pytest.importorskip("torch.utils.tensorboard").SummaryWriter(tmp_path)

    def loop(model, optimizer, loader):
        for inputs, labels in on_device(loader):
            squared_error(model, inputs, labels).backward()
            writer.add_scalar("rows", len(inputs))
            writer.flush()
            (tmp_path / "new").write_text(str(len(inputs)))
            (tmp_path / "new").replace(tmp_path / "rows")
            with suppress(FileNotFoundError):
                (tmp_path / "stop").read_text()
            optimizer.step()

    with writer:
        assert Job().update(loop).any()
    assert (tmp_path / "rows").read_text() == "40"
    assert warnings_in(caplog) == []


def test_an_exception_in_a_fork_does_not_reach_the_handlers_around_the_loop(caplog):
    original = os.getpid()

    def loop(model, optimizer, loader):
        try:
            for batch in loader:
                with suppress(KeyError):
                    assert os.getpid() == original, "in a fork"
                step(model, optimizer, batch)
        finally:
            subprocess.run(["true"], check=True)

    with pytest.raises(JobFailed, match="ProbesSkipped"):
        Job().update(loop)
    assert "raised AssertionError" in warnings_in(caplog)[0]


def test_a_compiled_library_writes_no_file_in_a_probe(tmp_path):
    if ctypes.CDLL(None).syscall(444, 0, 0, 1) < 0:
        pytest.skip("this kernel has no Landlock")

    def save(inputs, _loss):
        save_file({"inputs": inputs.cpu()}, tmp_path / str(len(inputs)))

    Job().update(train(squared_error, save))
    assert [each.name for each in tmp_path.iterdir()] == ["40"]


def test_a_fault_is_found_although_the_script_fails_on_pairs():
    def compute(model, x, y):
        assert len(y) > 2
        return functional.cross_entropy(model(x - x.mean(0)), y)

    with pytest.raises(LocalProtocolError, match=IN_BATCH):
        Job().update(train(compute))


def test_a_fault_is_found_although_the_first_step_cannot_run_in_a_fork(tmp_path):
    def compute(model, x, y):
        if not (tmp_path / "started").exists():
            (tmp_path / "started").touch()
        return squared_error(model, x, y).sqrt()

    with pytest.raises(LocalProtocolError, match=IN_BATCH):
        Job().update(train(compute))


def with_a_process(starts_at, compute=squared_error):
    """Return a loop that starts a process before step(), in the iterations that `starts_at` selects."""
    steps = itertools.count()

    def compute_after_process(model, x, y):
        if starts_at(next(steps)):
            subprocess.run(["true"], check=True)
        return compute(model, x, y)

    return train(compute_after_process)


def test_a_script_that_hangs_in_a_fork_trains_only_if_the_job_accepts_that(monkeypatch, caplog):
    loop = with_loss(lambda out, y: functional.cross_entropy(out, y) * threads.submit(float, 1).result())
    expected = Job().update()
    monkeypatch.setattr("fedjob.training.dp_sgd.fork._IDLE_SECONDS", 0.1)
    with ThreadPoolExecutor(1) as threads:
        threads.submit(int).result()
        with pytest.raises(JobFailed, match="ProbesSkipped"):
            Job().update(loop)
        assert "waits for another thread" in caplog.text
        assert close(Job(accept=("ProbesSkipped",)).update(loop), expected)


@pytest.mark.parametrize("steps", [1, 2, 6])
def test_an_update_without_probes_is_neither_stored_nor_sent(steps, monkeypatch):
    seen = []
    monkeypatch.setattr(NoisedUpdates, "_write", lambda *_: seen.append("counted"))
    monkeypatch.setattr(Site, "submit", lambda *_: seen.append("sent"))
    with pytest.raises(JobFailed, match=r"ProbesSkipped: a: .*accept"):
        Job(privacy=privacy(stepsPerRound=steps)).update(with_a_process(lambda _: True))
    assert seen == []


def test_a_system_without_probes_sends_nothing(monkeypatch):
    monkeypatch.setattr("fedjob.training.dp_sgd.probes.sys", SimpleNamespace(platform="darwin"))
    with pytest.raises(JobFailed, match="ProbesSkipped"):
        Job().update()


def test_a_later_path_that_blocks_the_probes_sends_nothing():
    steps = itertools.count()

    def compute(model, x, y):
        return squared_error(model, x - x.mean(0) if next(steps) >= 2 else x, y)

    with pytest.raises(LocalProtocolError, match="for a later path"):
        Job(privacy=privacy(stepsPerRound=5)).update(with_a_process(lambda at: at >= 2, compute))


def test_a_loop_that_blocks_the_probes_only_at_first_is_verified(caplog):
    assert Job(privacy=privacy(stepsPerRound=4)).update(with_a_process(lambda at: at < 2)).any()
    assert warnings_in(caplog) == []


def test_a_fault_is_found_on_a_host_with_little_memory(monkeypatch, caplog):
    def compute(model, x, y):
        torch.empty(len(x), 1 << 22, device=DEVICE)  # 16 MiB for each record
        return squared_error(model, x, y).sqrt()

    caplog.set_level(logging.INFO, "fedjob")
    monkeypatch.setattr("fedjob.local.machine.available_bytes", lambda: 1 << 29)
    with pytest.raises(LocalProtocolError, match=IN_BATCH):
        Job().update(train(compute))
    assert ("up to 4 records" in caplog.text) == (DEVICE != "cpu")


def test_only_the_probes_of_a_model_on_an_accelerator_have_a_time_limit(monkeypatch, caplog):
    monkeypatch.setattr("fedjob.training.dp_sgd.probes._ATTEMPT_SECONDS", 0)
    caplog.set_level(logging.INFO, "fedjob")
    assert Job(accept=("ProbesSkipped",)).update().any()
    assert ("take more than 0 s" in caplog.text) == (DEVICE != "cpu")


def test_a_residual_connection_may_be_added_in_place():
    class Block(nn.Module):
        def __init__(self, *, in_place):
            super().__init__()
            torch.manual_seed(0)
            self.in_place, self.linear, self.norm = in_place, nn.Linear(2, 2), nn.GroupNorm(1, 2)

        def forward(self, x):
            x = x.view(-1, 2, 2)
            out = self.norm(functional.relu(self.linear(x), inplace=self.in_place))
            return (out.add_(x) if self.in_place else out + x).flatten(1)

    assert close(Job(partial(Block, in_place=True)).update(), Job(partial(Block, in_place=False)).update())


def test_a_fork_leaves_weights_in_shared_memory_as_they_are():
    assert close(Job(lambda: net().share_memory()).update(), Job().update())
