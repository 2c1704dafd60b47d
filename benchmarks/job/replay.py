"""Client that returns prepared weights, repeated to fill the model. Usage: replay.py FOLDER PAUSE_SECONDS

FOLDER has SITE-N.npy: the bits of the weights that a site returns in round N.
"""

import hashlib
import os
import sys
import threading
import time
from pathlib import Path

import numpy as np
from telling import mark, wait_for_go

import fedjob


def fill(params, weights):
    at = 0
    for name in sorted(params):
        rest = params[name].view(weights.dtype)
        while rest.size:
            piece = weights[at : at + rest.size]
            rest[: piece.size] = piece
            rest, at = rest[piece.size :], (at + piece.size) % weights.size


def report_last_model(params, site, number):
    wait_for_go()  # until the measurement is over
    digest = hashlib.sha256()
    for name in sorted(params):
        digest.update(params[name].view(np.uint8))
    Path(os.environ["BENCH_MARKS"]).with_name(f"{site}.sha256").write_text(digest.hexdigest(), encoding="utf-8")
    mark("hashed", site, number)
    threading.Event().wait()  # until the benchmark ends the job; `wait_for_go` would take a slower site's permission


with fedjob.init():
    site, params = fedjob.get_site_name(), None
    while fedjob.is_running():
        began = time.monotonic()
        model = fedjob.receive(into=params)
        params, number = model.params, model.current_round
        mark("receiving", site, number, seconds=began)
        mark("received", site, number)
        path = Path(sys.argv[1], f"{site}-{number}.npy")
        if not path.exists():
            report_last_model(params, site, number)
        time.sleep(float(sys.argv[2]))
        fill(params, np.load(path, mmap_mode="r"))
        mark("sending", site, number)
        if not (receipt := fedjob.send(fedjob.FLModel(params=params, meta={"num_examples": 1}))):
            raise SystemExit(f"the server rejected the update: {receipt.reason}: {receipt.message}")
        mark("sent", site, number)
