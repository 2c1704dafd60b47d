"""Client that replays prepared weights, repeated to fill the model. Usage: replay.py FOLDER PAUSE_SECONDS

FOLDER has SITE-N.npy, with the bits of a site's values for round N. With a pause, they are a change, which the site adds
to the model that it has received, in that model's dtype. Without one, they are the weights to return, since the
arithmetic would count as part of the exchange.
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


def pair_up(params, bits):
    """Yield consecutive slices of the model, each with as many of the prepared values."""
    at = 0
    for name in sorted(params):
        rest = params[name]
        while rest.size:
            piece = bits[at : at + rest.size].view(rest.dtype)
            yield rest[: piece.size], piece
            rest, at = rest[piece.size :], (at + piece.size) % bits.size


def fill(params, bits):
    for weights, prepared in pair_up(params, bits):
        weights[:] = prepared


def train(params, bits, seconds):
    until = time.monotonic() + seconds
    for weights, change in pair_up(params, bits):
        weights += change
    time.sleep(max(until - time.monotonic(), 0.0))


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
        bits = np.load(path, mmap_mode="r")
        if pause_seconds := float(sys.argv[2]):
            train(params, bits, pause_seconds)
        else:
            fill(params, bits)
        mark("sending", site, number)
        if not (receipt := fedjob.send(fedjob.FLModel(params=params, meta={"num_examples": 1}))):
            raise SystemExit(f"the server rejected the update: {receipt.reason}: {receipt.message}")
        mark("sent", site, number)
