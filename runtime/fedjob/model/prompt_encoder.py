"""The prompt that P-tuning and prefix tuning have learned.  PURE

These methods train an encoder, but PEFT's file holds its output. A server has no torch, so NumPy computes that here.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping

import numpy as np
from numpy.typing import NDArray

from ..api.limits import PROMPT_NUMBERS

ENCODER = "prompt_encoder."  # in `Description.saved`, before the name of a tensor within the encoder
PROMPT = "prompt_embeddings"

Matrix = NDArray[np.float32]


def encode_prompt(weights: Mapping[str, Matrix]) -> Matrix:
    """Return an encoder's output, [virtual tokens, features]. Raises LookupError or ValueError for another encoder."""
    rows = weights["embedding.weight"]
    if any(each.ndim not in (1, 2) or not each.size for each in weights.values()):
        raise ValueError("expected vectors and matrices")
    if len(rows) * max(map(len, weights.values())) > PROMPT_NUMBERS.value:
        raise ValueError("the prompt is too large")
    if "transform.0.weight" in weights:
        hidden = np.tanh(_apply_linear(rows, weights, "transform.0"))
        return _apply_linear(hidden, weights, "transform.2")
    for layer in itertools.takewhile(lambda at: f"lstm_head.weight_ih_l{at}" in weights, itertools.count()):
        forward = _apply_lstm(rows, weights, f"l{layer}")
        backward = _apply_lstm(rows[::-1], weights, f"l{layer}_reverse")[::-1]
        rows = np.concatenate([forward, backward], axis=1)
    rows = _apply_linear(rows, weights, "mlp_head.0")
    for layer in itertools.takewhile(lambda at: f"mlp_head.{at}.weight" in weights, itertools.count(2, 2)):
        rows = _apply_linear(np.maximum(rows, 0), weights, f"mlp_head.{layer}")
    return rows


def _apply_linear(rows: Matrix, weights: Mapping[str, Matrix], layer: str) -> Matrix:
    output: Matrix = rows @ weights[f"{layer}.weight"].T
    output += weights[f"{layer}.bias"]
    return output


def _apply_lstm(rows: Matrix, weights: Mapping[str, Matrix], layer: str) -> Matrix:
    """Return the outputs of one layer of `torch.nn.LSTM` in one direction."""
    recurrent = weights[f"lstm_head.weight_hh_{layer}"]
    inputs = rows @ weights[f"lstm_head.weight_ih_{layer}"].T
    inputs += weights[f"lstm_head.bias_ih_{layer}"]
    inputs += weights[f"lstm_head.bias_hh_{layer}"]
    hidden: Matrix = np.zeros(len(recurrent) // 4, np.float32)
    cell = hidden
    outputs = []
    for row in inputs:
        input_gate, forget_gate, candidate, output_gate = np.split(row + recurrent @ hidden, 4)
        cell = _sigmoid(forget_gate) * cell + _sigmoid(input_gate) * np.tanh(candidate)
        hidden = _sigmoid(output_gate) * np.tanh(cell)
        outputs.append(hidden)
    return np.stack(outputs)


def _sigmoid(values: Matrix) -> Matrix:
    return np.asarray((np.tanh(values / 2) + 1) / 2, np.float32)
