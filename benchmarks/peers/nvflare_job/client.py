"""NVFLARE client: returns the model received, with a random number added if it has several tensors."""

import os
import random
import time
from pathlib import Path

import nvflare.client as flare


def mark(event: str, site: str, number: int) -> None:
    with Path(os.environ["BENCH_MARKS"]).open("wb", buffering=0) as pipe:
        pipe.write(f"{time.monotonic():.6f} {event} {site} {number}\n".encode())


flare.init()
while flare.is_running():
    model = flare.receive()
    if model is None:
        break
    mark("received", flare.get_site_name(), model.current_round)
    until = time.monotonic() + float(os.environ["BENCH_PAUSE"])
    if len(model.params) > 1:
        change = random.random()
        for tensor in model.params.values():
            tensor += change
    time.sleep(max(until - time.monotonic(), 0.0))
    flare.send(flare.FLModel(params=model.params, meta={"NUM_STEPS_CURRENT_ROUND": 1}))
