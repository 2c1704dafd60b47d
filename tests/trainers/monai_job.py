"""A small MONAI training: monai_job.py EPOCHS FILE, by itself or as the script of a job. Tests also import `build`."""

import os
import signal
import sys
from pathlib import Path

import torch
import torch.distributed as dist
from ignite.engine import Events
from ignite.metrics import MeanSquaredError
from monai.data import DataLoader, Dataset, DistributedSampler
from monai.engines import SupervisedEvaluator, SupervisedTrainer
from monai.handlers import LrScheduleHandler, StatsHandler, ValidationHandler, from_engine
from monai.transforms import Compose, RandGaussianNoised
from monai.utils import set_determinism

import fedjob


def draw_cases(count, seed):
    """Return the cases of a regression."""
    images = torch.randn(count, 4, generator=torch.Generator().manual_seed(seed))
    return [{"image": image, "label": image.sum(0, keepdim=True)} for image in images]


def new_network():
    return torch.nn.Sequential(
        torch.nn.Linear(4, 8), torch.nn.BatchNorm1d(8), torch.nn.Dropout(0.2), torch.nn.Linear(8, 1)
    )


def build(epochs=1, rows=12, seed=0, validation_rows=5, **loader_options):
    """Return a trainer with a schedule, dropout, shuffling and a random transform, and its evaluator."""
    set_determinism(seed)
    network = new_network()
    dataset = Dataset(draw_cases(rows, seed), Compose([RandGaussianNoised("image", prob=0.5)]))
    order = {"shuffle": rows > 0}
    if dist.is_initialized():
        network = torch.nn.parallel.DistributedDataParallel(network)
        order = {"sampler": DistributedSampler(dataset)}
        set_determinism(seed + dist.get_rank())
    loader = DataLoader(dataset, batch_size=3, **(order | loader_options))
    optimizer = torch.optim.Adam(network.parameters(), 0.05)
    error = MeanSquaredError(lambda output: tuple(map(torch.stack, from_engine(["pred", "label"])(output))))
    validation = DataLoader(Dataset(draw_cases(validation_rows, seed + 100)), batch_size=2)
    evaluator = SupervisedEvaluator("cpu", validation, network, key_val_metric={"mse": error})
    handlers = [
        LrScheduleHandler(torch.optim.lr_scheduler.StepLR(optimizer, 3, 0.7), epoch_level=False),
        ValidationHandler(2, evaluator),
        StatsHandler(iteration_log=False),
    ]
    trainer = SupervisedTrainer("cpu", epochs, loader, network, optimizer, torch.nn.MSELoss(), train_handlers=handlers)
    return trainer, evaluator


def main(epochs, path):
    """Train, and save the weights. KILL_IN_ROUND: the process kills itself once, within that round."""
    if int(os.environ.get("WORLD_SIZE", "1")) > 1:
        dist.init_process_group("gloo")
    trainer, _ = build(epochs)
    killed = path.with_suffix(".killed")

    @trainer.on(Events.ITERATION_COMPLETED)
    def kill_once():
        is_due = trainer.state.epoch == epochs * int(os.environ.get("KILL_IN_ROUND", "0"))
        if is_due and trainer.state.rank == 0 and not killed.exists():
            killed.touch()
            os.kill(os.getpid(), signal.SIGKILL)

    if "FEDJOB_CONFIG" in os.environ:
        fedjob.patch(trainer)
        while fedjob.is_running():
            trainer.run()
    else:
        trainer.run()
    if trainer.state.rank == 0:
        torch.save(trainer.network.state_dict(), path)


if __name__ == "__main__":
    main(int(sys.argv[1]), Path(sys.argv[2]))
