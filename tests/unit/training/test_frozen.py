"""Frozen tensors: their digests, their changes, and the description of a model."""

from __future__ import annotations

import base64
import copy
import zlib
from dataclasses import replace

import pytest
import torch

import fedjob
from fedjob.api.limits import DESCRIPTION_BYTES
from fedjob.client.weights.frozen import FrozenTensors, digest
from fedjob.model.description import Description, is_alike, unpacked
from fedjob.server.state.description_record import DescriptionRecord
from fedjob.tensors.tree import in_memory, with_layout
from fedjob.training import weights
from fedjob.transport.objects.tensor_file import write

HEAD = ("1.weight", "1.bias")


def probe(seed=0):
    torch.manual_seed(seed)
    return torch.nn.Sequential(torch.nn.Linear(40, 30).requires_grad_(False), torch.nn.Linear(30, 1))


def published(module, folder):
    model, text = in_memory(weights.offered(module)), FrozenTensors(module).describe(HEAD).to_json()
    write(folder / "model.safetensors", with_layout(model, replace(model.layout, description=text)))


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16, torch.float64])
def test_a_checkpoint_is_the_same_in_any_dtype(dtype):
    one, other = probe()[0].weight, probe(1)[0].weight
    for cast in (one.to(dtype), one.to(dtype).float(), one.t().contiguous().t()):
        assert is_alike(digest(one), digest(cast))
        assert not is_alike(digest(other), digest(cast))
    assert not is_alike(digest(one), digest(2 * one))


def test_a_quantized_weight_has_no_digest():
    assert not digest(torch.nn.Parameter(torch.ones(4, dtype=torch.int8), requires_grad=False))


@pytest.mark.security
def test_an_excluded_tensor_has_no_digest():
    module = probe()
    assert FrozenTensors(module, ["!0.weight"]).describe(HEAD).frozen.keys() == {"0.bias"}
    assert not FrozenTensors(module, ["1.*"]).describe(HEAD)


def test_the_smallest_change_is_found_but_no_cast():
    module = probe()
    frozen = FrozenTensors(module)
    frozen.describe(HEAD)
    module[0].weight.data[3, 3] = module[0].weight[3, 3].nextafter(torch.ones(()))
    assert frozen.changed(HEAD) == ["0.weight"]
    module.bfloat16()
    assert frozen.changed(HEAD) == []


def test_a_tied_weight_travels_under_any_of_its_names_until_it_is_untied():
    module = torch.nn.Sequential(torch.nn.Linear(2, 2, bias=False), torch.nn.Linear(2, 2, bias=False))
    module[1].weight = module[0].weight
    frozen = FrozenTensors(module)
    frozen.describe(["1.weight"])
    module[0].weight.data += 1
    assert frozen.changed(["1.weight"]) == []
    module[1].weight = torch.nn.Parameter(torch.ones(2, 2))
    assert frozen.changed(["0.weight"]) == ["1.weight"]


def test_a_frozen_copy_of_a_trainable_layer_travels_with_it():
    module = probe()
    module.append(copy.deepcopy(module[1]).requires_grad_(False))
    assert weights.offered(module).keys() == {*HEAD, "2.weight", "2.bias"}


def test_load_names_other_frozen_tensors_and_changes_nothing(tmp_path):
    published(trained := probe(), tmp_path)
    other = probe(1)
    with pytest.raises(ValueError, match=r"frozen tensors differ .*: 0\.weight, 0\.bias; build"):
        fedjob.load(other, tmp_path)
    assert other[1].weight.equal(probe(1)[1].weight)
    fedjob.load(other, tmp_path, include=["!0.*"])
    assert other[1].weight.equal(trained[1].weight)


@pytest.mark.parametrize("trainable", [False, True])
def test_load_does_not_care_what_is_frozen_now(tmp_path, trainable):
    trained, other = probe(), probe().requires_grad_(trainable).half()
    trained[1].bias.data.fill_(3)
    published(trained, tmp_path)
    fedjob.load(other, tmp_path)
    assert other[1].bias.item() == 3


def test_of_very_many_tensors_each_kind_keeps_a_digest():
    names = [*(f"layers.{n}.up" for n in range(6000)), "pooler", "layers.6000.up"]
    text = Description({name: f"::{hash((at, at)):x}" for at, name in enumerate(names)}).packed()
    assert len(text) <= DESCRIPTION_BYTES.value
    assert "pooler" in unpacked(text).frozen
    assert 1000 < len(unpacked(text).frozen) < 6000


@pytest.mark.security
@pytest.mark.parametrize(
    "data", [b"[]", b'{"frozen": {"a": 1}}', b'{"saved": {"\\ud800": ""}}', b"[" * 10**5, b" " * 10**7 + b"{}"], ids=len
)
def test_a_bad_description_is_refused(data):
    with pytest.raises(ValueError, match="invalid description"):
        unpacked(base64.b64encode(zlib.compress(data)).decode())


def test_the_first_description_outlives_the_server_but_not_a_failed_start(tmp_path):
    first = Description({"w": "::1"})
    DescriptionRecord(tmp_path, 1).complete(first)
    (again := DescriptionRecord(tmp_path, 1)).complete(Description({"w": "::2"}))
    again.forget_earlier_attempt()
    assert DescriptionRecord(tmp_path, 2).description == first
    DescriptionRecord(tmp_path, 2).forget_earlier_attempt()
    assert not DescriptionRecord(tmp_path, 2).description
