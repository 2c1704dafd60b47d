"""Training script of the jobs in fault tests. A round's update depends on its number and the site alone.

ROUND_SECONDS: duration of a round. With data, a round ends only once the file "open" there has a higher
number. With --keep, the update also depends on state from the earlier rounds.
"""

import os
import sys
import time
from pathlib import Path

import numpy as np

import fedjob

gate = Path(os.environ["FEDJOB_DATA"], "open") if "FEDJOB_DATA" in os.environ else None


def held(number: int) -> bool:
    return gate is not None and not (gate.exists() and number < int(gate.read_text()))


fedjob.init({"w": np.zeros(250_000, np.float32), "steps": np.int64(0)})
site = fedjob.get_site_name()
while fedjob.is_running():
    model = fedjob.receive()
    if model is None:
        break
    number = model.current_round
    assert number is not None
    print(f"training round {number}", flush=True)  # noqa: T201
    # Uniform numbers are the same on the host and in an image. Normal ones depend on the C library's logarithm.
    chance = np.random.default_rng([number, *site.encode()])
    time.sleep(float(os.environ["ROUND_SECONDS"]))  # stands for training
    while held(number):
        time.sleep(0.05)
    params = {
        "w": np.float32(0.9) * model.params["w"] + chance.uniform(-2, 2, 250_000).astype(np.float32),
        "steps": model.params["steps"] + 1,
    }
    keep = None
    if "--keep" in sys.argv:
        keep = {"rounds": model.keep["rounds"] + 1 if model.keep else 1}
        params["w"] += keep["rounds"]
    fedjob.send(fedjob.FLModel(params=params, keep=keep, meta={"num_examples": 10 + len(site)}))
