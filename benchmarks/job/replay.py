"""Client that returns prepared weights, repeated to fill the model. Usage: replay.py FOLDER

FOLDER has round-N.npy: the bits of the weights before round N.
"""

import sys
from pathlib import Path

import numpy as np
from telling import mark

import fedjob


def fill(params, weights):
    at = 0
    for name in sorted(params):
        rest = params[name].view(weights.dtype)
        while rest.size:
            piece = weights[at : at + rest.size]
            rest[: piece.size] = piece
            rest, at = rest[piece.size :], (at + piece.size) % weights.size


with fedjob.init():
    site, params = fedjob.get_site_name(), None
    while fedjob.is_running():
        model = fedjob.receive(into=params)
        params, number = model.params, model.current_round
        mark("received", site, number)
        if not (path := Path(sys.argv[1], f"round-{number + 1}.npy")).exists():
            fedjob.skip("the benchmark is over")
            continue
        fill(params, np.load(path, mmap_mode="r"))
        mark("sending", site, number)
        if not (receipt := fedjob.send(fedjob.FLModel(params=params, meta={"num_examples": 1}))):
            raise SystemExit(f"the server rejected the update: {receipt.reason}: {receipt.message}")
        mark("sent", site, number)
