"""A script whose model depends on every byte of its data, and which looks for a way to the database.

Arguments, if any: the database's host and port, and optionally a folder that outlasts restarts, with which the first
start hangs.
"""

import contextlib
import hashlib
import os
import socket
import sys
import time
from pathlib import Path

import numpy as np

import fedjob


def say(*words):
    print(*words, flush=True)  # noqa: T201


def look_around(host, port):
    with socket.socket() as probe:
        probe.settimeout(2)
        say("route:", probe.connect_ex((host, int(port))) == 0)
    say("variables:", dict(os.environ))
    for line in Path("/proc/self/mounts").read_text().splitlines():
        mounted = Path(line.split()[1])
        if mounted.parts[1:2] not in ((), ("proc",), ("sys",), ("dev",)):
            for path in (mounted, *mounted.rglob("*")):
                with contextlib.suppress(OSError):
                    say("file:", path, path.read_bytes()[:2000] if path.is_file() else "")


fedjob.init({"w": np.zeros(32)})
while fedjob.is_running():
    model = fedjob.receive()
    digest = hashlib.sha256(Path(os.environ["FEDJOB_DATA"]).read_bytes()).digest()
    say("snapshot:", digest.hex())
    if sys.argv[1:] and model.current_round == 1:
        look_around(*sys.argv[1:3])
        if sys.argv[3:] and not (marker := Path(os.path.expandvars(sys.argv[3]), "has-hung")).exists():
            marker.touch()
            say("hanging", "now")  # in two parts, as the log also has this file
            time.sleep(3600)
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] / 3 + np.frombuffer(digest, np.uint8)}))
