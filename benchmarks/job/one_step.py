"""Client for any workflow: one corrected step with a gradient of zero. Usage: one_step.py VALUES

It waits for the benchmark in the first round.
"""

import sys

import numpy as np
from telling import mark, wait_for_go

import fedjob

zeros = {"layer": np.zeros(int(sys.argv[1]), np.float32)}

with fedjob.init(zeros):
    site = fedjob.get_site_name()
    while model := fedjob.receive():
        mark("received", site, model.current_round)
        if model.current_round == 0:
            wait_for_go()
        model.params["layer"] -= model.correction.apply(model.params, zeros, lr=1.0)["layer"]
        model.params["layer"][0] += 1e-3  # else the job warns that the update changes nothing
        fedjob.send(fedjob.FLModel(params=model.params, meta={"num_examples": 1}))
        mark("sent", site, model.current_round)
