"""A script that every release can run. Its arithmetic is exact, so its models are the same on every processor.

In the third round, site b waits while $DISTURB/hold exists, and crashes while $DISTURB/crash does.
"""

import os
import time
from pathlib import Path

import numpy as np

import fedjob

disturb = Path(os.environ["DISTURB"])
fedjob.init({"w": np.zeros(4, np.float32)})
print(fedjob.__file__)  # noqa: T201 - tests check which version a site runs
site = fedjob.get_site_name()
weight = {"a": 1, "b": 3, "c": 4}[site]
keeps = fedjob.get_config()["workflow"]["type"] == "SCAFFOLD"

while fedjob.is_running():
    model = fedjob.receive()
    w, metrics = model.params["w"], {"mean": float(model.params["w"].mean())}
    if fedjob.is_evaluate():
        fedjob.send(fedjob.FLModel(metrics=metrics, meta={"num_examples": weight}))
        continue
    if model.current_round == 2 and site == "b":
        if (disturb / "crash").exists():
            raise RuntimeError("disturbed")
        while (disturb / "hold").exists():
            (disturb / "holding").touch()
            time.sleep(0.05)
    with Path(f"trained-{site}").open("a") as trained:  # in the working folder
        trained.write(f"{model.current_round}\n")
    fedjob.log("round", model.current_round, step=model.current_round)
    params, more = {"w": w / 2 + weight}, {}
    if keeps:
        visits = model.keep["visits"] + 1 if model.keep else np.ones(1, np.float32)
        params, more = {"w": params["w"] + visits}, {"keep": {"visits": visits}}
        model.correction.apply({"w": w}, {"w": np.zeros_like(w)}, 0.5)
    fedjob.send(fedjob.FLModel(params=params, metrics=metrics, meta={"num_examples": weight}, **more))
    if model.current_round == 2 and site == "a":
        (disturb / "answered").touch()
