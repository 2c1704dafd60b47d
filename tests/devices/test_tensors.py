"""Tensors on a device, with other strides or of another dtype: received, sent and corrected."""

from __future__ import annotations

import random
import weakref

import numpy as np
import pytest
import torch
from torch import nn

from fedjob.client.weights.memory import Into
from fedjob.model.correction import Correction, LocalRule
from fedjob.tensors import safetensors
from fedjob.tensors.precision import wire_form
from fedjob.tensors.safetensors import Decoder, flatten
from fedjob.tensors.tree import in_memory, to_encoder
from fedjob.training import random_state

FORMS = {
    "contiguous": lambda x: x,
    "channels_last": lambda x: x.to(memory_format=torch.channels_last),
    "transposed": lambda x: x.transpose(0, 3).contiguous().transpose(0, 3),
    "every other": lambda x: x.repeat_interleave(2, dim=3)[..., ::2],
    "float64": lambda x: x.double(),
}


def weights(count=3):
    generator = torch.Generator().manual_seed(0)
    return {f"w{i}": torch.randn(4, 3, 5, 2, generator=generator).bfloat16().float() for i in range(count)}


def received(encoder, own, *, shuffled=False):
    """Decode a file in pieces that end within elements."""
    into, layout = Into(own), encoder.layout
    decoder = Decoder(memory=lambda found: into.memory("params", found))
    decoder.write(layout.header)
    starts = list(range(layout.data_start, layout.size, 37))
    if shuffled:
        random.Random(0).shuffle(starts)
    for at in starts:
        decoder.write_at(at, encoder.read(at, min(at + 37, layout.size)))
    return into.settle({"params": decoder.tree()})["params"]


@pytest.mark.parametrize("wire", ["Keep", "BF16"])
@pytest.mark.parametrize("form", FORMS)
def test_into_keeps_device_dtype_and_strides(device, form, wire):
    sent = weights()
    own = {name: FORMS[form](torch.zeros_like(w, device=device)) for name, w in sent.items()}
    before = {name: (w.data_ptr(), w.stride(), w.dtype) for name, w in own.items()}
    found = received(to_encoder(wire_form(in_memory(sent), wire)), own, shuffled=True)
    assert {name: (w.data_ptr(), w.stride(), w.dtype) for name, w in found.items()} == before
    torch.testing.assert_close(own, sent, rtol=0, atol=0, check_device=False, check_dtype=False)


def test_tied_weights_reach_every_name(device):
    w = weights()["w0"]
    own = {name: FORMS["channels_last"](torch.zeros_like(w, device=device)) for name in "ab"}
    received(flatten({"a": w, "b": w}), own)
    assert all(torch.equal(each.cpu(), w) for each in own.values())


@pytest.mark.parametrize("form", FORMS)
def test_what_is_sent_has_the_order_of_its_indices(device, form):
    sent = weights()
    encoder = flatten({name: FORMS[form](w.to(device)) for name, w in sent.items()})
    found = received(encoder, {name: torch.zeros_like(w) for name, w in sent.items()})
    torch.testing.assert_close(found, sent, rtol=0, atol=0)


@pytest.mark.parametrize(("form", "most"), [("contiguous", 0), ("channels_last", 1)])
@pytest.mark.parametrize("target", ["meta", pytest.param("cuda", marks=pytest.mark.gpu)])
def test_the_host_holds_at_most_one_tensor_for_a_device(target, form, most, monkeypatch):
    allocate, made, alive = safetensors._allocate, [], [0]

    def watched(*args):
        tensor, memory = allocate(*args)
        made.append(weakref.ref(tensor))
        alive.append(sum(each() is not None for each in made))
        return tensor, memory

    monkeypatch.setattr(safetensors, "_allocate", watched)
    sent = weights(5)
    own = {name: FORMS[form](torch.empty_like(w, device=target)) for name, w in sent.items()}
    encoder = flatten(sent)
    Decoder(memory=lambda _: own).write(encoder.read(0, encoder.layout.size))  # `into` rejects the meta device
    assert max(alive) == most


@pytest.mark.parametrize("mu", [0.0, 0.5])
def test_a_corrected_fused_step_follows_the_equation_with_channels_last(device, mu):
    w, shift, anchor, gradient = weights(4).values()
    model = nn.ParameterDict({"w": FORMS["channels_last"](w.to(device))})
    model["w"].grad = FORMS["channels_last"](gradient.to(device))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1, fused=True)
    anchors = {"w": anchor.numpy()} if mu else {}
    Correction(LocalRule(mu), frozenset("w"), anchors, {"w": shift.numpy()}).attach(model, optimizer)
    optimizer.step()
    assert model["w"].grad.stride() == model["w"].stride()
    torch.testing.assert_close(model["w"].detach().cpu(), w - 0.1 * (gradient + shift + mu * (w - anchor)))


def test_random_numbers_repeat_after_their_state_is_restored(device):
    state = random_state.read()
    first = torch.rand(3, device=device)
    random_state.write({name: value for name, value in state.items() if name != "mps"})  # as earlier versions kept it
    assert torch.equal(torch.rand(3, device=device), first)


@pytest.mark.gpu
def test_a_tensor_is_read_after_the_work_of_a_side_stream():
    w = torch.zeros(1000, device="cuda")
    torch.cuda.synchronize()
    with torch.cuda.stream(torch.cuda.Stream()):
        torch.cuda._sleep(1_000_000_000)  # cycles
        w.fill_(1.0)
    encoder = flatten({"w": w})
    assert np.frombuffer(encoder.read(encoder.layout.data_start, encoder.layout.size), np.float32).all()
