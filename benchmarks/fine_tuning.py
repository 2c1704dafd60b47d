"""Weights from real fine-tuning, for the benchmark of lossless deltas. Usage: fine_tuning.py FOLDER ROUNDS

distilgpt2 is trained on the text of the license with AdamW, in float32. The change since the start is then scaled, as
longer rounds or smaller weights would: the larger the change, the less a delta saves.
"""

from __future__ import annotations

import itertools
import sys
from pathlib import Path

import numpy as np
from folders import ROOT

MODEL = "distilbert/distilgpt2"
STEPS_PER_ROUND, TOKENS_PER_STEP, LEARNING_RATE = 10, 64, 2e-5
SCALE = 10


def locate_weights(folder: Path, number: int) -> Path:
    """Return the file with all weights before a round, as one array."""
    return folder / f"round-{number}.npy"


def train(folder: Path, rounds: int) -> None:
    """Write the weights before each round, and after the last."""
    import torch
    from transformers import AutoModelForCausalLM, AutoTokenizer

    torch.manual_seed(0)
    model = AutoModelForCausalLM.from_pretrained(MODEL).train()
    text = (ROOT / "LICENSE").read_text(encoding="utf-8")
    tokens = AutoTokenizer.from_pretrained(MODEL)(" ".join(text.split()), return_tensors="pt").input_ids
    batches = itertools.cycle(tokens.split(TOKENS_PER_STEP, dim=1)[:-1])  # the last one is shorter
    optimizer = torch.optim.AdamW(model.parameters(), lr=LEARNING_RATE)

    start = torch.nn.utils.parameters_to_vector(model.parameters()).detach()
    np.save(locate_weights(folder, 0), start.numpy())
    for number in range(1, rounds + 1):
        for _ in range(STEPS_PER_ROUND):
            batch = next(batches)
            optimizer.zero_grad()
            model(batch, labels=batch).loss.backward()
            optimizer.step()
        trained = torch.nn.utils.parameters_to_vector(model.parameters()).detach()
        np.save(locate_weights(folder, number), (start + SCALE * (trained - start)).numpy())


if __name__ == "__main__":
    train(Path(sys.argv[1]), int(sys.argv[2]))
