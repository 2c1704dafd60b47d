"""The audit log of a local run."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from fedjob.cluster.sites.audit_files import read_path
from fedjob.trust.audit import chain
from fedjob.trust.audit.logs import Logs
from fedjob.trust.audit.verification import verify

SCRIPT = """
import signal, numpy, fedjob
from pathlib import Path

site = Path(os.environ["FEDJOB_CONFIG"]).stem
os.environ["FEDJOB_AUDIT_HEAD_FILE"] = f"{site}.head"  # in a pod, its termination message
fedjob.init({"w": numpy.zeros(3, numpy.float32)})
while model := fedjob.receive():
    fedjob.send(fedjob.FLModel(params=dict(w=model.params["w"] + 1), meta={"num_examples": 1}))
    if site == "a" and not Path("killed").exists():
        Path("killed").touch()
        os.kill(os.getpid(), signal.SIGKILL)
fedjob.shutdown()
assert site == "a"
"""


@pytest.mark.security
def test_a_killed_script_keeps_one_chain_and_leaves_its_head_unless_it_fails(new_job: Callable[..., Any]) -> None:
    job = new_job(SCRIPT, "ab", workflow={"rounds": 3, "quorum": 2})
    run, logs = job.run(), Logs()
    read_path(logs, run.folder)
    head = chain.last_head((job / "a.head").read_text())
    found = verify(logs)
    assert (found.problems, len(found.heads), found.heads[0]) == ((), 2, head)
    entries = list(logs.chains[head.chain].values())
    assert [entry.event for entry in entries if entry.event != "release"] == ["start", "start", "end"]
    assert [entry.facts["round"] for entry in entries if entry.facts.get("purpose") == "Update"] == [0, 1, 2]
    assert not (job / "b.head").exists()
