"""Client with a large model: adds a random number to the model received. Usage: large.py TENSORS VALUES LIBRARY

LIBRARY is numpy, torch, or bfloat16 for torch with that dtype.
It waits for the benchmark before the calls that BENCH_WAIT lists, from round BENCH_WAIT_FROM on. Only the first site
offers an initial model.
"""

import itertools
import os
import random
import sys

from telling import mark, wait_for_go

import fedjob

tensors, values, library = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
offers = "BENCH_OFFER" in os.environ
if library != "numpy":
    import torch
else:
    import numpy as np


def initial():
    """Return random tensors, which cannot be compressed or deduplicated."""
    if library != "numpy":
        dtype = torch.bfloat16 if library == "bfloat16" else torch.float32
        return {f"layer{i}": torch.rand(values, dtype=dtype) for i in range(tensors)}
    source = np.random.default_rng(1)
    return {f"layer{i}": source.random(values, np.float32) for i in range(tensors)}


def wait_before(call):
    if call in os.environ.get("BENCH_WAIT", "").split(",") and number >= int(os.environ.get("BENCH_WAIT_FROM", "0")):
        mark(f"before-{call}", site, number)
        wait_for_go()


with fedjob.init(initial() if offers else None):
    site = fedjob.get_site_name()
    examples = sum(site.encode())  # unequal weights, which secure aggregation has to dither
    for number in itertools.count():
        if not fedjob.is_running():
            break
        mark("ready", site, number)
        wait_before("receive")
        mark("receiving", site, number)
        model = fedjob.receive()
        mark("received", site, number)
        change = random.random()
        for tensor in model.params.values():
            tensor += change
        wait_before("send")
        mark("sending", site, number)
        receipt = fedjob.send(fedjob.FLModel(params=model.params, meta={"num_examples": examples}))
        mark("sent", site, number)
        if not receipt:
            raise SystemExit(f"the server rejected the update: {receipt.reason}: {receipt.message}")
        del model, tensor
