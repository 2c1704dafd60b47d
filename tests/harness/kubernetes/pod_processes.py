"""The server and the clients of a job as processes on loopback, from the ConfigMaps and Secrets of their pods.

Nothing ends them when their pods are deleted, so they also stand for a site that does not cooperate.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from fedjob_operator import names

from .kube import Kube


@contextlib.contextmanager
def running(kube: Kube, pod: Any, folder: Path, *arguments: str, **changes: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Run Python with these arguments and the pod's configuration as the last. changes: fields of that configuration."""
    space, volumes = pod["metadata"]["namespace"], pod["spec"]["volumes"]
    secret = next(volume["secret"]["secretName"] for volume in volumes if "secret" in volume)
    (folder / "tls").mkdir(parents=True)
    for name, data in kube.get(names.SECRET, space, secret)["data"].items():
        (folder / "tls" / name).write_bytes(base64.b64decode(data))
    config = json.loads(kube.get(names.CONFIG_MAP, space, secret)["data"][names.CONFIG_FILE])
    config |= {key: str(folder / key) for key in config.keys() & {"tls", "run", "state", "work", "termination"}}
    (path := folder / names.CONFIG_FILE).write_text(json.dumps({**config, "metrics": None, **changes}))
    with (folder / "log").open("w") as log:
        environment = {**os.environ, "FEDJOB_CONFIG": str(path)}
        command = [sys.executable, *arguments, str(path)]
        with subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log) as process:
            try:
                yield process
            finally:
                process.kill()
