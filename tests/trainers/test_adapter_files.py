"""Adapters on their way into a job, and out of it to PEFT."""

from __future__ import annotations

import json
from dataclasses import replace

import peft
import pytest
import torch
import transformers

import fedjob
from fedjob import testing
from fedjob.api import FedAvg
from fedjob.client.weights.frozen import FrozenTensors
from fedjob.tensors.tree import in_memory, with_layout
from fedjob.training import weights
from fedjob.transport.objects.adapter_files import write_adapter
from fedjob.transport.objects.tensor_file import write
from harness import releases
from harness.sources import ROOT

TOKENS = torch.arange(10)[None]
LM, CLASSES = transformers.AutoModelForCausalLM, transformers.AutoModelForSequenceClassification


@pytest.fixture
def base(tmp_path):
    sizes = {"hidden_size": 16, "intermediate_size": 8, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = transformers.LlamaConfig(vocab_size=50, tie_word_embeddings=True, pad_token_id=0, **sizes)
    transformers.LlamaForCausalLM(config).save_pretrained(tmp_path / "base")
    return str(tmp_path / "base")


@pytest.mark.parametrize("merges_in_each_round", [True, False])
def test_an_adapter_may_be_merged_only_after_the_last_round(base, merges_in_each_round):
    def main():
        model = peft.get_peft_model(LM.from_pretrained(base), peft.LoraConfig(task_type="CAUSAL_LM"))
        fedjob.init(weights.offered(model))
        while fedjob.is_running():
            fedjob.receive(into=model)
            if fedjob.is_evaluate():
                fedjob.send(fedjob.FLModel(metrics={"loss": model(TOKENS, labels=TOKENS).loss.item()}))
                continue
            model(TOKENS, labels=TOKENS).loss.backward()
            torch.optim.SGD(model.parameters(), lr=1).step()
            fedjob.send(fedjob.FLModel(params=weights.offered(model)))
            if merges_in_each_round:
                model.merge_adapter()
        model.merge_adapter()

    workflow = FedAvg(rounds=1, options={"evaluate": True})
    if merges_in_each_round:
        with pytest.raises(fedjob.JobFailed, match="still merged into its base"):
            testing.run(workflow, None, {"a": testing.Script(main)})
    else:
        assert testing.run(workflow, None, {"a": testing.Script(main)}).history[-1].metrics


def trained_and_published(module, folder):
    for each in weights.trainable(module).values():
        each.add_(torch.randn_like(each), alpha=0.1)
    offered = weights.offered(module)
    model, description = in_memory(offered), FrozenTensors(module).describe(offered).of_file(offered, offered)
    file = write(
        folder / "model.safetensors", with_layout(model, replace(model.layout, description=description.to_json()))
    )
    return write_adapter(file.path, folder)


@pytest.mark.parametrize(
    ("kind", "config", "tokens"),
    [
        (LM, peft.LoraConfig(task_type="CAUSAL_LM", lora_alpha=32, use_dora=True), 50),
        (LM, peft.LoraConfig(task_type="CAUSAL_LM", modules_to_save=["lm_head"]), 50),
        (LM, peft.LoraConfig(task_type="CAUSAL_LM", target_modules=["embed_tokens", "q_proj"]), 50),
        (LM, peft.LoraConfig(task_type="CAUSAL_LM"), 53),
        (LM, peft.LoraConfig(task_type="CAUSAL_LM", trainable_token_indices=[1, 51]), 53),
        (LM, peft.LoraConfig(task_type="CAUSAL_LM", init_lora_weights="pissa", r=2), 50),
        (LM, peft.IA3Config(task_type="CAUSAL_LM"), 50),
        (LM, peft.VeraConfig(task_type="CAUSAL_LM", r=2), 50),
        (LM, peft.PromptTuningConfig(task_type="CAUSAL_LM", num_virtual_tokens=2), 50),
        (LM, peft.PrefixTuningConfig(task_type="CAUSAL_LM", num_virtual_tokens=2), 50),
        (CLASSES, peft.LoraConfig(task_type="SEQ_CLS"), 50),
    ],
)
def test_peft_and_load_give_the_trained_model(base, tmp_path, kind, config, tokens):
    def built():
        model = kind.from_pretrained(base)
        model.resize_token_embeddings(tokens, mean_resizing=False)
        return model

    trained = peft.get_peft_model(built(), replace(config)).eval()
    assert trained_and_published(trained, tmp_path)
    assert "mlp.up_proj.weight" not in " ".join(weights.offered(trained))
    again = peft.get_peft_model(built(), replace(config)).eval().requires_grad_(False)
    fedjob.load(again, tmp_path)
    for model in (again, peft.PeftModel.from_pretrained(built(), tmp_path)):
        assert model(TOKENS).logits.equal(trained(TOKENS).logits)


@pytest.mark.parametrize(
    ("kind", "options"),
    [
        (peft.PromptEncoderConfig, {}),
        (peft.PromptEncoderConfig, {"encoder_reparameterization_type": "LSTM"}),
        (peft.PrefixTuningConfig, {"prefix_projection": True}),
    ],
)
def test_the_adapter_has_the_output_of_a_prompt_encoder(base, tmp_path, kind, options):
    config = kind(task_type="CAUSAL_LM", num_virtual_tokens=3, **options)
    trained = peft.get_peft_model(LM.from_pretrained(base), config).eval()
    trained_and_published(trained, tmp_path)
    found = peft.AutoPeftModelForCausalLM.from_pretrained(tmp_path)
    torch.testing.assert_close(found(TOKENS).logits, trained(TOKENS).logits)


def test_a_reference_adapter_neither_travels_nor_is_saved(base):
    model = peft.get_peft_model(LM.from_pretrained(base), peft.LoraConfig(init_lora_weights=False))
    model.add_adapter("ref", model.peft_config["default"])
    for name, value in weights.trainable(model).items():
        model.get_parameter(name.replace(".default.", ".ref.")).data.copy_(value)
    assert [name.split(".")[-2] for name in weights.offered(model)] == ["default"] * 4
    both = [name for name in model.state_dict() if "lora_" in name]
    assert len(FrozenTensors(model).describe(both).of_file(both, both).saved) == 4


def test_a_pooler_that_the_checkpoint_lacks_is_in_the_adapter(tmp_path):
    sizes = {"hidden_size": 8, "pooler_hidden_size": 8, "intermediate_size": 8, "num_attention_heads": 1}
    config = transformers.DebertaV2Config(vocab_size=50, num_hidden_layers=1, **sizes)
    transformers.DebertaV2Model(config).save_pretrained(tmp_path / "base")
    trained = peft.get_peft_model(CLASSES.from_pretrained(tmp_path / "base"), peft.LoraConfig(task_type="SEQ_CLS"))
    trained_and_published(torch.nn.ModuleDict({"net": trained}).eval(), tmp_path)
    found = peft.AutoPeftModelForSequenceClassification.from_pretrained(tmp_path)
    assert found(TOKENS).logits.equal(trained(TOKENS).logits)


def test_statistics_of_a_frozen_batch_norm_are_in_the_adapter(tmp_path):
    def built():
        torch.manual_seed(0)
        return torch.nn.Sequential(torch.nn.Linear(2, 2), torch.nn.BatchNorm1d(2))

    trained = peft.get_peft_model(built(), peft.LoraConfig(target_modules=["0"]))
    trained(data := torch.randn(8, 2))
    trained_and_published(trained.eval(), tmp_path)
    assert peft.PeftModel.from_pretrained(built(), tmp_path)(data).equal(trained(data))


def test_an_adapter_that_transformers_has_added_is_written_too(base, tmp_path):
    trained = LM.from_pretrained(base)
    trained.add_adapter(peft.LoraConfig(task_type="CAUSAL_LM"), "tuned")
    trained_and_published(trained.eval(), tmp_path)
    assert peft.AutoPeftModelForCausalLM.from_pretrained(tmp_path)(TOKENS).logits.equal(trained(TOKENS).logits)


def test_load_names_another_alpha_and_a_bare_model(base, tmp_path):
    trained_and_published(peft.get_peft_model(LM.from_pretrained(base), peft.LoraConfig(lora_alpha=32)), tmp_path)
    with pytest.raises(ValueError, match="lora_alpha is 8 here, 32 in"):
        fedjob.load(peft.get_peft_model(LM.from_pretrained(base), peft.LoraConfig()), tmp_path)
    with pytest.raises(ValueError, match="get_peft_model"):
        fedjob.load(LM.from_pretrained(base), tmp_path)


LOOP = """
import fedjob, peft, transformers
model = peft.get_peft_model(transformers.AutoModelForCausalLM.from_pretrained("BASE"), peft.LoraConfig(lora_alpha=ALPHA))
fedjob.init()
while fedjob.is_running():
    fedjob.receive(into=model)
    fedjob.send(fedjob.FLModel(params={n: 2 * w for n, w in model.named_parameters() if w.requires_grad}))
"""


@pytest.mark.nightly
@pytest.mark.parametrize("alpha", [32, 8])
def test_a_job_continues_from_the_folder_of_an_adapter(new_job, base, tmp_path, alpha):
    first = peft.get_peft_model(LM.from_pretrained(base), peft.LoraConfig(lora_alpha=32, init_lora_weights=False))
    first.save_pretrained(tmp_path / "first")
    spec = {"workflow": {"rounds": 1}, "model": {"initial": {"path": str(tmp_path / "first")}}}
    job = new_job(
        LOOP.replace("BASE", base).replace("ALPHA", str(alpha)), ["a"], failurePolicy={"siteRestarts": 0}, **spec
    )
    if alpha != 32:
        assert job.start().wait(200) == 1
        assert "lora_alpha is 8 here, 32 in the job's model" in job.output
        return
    run = job.start()
    assert run.wait(200) == 0, run.story()
    found = peft.AutoPeftModel.from_pretrained(run.folder)
    for each in weights.trainable(first).values():
        each.mul_(2)
    assert found(TOKENS).logits.equal(first(TOKENS).logits)


LORA = """
import sys, fedjob, peft, torch, transformers
from fedjob.training import weights
model = peft.get_peft_model(transformers.AutoModelForCausalLM.from_pretrained(sys.argv[1]), peft.LoraConfig())
fedjob.init(weights.offered(model))
while fedjob.is_running() and fedjob.is_train():
    fedjob.send(fedjob.FLModel(params={name: each + 0.1 for name, each in fedjob.receive(into=model).params.items()}))
"""


@pytest.mark.nightly
def test_a_site_that_holds_the_final_model_gets_its_adapter(base, tmp_path):
    workflow = {"type": "Swarm", "rounds": 1, "quorum": 2, "options": {"publish": False, "evaluate": True}}
    spec = {"trainer": {"command": ["python", "train.py", base]}, "sites": [{"name": "a"}, {"name": "b"}]}
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "lora"}}
    (tmp_path / "job.yaml").write_text(json.dumps({**job, "spec": {**spec, "workflow": workflow}}))
    (tmp_path / "train.py").write_text(LORA)
    rule = {"name": "all", "images": [{"repository": "localhost/*"}], "inlineCode": "Allow", "workflows": ["Swarm"]}
    policy = {"outputs": {"claim": "outputs"}, "pods": {"stateClaim": "state"}, "rules": [rule]}
    (tmp_path / "policy.yaml").write_text(json.dumps(policy))
    releases.fedjob(ROOT, tmp_path, "run", "job.yaml", "--policy=a=policy.yaml", "--policy=b=policy.yaml")
    loaded = peft.PeftModel.from_pretrained(LM.from_pretrained(base), tmp_path / "runs/lora-01/sites/b/fedjob-outputs")
    trained = [each for name, each in loaded.state_dict().items() if "lora_B" in name]
    assert trained
    assert all(torch.allclose(each, torch.tensor(0.1)) for each in trained)
