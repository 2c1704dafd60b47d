"""The loop of the README with a large module. Usage: readme_loop.py LAYERS VALUES copied|dropped|into

copied: the received weights are copied into the module. dropped: the script then deletes them.
into: they are received there.
"""

import random
import sys

import torch
from telling import anonymous_bytes, mark

import fedjob

layers, values, how = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
interpreter = anonymous_bytes()
model = torch.nn.ParameterList(torch.rand(values) for _ in range(layers))
number = 0
with fedjob.init(model.state_dict()):
    site = fedjob.get_site_name()
    mark("interpreter", site, 0, interpreter)
    while fedjob.is_running():
        mark("ready", site, number)
        if how == "into":
            fedjob.receive(into=model)
        else:
            received = fedjob.receive()
            model.load_state_dict(received.params)
            if how == "dropped":
                del received
        mark("received", site, number)
        with torch.no_grad():
            for parameter in model:
                parameter += random.random()
        fedjob.send(fedjob.FLModel(params=model.state_dict(), meta={"num_examples": 1}))
        mark("sent", site, number)
        number += 1
