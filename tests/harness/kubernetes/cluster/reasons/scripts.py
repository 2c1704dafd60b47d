"""Training scripts that fail, hang or complete, for the cases."""

from __future__ import annotations

FAILS = "FAILS"  # an environment variable: the script exits at once with this code

_BEGIN = f"""
import os
import sys
import time

import numpy as np

import fedjob

if "{FAILS}" in os.environ:
    sys.exit(int(os.environ["{FAILS}"]))
fedjob.init({{"w": np.zeros(10, np.float32)}})
while fedjob.is_running():
    model = fedjob.receive()
    if model is None:
        break
"""
_SEND = """
    fedjob.send(fedjob.FLModel(params=dict(w=model.params["w"] + 1), metrics={"loss": 0.5}, meta={"num_examples": 1}))
"""
TRAINS = _BEGIN + _SEND
SLOW = _BEGIN + "    time.sleep(0.5)" + _SEND
HOLDS_FIRST = _BEGIN + "    time.sleep(1000)" + _SEND
HOLDS_SECOND = _BEGIN + "    time.sleep(1000 * (model.current_round or 0))" + _SEND
CANNOT_EVALUATE = _BEGIN + '    assert not fedjob.is_evaluate(), "there is no validation data"' + _SEND
NEVER_BEGINS = "import time\ntime.sleep(1000)\n"
OFFERS_NOTHING = TRAINS.replace('{"w": np.zeros(10, np.float32)}', "None")
CRASHES = "import nosuchmodule\n"
HUNGRY = """
import fedjob

fedjob.init({"w": 0.0})
held = [b"x" * (1 << 20) for _ in range(1000)]
"""
FILLS_DISK = _BEGIN + '    open("/tmp/cache", "wb").write(bytes(8 << 20))\n    time.sleep(1000)' + _SEND
MAKES_INITIAL = """
import numpy as np

initial = {"w": np.zeros(10, np.float32)}
"""
