"""`fedjob.patch` with trainers of Hugging Face."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainingArguments

import fedjob.hf

pytestmark = pytest.mark.timeout(400)


@pytest.mark.parametrize(
    ("processes", "length", "kind"),
    [
        (1, 9, "LORA STEPS"),
        *(pytest.param(*case, marks=pytest.mark.nightly) for case in [(1, 2, ""), (2, 1, ""), (2, 1, "FSDP")]),
    ],
)
def test_rounds_train_like_one_train(
    same_in_rounds: Callable[..., Any], processes: int, length: int, kind: str
) -> None:
    run = same_in_rounds("hf_job.py", processes, length, **dict.fromkeys(kind.split(), "1"))
    assert [set(record.sites["a"].metrics) for record in run.history] == [{"eval_loss"}] * 4
    assert {record.sites["a"].examples for record in run.history} == {100}
    if "LORA" in kind:
        assert run.history[0].bytes_wire < run.history[0].sites["a"].bytes_whole / 10


@pytest.mark.nightly
def test_rounds_with_overlap_train_an_adapter_like_one_train(same_in_rounds):
    run = same_in_rounds("hf_job.py", 1, 9, overlap=True, LORA="1", STEPS="1")
    assert run.history[2].bytes_wire < run.history[2].sites["a"].bytes_whole / 10


@pytest.mark.parametrize(
    ("options", "more", "message"),
    [
        ({"load_best_model_at_end": True, "eval_strategy": "epoch", "save_strategy": "epoch"}, {}, "load_best_model"),
        ({"auto_find_batch_size": True}, {}, "auto_find_batch_size"),
        ({}, {"model": None, "model_init": lambda: GPT2LMHeadModel(GPT2Config(n_layer=1, n_embd=12))}, "model_init"),
    ],
)
def test_a_trainer_that_cannot_train_in_rounds_is_refused(
    options: dict[str, Any], more: dict[str, Any], message: str, tmp_path: Path
) -> None:
    arguments = TrainingArguments(str(tmp_path), report_to=[], use_cpu=True, **options)
    model = GPT2LMHeadModel(GPT2Config(n_layer=1, n_embd=12))
    trainer = Trainer(**{"model": model, **more}, args=arguments, eval_dataset=[])
    with pytest.raises(ValueError, match=message):
        fedjob.hf.patch(trainer)
