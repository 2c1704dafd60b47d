"""Workflows decide by the data beside a site's text, never by its wording."""

from __future__ import annotations

import json

import numpy as np
import pytest

from fedjob import FLModel, JobFailed, testing
from fedjob.local.simulation.site import Site
from fedjob.transport.wire import wire_pb2 as wire
from harness.quadratics import workflow

HALVES = {"w": np.zeros(1), "top.w": np.zeros(1)}


def echo(got):
    return FLModel(params=got.params)


def top(got):
    with got.cut as cut:
        for batch in cut.batches():
            batch.reply(batch.value)
    return echo(got)


def bottom(value):
    def script(got):
        got.cut.call(np.full(1, value))
        return echo(got)

    return script


@pytest.fixture
def on_the_wire(monkeypatch):
    """Return a function that installs a change of whatever sites submit."""
    submit = Site.submit

    def install(change):
        def changed(self, announce, parts):
            change(announce)
            return submit(self, announce, parts)

        monkeypatch.setattr(Site, "submit", changed)

    return install


def reword_decline(announce):
    if announce.declined:
        announce.declined = "b: Interrupted: these words blame another site for another reason"


@pytest.mark.usefixtures("_majority_quorum")
def test_split_leaves_out_the_site_that_sent_a_bad_batch(on_the_wire):
    on_the_wire(reword_decline)
    result = testing.run(workflow("Split", 1), HALVES, {"a": bottom(np.nan), "b": bottom(1.0), "top": top})
    assert [(each.site, each.reason) for each in result.history[0].missing] == [("a", "BadBatch")]


def test_a_script_cannot_blame_another_site_by_the_words_of_its_skip():
    def skips(_):
        raise testing.Decline("a: BadBatch: it was the bottom")

    with pytest.raises(JobFailed, match="needs the top"):
        testing.run(workflow("Split", 1), HALVES, {"a": bottom(1.0), "b": bottom(1.0), "top": skips})


def reword_refusal(announce: wire.Announce):
    if announce.key.kind == "Lead":
        header = json.loads(announce.header)
        if "c" in header["meta"]:
            header["meta"]["c"] = "ModelLost: these words ask for the update again"
        announce.header = json.dumps(header)


@pytest.mark.usefixtures("_idle_sites")
@pytest.mark.usefixtures("_majority_quorum")
def test_swarm_leaves_out_the_update_that_its_leader_refuses(on_the_wire):
    on_the_wire(reword_refusal)
    sites = {"a": echo, "b": echo, "c": lambda _: FLModel(params={"w": np.ones(47)})}
    result = testing.run(workflow("Swarm", 1, peers="Direct"), {"w": np.zeros(2)}, sites)
    assert [(each.site, each.reason) for each in result.history[0].missing] == [("c", "WrongShape")]
