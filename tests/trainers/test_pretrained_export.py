"""Exports of real jobs, loaded by `from_pretrained` and compared with the model that the site has trained."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
from pathlib import Path
from unittest.mock import patch

import peft
import pytest
import tokenizers
import torch
import transformers
from typer.testing import CliRunner

from fedjob.api.v1alpha1.base_model import Base
from fedjob.cli.commands import app
from fedjob.pretrained.source import resolve
from harness.registry import pull, registry

nightly = pytest.mark.nightly
LM, CLASSES = transformers.AutoModelForCausalLM, transformers.AutoModelForSequenceClassification
ADAPTED = peft.AutoPeftModelForCausalLM
TOKENS = torch.tensor([[3, 4, 5, 6, 1, 1]])
WORDS = 8000  # too many for a site to send
HEAD = """
import os, sys, fedjob, peft, torch, transformers
HERE = sys.argv[1]
BASE = os.environ.get("FEDJOB_BASE_MODEL", HERE + "/base")
model = transformers.AutoModelForCausalLM.from_pretrained(BASE)
tokenizer = transformers.AutoTokenizer.from_pretrained(BASE)
rows = [dict(input_ids=[3, 4, 5, at], labels=[3, 4, 5, at]) for at in range(6, 14)]

def grow(**options):
    tokenizer.add_special_tokens({"pad_token": "<finding>"})
    tokenizer.chat_template = "<finding>{{ messages[0].content }}"
    model.resize_token_embeddings(len(tokenizer), **options)
    model.generation_config.max_new_tokens = 7

def classify():
    global model, rows
    model = transformers.AutoModelForSequenceClassification.from_pretrained(BASE, id2label=dict(enumerate("xyz")))
    tokenizer.pad_token = tokenizer.eos_token
    rows = [row | {"labels": 2} for row in rows]

def adapt(kind=peft.LoraConfig, task_type="CAUSAL_LM", **options):
    global model
    model = peft.get_peft_model(model, kind(task_type=task_type, **options))

def record():
    torch.save(model.eval()(torch.tensor([[3, 4, 5, 6, 1, 1]])).logits, HERE + "/logits.pt")
    for each in (tokenizer, model.config, *getattr(model, "peft_config", {}).values()):
        each.save_pretrained(HERE + "/saved")
"""
TRAINER = """
args = transformers.TrainingArguments("out", max_steps=2, learning_rate=0.03, save_strategy="no", use_cpu=True)
trainer = transformers.Trainer(model, args, train_dataset=rows, processing_class=tokenizer)
fedjob.patch(trainer)
while fedjob.is_running():
    trainer.train()
    record()
"""
LOOP = """
trained = {name: each for name, each in model.named_parameters() if each.requires_grad}
fedjob.init(trained)
while fedjob.is_running():
    fedjob.receive(into=model)
    for each in trained.values():
        each.data += torch.randn_like(each) / 10
    record()
    fedjob.send(fedjob.FLModel(params=trained))
