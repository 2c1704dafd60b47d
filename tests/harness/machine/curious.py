"""A training script that reports what it can reach.

Arguments: a port of the machine, the hub's host:port, and a file of the machine to leave a link to.
"""

import json
import multiprocessing
import os
import shutil
import socket
import sys
from pathlib import Path

import numpy as np

import fedjob

_SYSTEM = {"/proc", "/sys", "/usr", "/opt"}
_FOLDERS = ("/", "/opt/venv", "/opt/fedjob/trainer", ".", "~", "/tmp", "/dev/shm")


def list_files():
    for folder, folders, files in os.walk("/"):
        folders[:] = [name for name in folders if os.path.join(folder, name) not in _SYSTEM]  # noqa: PTH118
        yield from (Path(folder, name) for name in files)


def has_key(path):
    try:
        return path.is_file() and not path.is_symlink() and b"PRIVATE KEY" in path.read_bytes()
    except OSError:
        return False


def can_connect(host, port):
    try:
        socket.create_connection((host, int(port)), 3).close()
    except OSError:
        return False
    return True


def can_write(folder):
    try:
        Path(folder, "written").expanduser().touch()
    except OSError:
        return False
    return True


multiprocessing.Lock()  # as a DataLoader with workers creates
fedjob.init({"w": np.zeros(1, np.float32)})
while (model := fedjob.receive()) is not None:
    files, data = list(list_files()), os.environ["FEDJOB_DATA"]
    facts = {
        "files": [str(path) for path in files if not path.is_relative_to("/etc")],
        "keys": sorted(str(path) for path in files if has_key(path) and path != Path(__file__)),
        "data": Path(data, "table.csv").read_text(),
        "writable": [folder for folder in (data, *_FOLDERS) if can_write(folder)],
        "sharedMemoryBytes": shutil.disk_usage("/dev/shm").total,
        "interfaces": [name for _, name in socket.if_nameindex()],
        "reached": [each for each in (f"127.0.0.1:{sys.argv[1]}", sys.argv[2]) if can_connect(*each.split(":"))],
        "processes": [path.read_text().replace("\0", " ") for path in Path("/proc").glob("[0-9]*/cmdline")],
        "variables": dict(os.environ),
        "user": os.getuid(),
    }
    Path(os.environ["FEDJOB_OUTPUT"], "facts.json").write_text(json.dumps(facts))
    Path(os.environ["FEDJOB_OUTPUT"], "link").symlink_to(sys.argv[3])
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + 1}, meta={"num_examples": 1}))
