"""The labels of a Hugging Face classifier must have the same IDs at all sites."""

import pytest
import torch
import transformers

import fedjob
from fedjob import testing
from fedjob.api import Exchange, FedAvg


def classifier(labels):
    """Return a site's script, which numbers its labels in this order."""

    def script():
        sizes = {"vocab_size": 8, "hidden_size": 4, "num_attention_heads": 1, "intermediate_size": 4}
        config = transformers.BertConfig(num_hidden_layers=1, id2label=dict(enumerate(labels)), **sizes)
        model = transformers.BertForSequenceClassification(config)
        fedjob.init(model.state_dict())
        while fedjob.is_running():
            fedjob.receive(into=model)
            with torch.no_grad():
                model.bert.pooler.dense.bias += 1
            fedjob.send(fedjob.FLModel(params=model.state_dict()))

    return testing.Script(script)


def run(other_labels, **options):
    sites = {"a": classifier(["benign", "malignant"]), "b": classifier(other_labels)}
    return testing.run(FedAvg(rounds=2), None, sites, **options)


def test_labels_in_another_order_fail_the_job():
    with pytest.raises(fedjob.JobFailed, match=r"InputsDiffer: .*the label '\w+' has the ID 0 here, but 1 in"):
        run(["malignant", "benign"])


@pytest.mark.parametrize("labels", [["benign", "malignant"], ["gutartig", "bösartig"]])
def test_the_same_or_translated_labels_are_no_defect(labels):
    assert run(labels).params["bert.pooler.dense.bias"].tolist() == [2] * 4


def test_a_personal_head_may_have_its_own_order():
    result = run(["malignant", "benign"], exchange=Exchange(include=["!classifier.*"]))
    assert "classifier.weight" not in result.params