"""


def save_base(folder, kind=transformers.LlamaConfig, **more):
    sizes = {"hidden_size": 16, "intermediate_size": 8, "num_attention_heads": 2, "num_key_value_heads": 2}
    special = {"bos_token_id": None, "eos_token_id": 1, "pad_token_id": 0}
    config = kind(vocab_size=WORDS, num_hidden_layers=1, tie_word_embeddings=True, **sizes, **special, **more)
    LM.from_config(config).save_pretrained(folder, max_shard_size="100KB")
    words = ["<pad>", "</s>", *(f"w{at}" for at in range(WORDS - 2))]
    inner = tokenizers.Tokenizer(tokenizers.models.WordLevel({word: at for at, word in enumerate(words)}, "w0"))
    options = {"pad_token": "<pad>", "eos_token": "</s>", "chat_template": "{{ messages[0].content }}"}
    transformers.PreTrainedTokenizerFast(tokenizer_object=inner, **options).save_pretrained(folder)


@pytest.fixture
def train(new_job, tmp_path, monkeypatch):
    """Run a job, by default at one site."""
    monkeypatch.chdir(tmp_path)

    def run(setup, loop=TRAINER, base=(), model=(), sites="a", code=0, **spec):
        if not Path("base").exists():
            save_base("base")
        named = {} if base is None else {"base": {"path": str(tmp_path / "base"), **dict(base)}}
        trainer = {"command": ["python", "train.py", str(tmp_path)]}
        spec = {"workflow": {"rounds": 1}, "failurePolicy": {"siteRestarts": 0}, "trainer": trainer, **spec}
        started = new_job(HEAD + setup + loop, list(sites), model=named | dict(model), **spec).start()
        assert started.wait(200) == code, started.story()
        return started

    return run


def export(run, *arguments, code=0):
    result = CliRunner().invoke(app, ["export", str(run.folder), *arguments], catch_exceptions=False)
    assert result.exit_code == code, result.output
    return " ".join(result.output.split())


def assert_trained(kind, folder):
    model = kind.from_pretrained(folder)
    torch.testing.assert_close(model(TOKENS).logits, torch.load("logits.pt"), atol=2e-5, rtol=1e-4)
    found, expected = (transformers.AutoTokenizer.from_pretrained(each) for each in (folder, "saved"))
    assert found.get_vocab() == expected.get_vocab()
    assert (found.chat_template, found.pad_token) == (expected.chat_template, expected.pad_token)
    return model


def read_json(path):
    return json.loads(Path(path).read_text())


@pytest.mark.nightly
def test_an_adapter_with_added_tokens_loads_and_merges(train, tmp_path):
    named = {"name": "org/tiny", "revision": "v1"}
    run = train('grow(); adapt(modules_to_save=["embed_tokens", "lm_head"])', base=named)
    export(run, "./adapter")
    export(run, "./merged", "--merge")
    shutil.move("base", Path("org/tiny"))  # where its name resolves without a network
    assert "pass its folder with --base" in export(run, "./other", code=2)
    assert "original files as --base" in export(run, "./other", "--base", "merged", code=2)
    export(run, "./merged", "--merge", "--base", "org/tiny")  # fails unless all bytes are the same

    for folder in ("adapter", str(run.folder)):
        assert_trained(ADAPTED, folder)
        assert read_json(f"{folder}/adapter_config.json")["revision"] == "v1"
    assert assert_trained(LM, "merged").generation_config.max_new_tokens == 7
    assert read_json("merged/config.json")["tie_word_embeddings"] is False
    assert "base_model: org/tiny" in Path("merged/README.md").read_text()
    lineage = read_json("merged/lineage.json")
    digest = resolve(Base(path="org/tiny"), tmp_path).spec.digest
    assert lineage["baseModel"] == {**named, "digest": digest, "relation": "finetune"}
    assert lineage["model"]["sha256"] == hashlib.sha256(Path("merged/model.safetensors").read_bytes()).hexdigest()
    for file in (*Path("adapter").iterdir(), *Path("merged").iterdir()):
        assert str(tmp_path).encode() not in file.read_bytes(), file


@nightly
@pytest.mark.parametrize(
    "setup",
    [
        pytest.param('adapt(init_lora_weights="pissa", r=2)', id="pissa"),
        pytest.param('adapt(target_modules=["embed_tokens", "lm_head", "q_proj"])', id="tied-targets"),
        pytest.param('grow(); adapt(modules_to_save=["embed_tokens"])', id="tied-to-replaced"),
        pytest.param("grow(); adapt(trainable_token_indices=[4, 8000], use_dora=True)", id="trainable-tokens"),
        pytest.param("grow(pad_to_multiple_of=128); adapt()", id="padded"),
        pytest.param("model = type(model).from_pretrained(BASE, rms_norm_eps=0.1); adapt()", id="other-config"),
        pytest.param('model.add_adapter(peft.LoraConfig(task_type="CAUSAL_LM"), "tuned")', id="add-adapter"),
    ],
)
def test_adapters(train, setup):
    run = train(setup)
    export(run, "./adapter")
    assert_trained(ADAPTED, "adapter")
    export(run, "./merged", "--merge")
    merged = assert_trained(LM, "merged")
    assert merged.config.tie_word_embeddings == merged.lm_head.weight.equal(merged.model.embed_tokens.weight)


@nightly
def test_an_adapter_with_a_new_head(train):
    templates = 'tokenizer.chat_template = {"default": "{{ messages }}", "tools": "{{ tools }}"}'
    run = train(f'classify(); adapt(task_type="SEQ_CLS"); {templates}')
    assert "a copy in adapter/base" in export(run, "./adapter")
    found = transformers.pipeline("text-classification", "adapter").tokenizer
    assert (found.pad_token, set(found.chat_template)) == ("</s>", {"default", "tools"})
    assert assert_trained(peft.AutoPeftModelForSequenceClassification, "adapter").config.id2label[2] == "z"
    export(run, "./merged", "--merge")
    assert_trained(CLASSES, "merged")


@nightly
@pytest.mark.parametrize("kind", ["PromptEncoderConfig", "PrefixTuningConfig, prefix_projection=True"])
def test_prompts(train, kind):
    run = train(f"adapt(peft.{kind}, num_virtual_tokens=3)")
    export(run, "./adapter")
    assert_trained(ADAPTED, "adapter")
    assert "without --merge" in export(run, "./merged", "--merge", code=2)


@nightly
@pytest.mark.parametrize("setup", ["grow()", "classify(); model.model.embed_tokens.requires_grad_(False)"])
def test_full_fine_tuning(train, setup):
    export(train(setup), "./model")
    assert_trained(CLASSES if "classify" in setup else LM, "model")


@nightly
def test_fused_experts_get_the_names_of_their_checkpoint(train):
    save_base("base", transformers.MixtralConfig, num_local_experts=2)
    export(train("model.model.layers[0].mlp.experts.down_proj.requires_grad_(False)"), "./model")
    assert_trained(LM, "model")
    assert b"experts.1.w3.weight" in Path("model/model.safetensors").read_bytes()


@nightly
def test_a_job_without_a_base_keeps_its_file(train):
    run = train("", base=None)
    assert "has no adapter" in export(run, "./bare", "--merge", code=2)
    assert "no tokenizer" in export(run, "./bare")
    assert Path("bare/model.safetensors").read_bytes() == run.model
    assert LM.from_pretrained("bare")(TOKENS).logits.equal(torch.load("logits.pt"))


@nightly
def test_a_part_of_a_model_gets_no_configuration_without_its_base(train):
    run = train("model.model.layers.requires_grad_(False)", base=None)
    assert "--base" in export(run, "./bare")
    assert not Path("bare/config.json").exists()
    save_base("another")
    assert "other values" in export(run, "./model", "--base", "another", code=2)
    export(run, "./model", "--base", "base")
    assert_trained(LM, "model")


@nightly
def test_an_adapter_of_a_job_without_a_base(train):
    run = train("grow(); adapt()", base=None)
    export(run, "./adapter")
    for folder in ("adapter", str(run.folder)):
        assert_trained(ADAPTED, folder)


@nightly
@pytest.mark.parametrize(
    ("setup", "loop", "spec"),
    [
        pytest.param("grow(); adapt()", TRAINER, {"privacy": {"metrics": "Withhold"}}, id="withheld"),
        pytest.param("grow()", LOOP, {}, id="own-loop"),
        pytest.param("adapt()", LOOP.replace("into=model", "into=trained"), {}, id="no-module"),
    ],
)
def test_the_user_supplies_what_no_site_has_sent(train, setup, loop, spec):
    run = train(setup, loop, **spec)
    assert b"<finding>" not in run.model
    assert "--files" in export(run, "./model", "--merge", code=2)
    export(run, "./model", "--merge", "--files", "saved")
    assert_trained(LM, "model")


@nightly
@pytest.mark.parametrize(
    ("setup", "error"),
    [
        ("classify(); model.score.requires_grad_(False)", "score.weight, which would load as random"),
        ("model.model.norm.weight.data *= 2; adapt()", "other values of"),
    ],
)
def test_another_model_than_the_trained_one_is_not_exported(train, setup, error):
    run = train(setup, LOOP)
    assert error in export(run, "./model", code=2)
    assert not Path("model").exists()
    export(run, "./model", "--raw")
    assert Path("model/model.safetensors").read_bytes() == run.model


@nightly
def test_the_best_model_of_a_resumed_own_loop_reaches_the_registries(train, tmp_path):
    loop = LOOP.replace("params=trained", "params=trained, metrics={'score': float(number == 1)}")
    loop = loop.replace("fedjob.receive(into=model)", "number = fedjob.receive(into=model).current_round")
    loop = loop.replace("record()", "number or record()")
    run = train("adapt()", loop, model={"best": {"metric": "score", "goal": "Maximize"}})
    resumed = run.job.start("--resume", "--set", "workflow.rounds=3")
    assert resumed.wait(200) == 0, resumed.story()
    with registry(tmp_path / "registry") as host:
        export(run, f"oci://{host}/m:v1", "--plain-http", "--best", "--merge")
        Path("pulled").mkdir()
        for name, content in pull(f"{host}/m:v1", tmp_path / "layers")[1].items():
            Path("pulled", name).write_bytes(content)
    assert_trained(LM, "pulled")
    with patch.dict(os.environ, MLFLOW_TRACKING_URI=f"sqlite:///{tmp_path}/mlflow.db"):
        for version, kind, options in ((1, ADAPTED, ()), (2, LM, ("--merge",))):
            assert f"models:/m/{version}" in export(run, "mlflow:m", "--best", *options)
            import mlflow

            assert_trained(kind, mlflow.artifacts.download_artifacts(f"models:/m/{version}", dst_path=f"v{version}"))


@nightly
@pytest.mark.parametrize("loop", [TRAINER, LOOP], ids=["trainer", "own loop"])
def test_sites_that_add_other_tokens_fail_in_the_first_round_under_secure_aggregation(train, loop):
    setup = "tokenizer.add_tokens([fedjob.get_site_name()]); torch.manual_seed(0); grow(); adapt()"
    run = train(setup, loop, sites="abc", code=1, workflow={"rounds": 2}, privacy={"secureAggregation": "Masks"})
    assert "InputsDiffer: the tokenizers of" in run.job.output
    assert not run.history
