"""The probe: a container that does nothing, and so fails only if the engine or a GPU does.

Its program is the machine's dynamic loader, which needs no file of the image. It mounts nothing where NVIDIA's hooks write.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from fedjob_operator import names

from .engine import Bind, Engine, EngineError, Image, Launch
from .programs import call

_LOADERS: Final = ("/lib64/ld-linux-x86-64.so.2", "/lib/ld-linux-aarch64.so.1", "/lib64/ld64.so.2")
_DRIVER_DEVICES: Final = ("/dev/nvidiactl", "/dev/dxg")  # the second is that of WSL
_SECONDS: Final = 300.0


def prepare(name: str, image: Image, folder: Path) -> Launch:
    """Return the probe for an image. folder: a private one. Raises OSError."""
    scratch = folder / "probe"
    scratch.mkdir(exist_ok=True)
    binds = [Bind(scratch, names.SCRATCH_FOLDER, read_only=False)]
    loader = next(filter(Path.exists, map(Path, _LOADERS)), None)
    if loader is None:  # a machine without glibc relies on the image's shell
        return Launch(name, image, ("/bin/sh", "-c", ":"), binds=tuple(binds), working_folder="/")
    binds += [Bind(loader, "/.probe/loader"), Bind(Path("/bin/sh"), "/.probe/program")]
    command = ("/.probe/loader", "--verify", "/.probe/program")
    return Launch(name, image, command, binds=tuple(binds), working_folder="/")


async def run(engine: Engine, launch: Launch, folder: Path) -> str:
    """Run a short-lived container, and return its output. Raises EngineError and OSError."""
    invocation = engine.describe(launch, folder)
    invocation.write_files()
    try:
        return await call(*invocation.arguments, variables=invocation.variables, seconds=_SECONDS)
    finally:
        with contextlib.suppress(EngineError):
            await engine.remove(launch.name)


async def require_gpus(gpus: Sequence[str], engine: str) -> None:
    """Raise EngineError if NVIDIA's driver lacks one of these GPUs."""
    if shutil.which("nvidia-smi") is None:
        # The other engines start no container without its devices.
        if gpus and engine == "Apptainer" and not any(Path(device).exists() for device in _DRIVER_DEVICES):
            raise EngineError("NVIDIA's driver is not loaded")
        return
    for gpu in gpus:
        if not gpu.startswith("MIG-"):
            await call("nvidia-smi", f"--id={gpu}", "--query-gpu=uuid", "--format=csv")
        elif gpu not in await call("nvidia-smi", "-L"):
            raise EngineError(f"nvidia-smi does not list {gpu}")
