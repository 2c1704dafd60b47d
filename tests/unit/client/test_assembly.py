"""Which layers a job's client has. Their order is a security property."""

import weakref

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import FedAvg, Privacy, Swarm
from fedjob.local.simulation.site import Site

pytestmark = pytest.mark.usefixtures("_idle_sites")
MASKS = {"secureAggregation": "Masks"}
NOISE = {"differential": {"unit": "Site", "epsilon": 8.0, "clip": 1.0}}


@pytest.mark.parametrize(
    ("workflow", "privacy", "from_script_to_server"),
    [
        (FedAvg(rounds=1), {}, ["Gate"]),
        (FedAvg(rounds=1), MASKS, ["Masker", "Gate"]),
        (FedAvg(rounds=1), MASKS | NOISE, ["Noiser", "Masker", "Gate"]),
        (Swarm(rounds=1), NOISE, ["Noiser", "Holder", "Gate"]),
    ],
)
def test_an_update_passes_the_layers_in_their_order(workflow, privacy, from_script_to_server, monkeypatch):
    def spy_on(layer, passed):
        submit = layer.submit

        def record(announce, parts):
            if announce.key.kind == "Train":
                passed.append(type(layer).__name__)
            return submit(announce, parts)

        monkeypatch.setattr(layer, "submit", record)

    def script():
        client = fedjob.client.joined()
        passed = routes[client.config.site] = []
        for layer in client._session.rank._layers:
            spy_on(layer, passed)
        while model := fedjob.receive():
            fedjob.send(fedjob.FLModel(params=model.params, meta={"num_examples": 1}))

    routes = {}
    sites = dict.fromkeys("abc", testing.Script(script))
    testing.run(workflow, {"w": np.zeros(3)}, sites, privacy=Privacy.model_validate(privacy))
    assert routes == dict.fromkeys("abc", from_script_to_server)


def test_a_site_that_stays_for_a_layer_does_not_hold_the_received_model(monkeypatch):
    def note_and_wait(site, timeout=None):
        if reference := received.pop(site.config.site, None):
            is_held[site.config.site] = reference() is not None
        return next_task(site, timeout)

    def script():
        weights = fedjob.receive().params["w"]
        received[fedjob.get_site_name()] = weakref.ref(weights)
        weights = weights + 1
        fedjob.send(fedjob.FLModel(params={"w": weights}, meta={"num_examples": 1}))

    received = {}
    is_held = {}
    next_task = Site.next_task
    monkeypatch.setattr(Site, "next_task", note_and_wait)
    sites = dict.fromkeys("abc", testing.Script(script))
    testing.run(FedAvg(rounds=1), {"w": np.zeros(3)}, sites, privacy=Privacy.model_validate(MASKS))
    assert is_held == dict.fromkeys("abc", False)
