"""Markers in every field that a script can fill, and a search for them in all that the server has."""

from __future__ import annotations

import json
import re

import pytest

pytestmark = [pytest.mark.integration, pytest.mark.security]
FIELDS = {
    "Metric", "Score", "MetaKey", "MetaValue", "Logged", "Reason", "Warning", "Skip", "Optimizer", "Tensor",
    "Class", "Exception", "Thread", "Exit", "HandlerError", "HandlerMeta", "HandlerTensor",
}  # fmt: skip
SCRIPT = """
import contextlib, sys, threading, numpy as np, fedjob
from fedjob import FLModel
mark = "Mk{}4711".format
client = fedjob.init({"w": np.zeros(2, np.float32)})
site = fedjob.get_site_name()
while (got := fedjob.receive()) is not None:
    step = site, got.current_round
    if fedjob.is_evaluate():
        fedjob.send(FLModel(metrics={mark("Score"): 1}))
    elif step == ("a", 0):
        fedjob.log(mark("Logged"), 1)
        client.warn(mark("Reason"), mark("Warning"))
        params, meta = {"w": got.params["w"] + 9}, {mark("MetaKey"): mark("MetaValue")}
        fedjob.send(FLModel(params=params, metrics={mark("Metric"): 1}, meta=meta))
    elif step == ("b", 0):
        fedjob.send(FLModel(params=got.params, optimizer_params={mark("Optimizer"): np.ones(1)}))
    elif step == ("c", 0):
        fedjob.skip(mark("Skip"))
    elif step == ("b", 1):
        thread = threading.Thread(target=float, args=[mark("Thread")])
        thread.start()
        thread.join()
        sys.exit(1)
    elif step == ("c", 1):
        with contextlib.suppress(fedjob.LocalProtocolError):
            fedjob.send(FLModel(params={**got.params, mark("Tensor"): np.ones(1)}))
        client.shutdown(type(mark("Class"), (Exception,), {})(mark("Exception")))
        sys.exit(mark("Exit"))
    else:
        fedjob.send(FLModel(params=got.params))
"""
CURIOUS = """
import numpy as np
from fedjob.model.task_kinds import TaskKind, table
from fedjob.tensors.tree import in_memory
from fedjob.workflows.fedavg import State, start
from fedjob.workflows.peers import Message, Train

mark = "Mk{}4711".format
TASK_KINDS = table(TaskKind("Ask", returns=("x",)))

def answer(task, site):
    if site.me == "a":
        raise OSError(28, "No space left on device", mark("HandlerError"))
    if site.me == "b":
        return Message("Ask", 0, meta={"id": mark("HandlerMeta")})
    return Message("Ask", 0, {"x": in_memory({mark("HandlerTensor"): np.ones(1)})})

def client(peers, options):
    peers.serve("Ask", answer)

def server(peers, s, workflow, options):
    for t in range(s.round, workflow.rounds):
        for task in [Message("Ask", 0)][t:] + [Train(round=t, params=s.model)]:
            for got in peers.ask_all(peers.clients, task, quorum=0).all():
                print(got.meta, [tree.layout.skeleton for tree in got.parts.values()], flush=True)
        yield State(t + 1, s.model)
"""
POLICY = {
    "limits": {"exchange": {"lastWords": "ExitCode", "metrics": "Withhold", "maxNorm": 1}},
    "rules": [{"name": "all", "images": [{"repository": "any"}], "workflows": ["Custom"], "inlineCode": "Allow"}],
}


def markers(paths):
    """Return the fields whose markers are in these files."""
    texts = (path.read_bytes() for path in paths if path.is_file())
    return {found.decode() for text in texts for found in re.findall(rb"Mk(\w+?)4711", text)}


@pytest.mark.parametrize("strict", [False, True])
def test_no_marker_reaches_the_server_under_the_strictest_policy(new_job, strict):
    workflow = {"type": "Custom", "file": "curious.py", "rounds": 2, "quorum": 1, "options": {"evaluate": True}}
    model = {"exchange": {"params": "Diff", "filters": [{"clip": 1}]}} if strict else {}
    job = new_job(SCRIPT, "abc", workflow=workflow, model=model, failurePolicy={"siteRestarts": 0})
    (job / "curious.py").write_text(CURIOUS)
    policy = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "SitePolicy", "metadata": {"name": "default"}}
    (job / "policy.yaml").write_text(json.dumps({**policy, "spec": POLICY}))
    run = job.run(*(["--policy", "policy.yaml"] if strict else []))

    logs = [run.folder / "logs" / f"{site}.log" for site in "abc"]
    of_sites = {*logs, *(run.folder / "state" / "sites").rglob("*"), *(run.folder / "audit").rglob("*")}
    assert markers(set(run.folder.rglob("*")) - of_sites) == (set() if strict else FIELDS), run.story()
    if strict:
        assert all("exit code 1" in run.site(site)["message"] for site in "bc")
        assert markers(logs) >= {"Skip", "Warning", "Thread", "Exit", "HandlerError"}, "the sites have their texts"
