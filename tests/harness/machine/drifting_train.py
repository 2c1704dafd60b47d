"""Least squares with SCAFFOLD's correction. With data, files there hold a round or make the script fail."""

import os
import time
from pathlib import Path

import numpy as np

import fedjob

data = Path(os.environ["FEDJOB_DATA"]) if "FEDJOB_DATA" in os.environ else None


def wait_at_gate(folder: Path, number: int) -> None:
    while number >= int((folder / "open").read_text()):
        if (folder / "outage").exists():
            raise ConnectionError("the database is down")
        time.sleep(0.05)


model = {"w": np.zeros(8)}
fedjob.init(model)
rng = np.random.default_rng(list(fedjob.get_site_name().encode()))
x = rng.normal(rng.normal(size=8), 1, (200, 8))
y = (x * (np.arange(8) + rng.normal(size=8))).sum(axis=1)
while fedjob.is_running():
    received = fedjob.receive(into=model)
    if data is not None:
        wait_at_gate(data, received.current_round)
    for _ in range(5):
        # Without BLAS, whose rounding differs between the images and this machine.
        errors = (x * model["w"]).sum(axis=1) - y
        gradient = 2 * (x * errors[:, None]).mean(axis=0)
        model["w"] -= 0.02 * received.correction.apply(model, {"w": gradient}, 0.02)["w"]
    fedjob.send(fedjob.FLModel(params=model, meta={"num_examples": len(y)}))
