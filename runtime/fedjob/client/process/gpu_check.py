"""Why PyTorch cannot use the GPU that a pod has. Scripts that test `torch.cuda.is_available()` would not notice.

Nothing here initializes CUDA: the script may still choose its devices, or fork.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Any

_DRIVER = "libcuda.so.1"
_MOUNTED = Path("/usr/local/nvidia/lib64")  # by GKE, which does not tell the loader


def unusable(vendor: str, torch: Any) -> str:
    """Return the text of a warning, or "" if no obstacle is known. vendor: nvidia or amd. torch: the module."""
    why = "" if torch.cuda.is_initialized() else _obstacle(vendor, torch.version)
    return why and f"the pod has a GPU that PyTorch cannot use: {why}"


def _obstacle(vendor: str, built: Any) -> str:
    if vendor == "amd":
        return "" if built.hip else "this PyTorch is built without ROCm; set trainer.image to an image for AMD GPUs"
    if not built.cuda:
        return "this PyTorch is built without CUDA; set trainer.image to an image for NVIDIA GPUs"
    if os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1"):
        return "CUDA_VISIBLE_DEVICES hides it; remove that variable"
    supported = _driver_cuda()
    if supported is None and (_MOUNTED / _DRIVER).exists():
        return f"the driver is in {_MOUNTED}; add that folder to LD_LIBRARY_PATH in the image or in trainer.env"
    if supported is None:
        return f"the pod has no NVIDIA driver ({_DRIVER}); the site's policy may need pods.runtimeClassName: nvidia"
    if supported < int(built.cuda.partition(".")[0]):
        return (
            f"the node's driver supports CUDA {supported}, but this PyTorch needs CUDA {built.cuda}; update the "
            f"driver, or use an image for CUDA {supported}"
        )
    return ""


def _driver_cuda() -> int | None:
    """Return the latest major version of CUDA that the driver supports, None without a driver."""
    version = ctypes.c_int()
    try:
        failed = ctypes.CDLL(_DRIVER).cuDriverGetVersion(ctypes.byref(version))  # needs no cuInit
    except OSError, AttributeError:
        return None
    return None if failed else version.value // 1000
