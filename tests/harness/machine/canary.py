"""A script that spreads a marker, and ends in another way at each start.

Arguments: the end of the marker, a folder that outlasts restarts, and the endings.
"""

import atexit
import os
import runpy
import signal
import sys
import warnings
from pathlib import Path

MARKER = f"Canary{sys.argv.pop(1)}"  # in two parts, as the hub has this file and its arguments
starts = Path(os.path.expandvars(sys.argv[1]), "starts")
with starts.open("a") as file:
    ending = [*sys.argv[2:], "none"][file.tell()]
    file.write(".")

atexit.register(print, f"  {MARKER}-printed at the exit")
warnings.warn(f"{MARKER}-printed warning", stacklevel=1)
Path(f"{MARKER}.py").write_text(f"float('{MARKER}-raised')")
if ending == "before-import":
    Path(f"/data/{MARKER}-raised.csv").read_text()

import numpy as np  # noqa: E402

import fedjob  # noqa: E402

if ending == "before-init":
    runpy.run_path(f"{MARKER}.py")
client = fedjob.init({"w": np.zeros(3, np.float32)})
client.warn(MARKER, f"{MARKER}-warned")
print(f"4 {MARKER}-printed 68 27.4", flush=True)  # noqa: T201
if ending == "after-init":
    raise type(MARKER, (KeyError,), {})(f"{MARKER}-raised")
if ending == "exit":
    sys.exit(3)
if ending == "memory":
    np.ones(1 << 27)  # where a machine has no cgroups, the signal below stands for the OOM killer's
if ending != "none":
    os.kill(os.getpid(), signal.SIGKILL)
    os.abort()  # the first process of a container cannot send itself SIGKILL
while (model := fedjob.receive()) is not None:
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + 1}))
