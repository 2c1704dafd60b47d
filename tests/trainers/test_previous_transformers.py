"""A final model that the current transformers saves gives the same logits in the previous major version."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoConfig, AutoModelForCausalLM

from trainers.test_final_model import TOKENS, final

PREVIOUS = os.environ.get("PREVIOUS_TRANSFORMERS", "")  # the folder that it is installed in
MODELS = ("gpt2", "llama", "mixtral")  # tied weights; settings that version 5 renames; tensors that it fuses
PUBLISH = """
import sys, transformers
assert transformers.__version__.startswith("4.")
for name in sys.argv[1:]:
    sizes = dict(vocab_size=50, hidden_size=32, num_hidden_layers=2, num_attention_heads=2)
    more = {} if name == "gpt2" else dict(intermediate_size=64, num_key_value_heads=2, rope_theta=1e5)
    config = transformers.AutoConfig.for_model(name, initializer_range=0.3, **sizes, **more)
    transformers.AutoModelForCausalLM.from_config(config).save_pretrained(f"base-{name}")
"""
COMPARE = """
import peft, torch, transformers
tokens, expected = torch.load("logits.pt")
for name, logits in expected.items():
    kind = peft.AutoPeftModelForCausalLM if name == "adapter" else transformers.AutoModelForCausalLM
    torch.testing.assert_close(kind.from_pretrained(name)(tokens).logits, logits, atol=1e-3, rtol=0, msg=name)
"""


def in_previous(script: str, folder: Path) -> None:
    environment = {**os.environ, "PYTHONPATH": str(Path(PREVIOUS).resolve()), "HF_HUB_OFFLINE": "1"}
    subprocess.run([sys.executable, "-c", script, *MODELS], cwd=folder, env=environment, check=True)


@pytest.mark.nightly
@pytest.mark.skipif(not PREVIOUS, reason="`make nightly` installs the previous version")
@pytest.mark.timeout(600)
def test_models_and_adapters_load_in_the_previous_version(tmp_path: Path) -> None:
    in_previous(PUBLISH, tmp_path)
    expected = {}
    for name in MODELS:
        base = tmp_path / f"base-{name}"
        trained = AutoModelForCausalLM.from_config(AutoConfig.from_pretrained(base)).eval()
        model = AutoModelForCausalLM.from_pretrained(base)
        final(trained, model, tmp_path)
        model.save_pretrained(tmp_path / name)
        shutil.copy(base / "config.json", tmp_path / name)  # as the guide says
        expected[name] = trained(TOKENS).logits
    bases = [AutoModelForCausalLM.from_pretrained(tmp_path / "base-llama") for _ in range(2)]
    trained, model = (get_peft_model(base, LoraConfig(r=2, init_lora_weights=False)).eval() for base in bases)
    final(trained, model, tmp_path)
    model.save_pretrained(tmp_path / "adapter")
    torch.save((TOKENS, expected | {"adapter": trained(TOKENS).logits}), tmp_path / "logits.pt")
    in_previous(COMPARE, tmp_path)


@pytest.mark.nightly
@pytest.mark.skipif(not PREVIOUS, reason="`make nightly` installs the previous version")
@pytest.mark.timeout(600)
def test_the_previous_version_trains_in_rounds() -> None:
    environment = {**os.environ, "PYTHONPATH": str(Path(PREVIOUS).resolve()), "HF_HUB_OFFLINE": "1"}
    tests = [str(Path(__file__).with_name(name)) for name in ("test_huggingface_rounds.py", "test_fedprox.py")]
    # The current datasets, and the hub's plugin for pytest, need the current huggingface_hub.
    start = "import sys, pytest; sys.modules['datasets'] = None; sys.exit(pytest.main())"
    options = ["-m", "trainers and not nightly", "-p", "no:huggingface_hub"]
    options += ["-k", "not checkpoint_on_sigterm"]  # which is new in version 5
    subprocess.run([sys.executable, "-c", start, *options, *tests], env=environment, check=True)
