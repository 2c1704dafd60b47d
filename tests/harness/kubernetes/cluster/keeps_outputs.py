"""A training script that writes to FEDJOB_OUTPUT. With --stall, its first pod stays in the second round."""

import os
import sys
import time
from pathlib import Path

import numpy as np

import fedjob

out = Path(os.environ["FEDJOB_OUTPUT"])
try:
    out.rename(out.with_name("moved"))
except OSError as e:
    (out / "rename.txt").write_text(str(e.strerror))
fedjob.init({"w": np.full(1 << 20, 1 / 3, np.float32)})
while fedjob.is_running():
    model = fedjob.receive()
    if "--stall" in sys.argv and model.current_round == 1 and not (out / "stalled").exists():
        (out / "stalled").touch()
        time.sleep(3600)
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + np.float32(0.01)}, meta={"num_examples": 1}))
(out / "plots").mkdir(exist_ok=True)
(out / "plots" / "loss.csv").write_text("1,0.5\n")
(out / "link").symlink_to("/etc/hostname")
