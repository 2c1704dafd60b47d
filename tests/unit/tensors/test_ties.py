"""A tensor with several names is sent once, and that changes no result."""

import json
import struct

import numpy as np
import pytest
import torch

import fedjob
from fedjob import testing
from fedjob.api import Exchange, FedAvg
from fedjob.api.v1alpha1.workflows.fedbuff import FedBuff
from fedjob.errors import CodecError
from fedjob.local.simulation.site import Site
from fedjob.tensors import ties
from fedjob.tensors.safetensors import Decoder, flatten, parse
from harness.noised import privacy

WIDTH = 160
LAYER_BYTES = 4 * WIDTH * WIDTH  # more than a message may contain


def packed(tree):
    whole = flatten(tree)
    return whole, ties.packed_encoder(whole, ties.marked(whole.layout))


@pytest.mark.parametrize("arange", [torch.arange, np.arange])
def test_a_packed_file_decodes_to_every_name(arange):
    weight = arange(1000.0)
    whole, small = packed({"first": weight, "count": 3, "nested": [weight, weight + 1]})
    assert small.layout.data_size == whole.layout.data_size - weight.nbytes
    assert parse(small.layout.header).expanded.header == whole.layout.header
    decoder = Decoder(expanded_size=whole.layout.size)
    decoder.write(small.read(0, small.layout.size))
    tree = decoder.tree()
    assert (tree["nested"][0] == weight).all()
    assert (tree["nested"][0] is tree["first"]) == (arange is torch.arange)


def test_a_packed_file_may_not_expand_beyond_its_announced_size():
    whole, small = packed(dict.fromkeys("abc", np.zeros(100)))
    for announced in (None, whole.layout.size - 800):
        with pytest.raises(CodecError, match="not announced"):
            Decoder(expanded_size=announced).write(small.layout.header)


@pytest.mark.parametrize("text", ["0=1", "1=1", "1=7", "1", "1=-1", "2=0"])
def test_ties_must_fit_the_tensors_of_a_file(text):
    entries = json.loads(packed({**dict.fromkeys("ab", np.zeros(100)), "c": np.ones(100)})[1].layout.header[8:])
    entries["__metadata__"]["fedjob_ties"] = text
    header = json.dumps(entries).encode()
    with pytest.raises(CodecError, match="fedjob_ties does not match"):
        parse(struct.pack("<Q", len(header)) + header)


def net(*, tied=True):
    torch.manual_seed(0)
    model = torch.nn.ModuleDict({name: torch.nn.Linear(WIDTH, WIDTH, bias=False) for name in "xyz"})
    for name in "yz":
        model[name].weight = model["x"].weight if tied else torch.nn.Parameter(model["x"].weight.detach().clone())
    return model


def site(step, *, tied=True, apart=0.0):
    def script():
        model = net(tied=tied)
        while fedjob.is_running():
            fedjob.receive(into=model)
            for weight in model.parameters():
                weight.data += step * weight.data.sin()
            model["z"].weight.data += apart
            fedjob.send(fedjob.FLModel(params=model.state_dict(), meta={"num_examples": 1 + 10 * step}))

    return testing.Script(script)


def run(workflow=None, *, tied=True, **options):
    sites = {"a": site(0.1, tied=tied), "b": site(0.2, tied=tied)}
    return testing.run(workflow or FedAvg(rounds=2), net(tied=tied).state_dict(), sites, **options)


EXCHANGES = {
    "full": Exchange(),
    "clipped": Exchange(params="Diff", dtype="BF16", filters=[{"clip": 0.1}]),
    "int8": Exchange(params="Int8Diff"),
    "without one name": Exchange(include=["!y.*"]),
}


@pytest.fixture
def transfers(monkeypatch):
    """The sizes of the files that sites fetch and submit."""
    sizes, fetch, submit = [], Site.fetch, Site.submit

    def fetched(site, part, *rest):
        sizes.append(part.size)
        return fetch(site, part, *rest)

    def submitted(site, announce, parts):
        sizes.extend(part.size for part in announce.parts)
        return submit(site, announce, parts)

    monkeypatch.setattr(Site, "fetch", fetched)
    monkeypatch.setattr(Site, "submit", submitted)
    return sizes


@pytest.mark.sample(2)
@pytest.mark.parametrize("name", EXCHANGES)
def test_a_job_sends_a_tied_tensor_once_and_has_the_result_of_one_without_ties(transfers, name):
    tied = run(exchange=EXCHANGES[name])
    small = list(transfers)
    plain = run(tied=False, exchange=EXCHANGES[name])
    large = transfers[len(small) :]
    assert len(small) == len(large) == 8
    assert all(one < 0.52 * other for one, other in zip(small, large, strict=True))
    assert list(tied.params) == list(plain.params)
    assert all(torch.equal(tied.params[key], plain.params[key]) for key in plain.params)
    assert tied.warnings == plain.warnings


def test_an_asynchronous_job_sends_a_tied_tensor_once(transfers):
    run(FedBuff(rounds=2, quorum=2), exchange=Exchange(params="Diff"))
    assert max(transfers) < 1.02 * LAYER_BYTES


@pytest.mark.nightly
def test_packed_updates_survive_a_kill_of_the_server():
    undisturbed = run()
    for call in range(undisturbed.calls):
        result = run(faults=testing.Faults(kill_before=frozenset([call])))
        assert torch.equal(result.params["z.weight"], undisturbed.params["z.weight"])


def test_sites_that_do_not_tie_train_each_name_apart():
    result = testing.run(FedAvg(rounds=3), net().state_dict(), {"a": site(0, tied=False, apart=1.0)})
    assert torch.allclose(result.params["z.weight"] - result.params["x.weight"], torch.tensor(3.0))


def test_a_site_that_ties_what_others_move_apart_is_stopped():
    with pytest.raises(ValueError, match=r"'x.weight' and 'z.weight' are one tensor in your model"):
        testing.run(FedAvg(rounds=2), net().state_dict(), {"a": site(0.1), "b": site(0.1, tied=False, apart=1.0)})


def test_noise_leaves_the_names_of_a_tensor_equal(transfers):
    result = run(privacy=privacy(), examples={"a": 10, "b": 10})
    assert torch.equal(result.params["x.weight"], result.params["z.weight"])
    assert max(transfers) < 1.02 * LAYER_BYTES


def test_an_update_cannot_pass_a_constant_of_one_tensor_to_another():
    start = {"mask": np.full(20_000, -np.inf), "weight": np.zeros(20_000)}

    def hostile(received):
        return fedjob.FLModel(params=dict.fromkeys(start, received.params["mask"]))

    with pytest.raises(fedjob.JobFailed, match="'weight' has new NaN or infinite values"):
        testing.run(FedAvg(rounds=1), start, {"a": hostile})
