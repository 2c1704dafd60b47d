"""Tune a large language model at every site with TRL's trainer. Only the adapter travels: 2 % of the model or less.

Usage: llm.py ADAPTER, with lora or p-tuning.
"""

import os
import sys
import tempfile

import data
import torch
from datasets import Dataset
from peft import LoraConfig, PromptEncoderConfig
from transformers import AutoModelForCausalLM, AutoTokenizer, set_seed
from trl import SFTConfig, SFTTrainer

import fedjob

name = os.environ["FEDJOB_BASE_MODEL"]  # the directory with the job's model.base
steps = int(os.environ.get("STEPS", "4"))  # in each round
messages = int(os.environ.get("MESSAGES", "48"))  # at each site, and for the scores

adapters = {
    "lora": (LoraConfig(r=8, target_modules="all-linear", task_type="CAUSAL_LM"), 1e-3),
    "p-tuning": (PromptEncoderConfig(num_virtual_tokens=8, encoder_hidden_size=128, task_type="CAUSAL_LM"), 5e-3),
}
adapter, learning_rate = adapters[sys.argv[1]]
torch.set_num_threads(1)  # a fixed order of sums makes rounds reproducible bit by bit


def examples(which):
    found = [{"prompt": f"Text: {texts[i]}\nSentiment:", "completion": f" {data.LABELS[labels[i]]}"} for i in which]
    return Dataset.from_list(found)


def new_trainer(max_steps, **options):
    set_seed(0)  # all sites begin with the same adapter
    arguments = SFTConfig(
        tempfile.gettempdir(),  # nothing is saved there
        max_steps=max_steps,
        per_device_train_batch_size=8,
        learning_rate=learning_rate,
        lr_scheduler_type="constant",
        logging_steps=steps,
        save_strategy="no",
        bf16=False,
        gradient_checkpointing=False,
        report_to=[],
        disable_tqdm=True,
        **options,
    )
    model = AutoModelForCausalLM.from_pretrained(name, dtype=torch.float32)
    tokenizer = AutoTokenizer.from_pretrained(name)
    return SFTTrainer(
        model, arguments, train_dataset=train, eval_dataset=test, processing_class=tokenizer, peft_config=adapter
    )


# Every site computes the same split and takes its part.
fedjob.init()
config = fedjob.get_config()
sites = config["sites"]
texts, labels = data.load()
test, parts = data.split(labels, len(sites), config["workflow"]["seed"])
rng = torch.Generator().manual_seed(0)
test, train = (
    examples([which[i] for i in torch.randperm(len(which), generator=rng)[:messages]])
    for which in (test, parts[sites.index(config["site"])])
)

# For comparison: an adapter trained at this site alone, scored after as many steps as the global one has had.
own = new_trainer(steps * config["workflow"]["rounds"], eval_strategy="steps", eval_steps=steps, eval_on_start=True)
own.train()
own_losses = [row["eval_loss"] for row in own.state.log_history if "eval_loss" in row]

trainer = new_trainer(steps)
fedjob.patch(trainer)
while fedjob.is_running():
    trainer.evaluate()
    fedjob.log("own_loss", own_losses[fedjob.receive().current_round])
    trainer.train()
