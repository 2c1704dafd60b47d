"""Run NeMo AutoModel's fine-tuning recipe for one epoch in each round. Usage: train.py RECIPE"""

import os
import sys
import time

import cpu
import torch
from nemo_automodel.components.config.loader import load_yaml_config
from nemo_automodel.recipes.llm.train_ft import TrainFinetuneRecipeForNextTokenPrediction

import fedjob


class Recipe(TrainFinetuneRecipeForNextTokenPrediction):
    """NeMo's setup, training step and validation, without its loop over epochs."""

    def evaluate(self):
        """Return the mean loss of the answers' tokens, and their number."""
        metrics = self._run_validation_epoch(self.val_dataloaders["default"]).metrics
        return metrics["val_loss"], metrics["num_label_tokens"]

    def train_epoch(self, epoch):
        """Train without state from earlier rounds, so that a restarted site computes the same update."""
        torch.manual_seed(fedjob.get_seed() + epoch)
        for optimizer in self.optimizer:
            optimizer.state.clear()
        self.model_parts[0].train()
        self.timestamp = time.perf_counter()  # for NeMo's tokens per second
        self.step_scheduler.step = 0
        self.step_scheduler.set_epoch(epoch)
        for batches in self.step_scheduler:
            step = self._run_train_optim_step(batches, self.max_grad_norm)
            fedjob.log("loss", step.metrics["loss"])


def read_config(path):
    config = load_yaml_config(path)
    for section in ("lr_scheduler", "qat"):
        if config.get(section, None) is not None:
            raise ValueError(f"{path}: remove {section}; this script keeps no state between rounds")
    tuning = os.environ["TUNING"]
    if tuning not in ("lora", "full"):
        raise ValueError(f"TUNING is {tuning!r}, expected lora or full")
    if tuning == "full":
        config.set_by_dotted("peft", None)
    config.set_by_dotted("seed", fedjob.get_seed() % 2**31)
    config.set_by_dotted("step_scheduler.max_steps", None)  # a round is a whole epoch
    config.set_by_dotted("step_scheduler.preemption_signal", None)  # a stopped site must not send half an epoch
    return config


def main():
    if not torch.cuda.is_available():
        cpu.replace_cuda_calls()
    recipe = Recipe(read_config(sys.argv[1]))
    recipe.setup()
    [model] = recipe.model_parts
    trained = {name: value for name, value in model.named_parameters() if value.requires_grad}

    fedjob.init(trained)
    while fedjob.is_running():
        received = fedjob.receive(into=model)
        loss, tokens = recipe.evaluate()
        meta = {"num_examples": len(recipe.dataloader.dataset), "num_evaluated": tokens}
        if not fedjob.is_train():
            fedjob.send(fedjob.FLModel(metrics={"val_loss": loss}, meta=meta))
            continue
        recipe.train_epoch(received.current_round)
        fedjob.send(fedjob.FLModel(params=trained, metrics={"val_loss": loss}, meta=meta))


if __name__ == "__main__":
    main()
