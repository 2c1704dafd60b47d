"""Loading a job's final model."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch

import fedjob
from fedjob.errors import CodecError
from fedjob.transport.objects.tensor_file import write_values


def net(size: int = 2) -> torch.nn.Sequential:
    return torch.nn.Sequential(torch.nn.Linear(2, size), torch.nn.BatchNorm1d(size))


def test_a_final_model_is_loaded_from_a_run_or_a_file(tmp_path: Path) -> None:
    trained, other = net(), net()
    file = tmp_path / "model.safetensors"
    write_values(file, trained.state_dict())
    for path in (tmp_path, file, str(file)):
        other = net()
        weight = other[0].weight
        fedjob.load(other, path)
        assert other[0].weight is weight, "an optimizer may hold it"
        assert all(torch.equal(one, two) for one, two in zip(trained.parameters(), other.parameters(), strict=True))


def test_an_adapter_is_loaded_into_a_model_with_frozen_layers(tmp_path: Path) -> None:
    model = net()
    model[1].requires_grad_(False)
    write_values(tmp_path / "model.safetensors", {"0.weight": torch.ones(2, 2), "0.bias": torch.zeros(2)})
    fedjob.load(model, tmp_path)
    assert model[0].weight.tolist() == [[1.0, 1.0], [1.0, 1.0]]
    model[1].requires_grad_(True)
    with pytest.raises(ValueError, match=r"trainable tensors are not in the global model, such as 1\.bias"):
        fedjob.load(model, tmp_path)


def test_another_model_is_refused_before_anything_changes(tmp_path: Path) -> None:
    file = tmp_path / "model.safetensors"
    write_values(file, {**net().state_dict(), "head": torch.ones(1)})
    model = net()
    before = {name: value.clone() for name, value in model.state_dict().items()}
    with pytest.raises(ValueError, match="has 1 tensors that the model lacks, such as head"):
        fedjob.load(model, file)
    write_values(file, net(3).state_dict())
    with pytest.raises(ValueError, match=r"0\.weight is \[3, 2\] in .*, \[2, 2\] in the model"):
        fedjob.load(model, file)
    assert all(torch.equal(before[name], value) for name, value in model.state_dict().items())
    file.write_bytes(file.read_bytes()[:-9])
    with pytest.raises(CodecError):
        fedjob.load(net(3), file)


def test_a_final_model_may_lack_what_the_job_excludes(tmp_path: Path) -> None:
    write_values(tmp_path / "model.safetensors", {"weight": torch.ones(2, 2)})
    module = torch.nn.Linear(2, 2)
    fedjob.load(module, tmp_path, include=["*", "!bias"])
    assert module.weight.tolist() == [[1.0, 1.0], [1.0, 1.0]]
