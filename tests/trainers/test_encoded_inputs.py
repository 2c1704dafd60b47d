"""Own loops whose tokenizers, vectorizers or one-hot encoders give the same weights different inputs."""

import numpy as np
import pandas as pd
import pytest
import torch
from peft import LoraConfig, get_peft_model, get_peft_model_state_dict
from sklearn.compose import make_column_transformer
from sklearn.feature_extraction.text import TfidfVectorizer
from sklearn.preprocessing import OneHotEncoder, StandardScaler
from tokenizers import Tokenizer, models
from transformers import LlamaConfig, LlamaModel, PreTrainedTokenizerFast

import fedjob
from fedjob import FLModel, testing
from fedjob.api import Exchange, FedAvg

WORDS = ["cough", "fever", "pain", "rash"]
OTHER_WORDS = ["cough", "fever", "nausea", "pain"]


def run(script, odd, **options):
    """Run a script that takes the words of its site, which are `odd` at the second."""
    sites = {"a": testing.Script(lambda: script(WORDS)), "b": testing.Script(lambda: script(odd))}
    return testing.run(FedAvg(rounds=1), None, sites, **options)


def tokenize(words):
    """Return token IDs, and release the tokenizer."""
    vocabulary = {word: number for number, word in enumerate(words)}
    tokenizer = PreTrainedTokenizerFast(tokenizer_object=Tokenizer(models.WordLevel(vocabulary, unk_token=words[0])))
    return tokenizer("fever")["input_ids"]


def exchange_arrays(model):
    fedjob.init(model)
    while received := fedjob.receive():
        fedjob.send(FLModel(params={name: value + 1 for name, value in received.params.items()}))


def exchange_module(module):
    fedjob.init(module.state_dict())
    while fedjob.receive(into=module):
        with torch.no_grad():
            for parameter in module.parameters():
                parameter += 1
        fedjob.send(FLModel(params=module.state_dict()))


def make_llama():
    sizes = {"hidden_size": 2, "intermediate_size": 2, "num_hidden_layers": 1, "num_attention_heads": 1}
    return LlamaModel(LlamaConfig(vocab_size=4, **sizes))


def pretrained(words):
    tokenize(words)
    exchange_module(make_llama())


def own_module(words):
    tokenize(words)
    exchange_module(torch.nn.Sequential(torch.nn.EmbeddingBag(4, 2), torch.nn.Linear(2, 2)))


def arrays(words):
    tokenize(words)
    exchange_arrays({"embedding": np.zeros((4, 2))})


def adapter(words):
    tokenize(words)
    exchange_arrays(get_peft_model_state_dict(get_peft_model(make_llama(), LoraConfig(r=1))))


def vectorizer(words):
    features = TfidfVectorizer().fit_transform(words)
    exchange_arrays({"w": np.zeros(features.shape[1])})


def one_hot(words):
    table = pd.DataFrame({"age": [1, 2, 3, 4], "bmi": [4, 2, 3, 1], "symptom": words})
    steps = make_column_transformer((StandardScaler(), ["age", "bmi"]), (OneHotEncoder(), ["symptom"]))
    exchange_arrays({"w": np.zeros(steps.fit_transform(table).shape[1])})


@pytest.mark.parametrize("script", [pretrained, own_module, arrays, adapter, vectorizer, one_hot])
def test_other_tokens_or_categories_fail_the_job(script):
    assert not run(script, WORDS).warnings
    with pytest.raises(fedjob.JobFailed, match="InputsDiffer"):
        run(script, OTHER_WORDS)


def test_a_personal_embedding_may_have_its_own_tokens():
    assert not run(own_module, OTHER_WORDS, exchange=Exchange(include=["!0.*"])).warnings


def test_a_tokenizer_of_another_model_does_not_count():
    def script(words):
        tokenize([*words, *map(str, range(20))])
        exchange_arrays({"w": np.zeros((2, 2))})

    assert not run(script, OTHER_WORDS).warnings
