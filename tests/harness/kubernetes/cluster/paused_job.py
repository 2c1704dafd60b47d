"""A job that pauses in a round until the test releases it, so that it cannot end before the test has observed it."""

from __future__ import annotations

from typing import Any

from fedjob_operator import names
from fedjob_operator.names import CLIENT

from .job_fixture import HOSPITALS, TEAM, Submitted

GO = "/tmp/go"

# The first hospital pauses in round AT. Other scripts can use `hold` in the same way.
HOLD = f"""
import time
from pathlib import Path

def hold():
    while not Path("{GO}").exists():
        time.sleep(0.05)
"""
_SCRIPT = f"""
import numpy as np
import fedjob
{HOLD}
fedjob.init({{"w": np.zeros(1000, np.float32)}})
while fedjob.is_running():
    model = fedjob.receive()
    if model.current_round == AT and fedjob.get_site_name() == "{HOSPITALS[0]}":
        hold()
    fedjob.send(fedjob.FLModel(params={{"w": model.params["w"] + 1}}, metrics={{"score": 0.5}}))
"""


def held(name: str, rounds: int, at: int) -> dict[str, Any]:
    """Return a job of the hospitals that completes `at` rounds, and the others once it is released."""
    trainer = {"files": {"train.py": f"AT = {at}\n{_SCRIPT}"}}
    workflow = {"rounds": rounds, "options": {"evaluate": False}}  # tests count and hold the rounds
    spec = {"workflow": workflow, "trainer": trainer, "sites": [{"name": name} for name in HOSPITALS]}
    return {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}


def release(job: Submitted) -> None:
    """Let the first hospital finish its round. Call it while the paused pod runs, as it writes a file in that pod."""
    [pod] = job.pods(CLIENT, HOSPITALS[0])
    job.cluster.plane.kubectl("exec", "--namespace", TEAM, pod["metadata"]["name"], "--", "touch", GO)
