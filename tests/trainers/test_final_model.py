"""A final model in the formats that other programs read."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import lightning
import torch
from peft import AutoPeftModelForCausalLM, LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, GPT2Config, GPT2LMHeadModel

import fedjob
from fedjob.training import weights
from fedjob.transport.objects.tensor_file import write_values
from trainers.lightning_job import Net

TOKENS = torch.arange(10)[None]


def gpt() -> Any:
    return GPT2LMHeadModel(GPT2Config(vocab_size=50, n_positions=16, n_embd=32, n_layer=2, n_head=2)).eval()


def final(trained: Any, other: Any, folder: Path) -> None:
    """Load what a job with the first module would write into the second."""
    write_values(folder / "model.safetensors", weights.offered(trained))
    fedjob.load(other, folder)


def test_a_tuned_language_model_is_saved_for_from_pretrained(tmp_path: Path) -> None:
    trained, model = gpt(), gpt()
    final(trained, model, tmp_path)
    model.save_pretrained(tmp_path / "tuned")
    found = AutoModelForCausalLM.from_pretrained(tmp_path / "tuned")
    assert torch.equal(found(TOKENS).logits, trained(TOKENS).logits)


def test_an_adapter_is_saved_as_peft_does(tmp_path: Path) -> None:
    base = gpt()
    base.save_pretrained(tmp_path / "base")

    def adapted() -> Any:
        copy = AutoModelForCausalLM.from_pretrained(tmp_path / "base")
        config = LoraConfig(r=2, target_modules=["c_attn"], fan_in_fan_out=True, init_lora_weights=False)
        return get_peft_model(copy, config).eval()

    trained, model = adapted(), adapted()
    final(trained, model, tmp_path)
    model.save_pretrained(tmp_path / "adapter")
    found = AutoPeftModelForCausalLM.from_pretrained(tmp_path / "adapter")
    assert torch.equal(found(TOKENS).logits, trained(TOKENS).logits)
    assert not torch.equal(found(TOKENS).logits, base(TOKENS).logits)


def test_a_lightning_module_is_saved_as_a_checkpoint(tmp_path: Path) -> None:
    trained, model = Net(), Net()
    final(trained, model, tmp_path)
    trainer = lightning.Trainer(accelerator="cpu", logger=False)
    trainer.strategy.connect(model)
    trainer.save_checkpoint(tmp_path / "tuned.ckpt")
    found = Net.load_from_checkpoint(tmp_path / "tuned.ckpt").state_dict()
    assert all(torch.equal(value, found[name]) for name, value in trained.state_dict().items())
