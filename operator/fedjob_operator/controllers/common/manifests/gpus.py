"""Environment variables that depend on the GPUs that a container requests.  PURE"""

from __future__ import annotations

import re
from collections.abc import Mapping

from fedjob.api.config import GPU_VARIABLE
from fedjob.api.quantity import number

VISIBLE_GPUS = "NVIDIA_VISIBLE_DEVICES"

# Clusters rename NVIDIA's resource (nvidia.com/a100), and plugins that share GPUs have their own
# (volcano.sh/vgpu-number). Hiding a requested GPU would break the job, so this excludes what is known to be none.
_MAYBE_NVIDIA = re.compile("nvidia|gpu|cuda")
_OTHER_DEVICE = re.compile(
    r"(^|\.)(amd|intel|huawei|mthreads|metax-tech)\.com/|^(iluvatar|habana)\.ai/"
    r"|rdma|roce|sriov|mlnx|hostdev|infiniband"  # network cards, which NVIDIA also makes
)
_VENDORS = {"nvidia": re.compile(r"nvidia\.com/(gpu(\.shared)?|mig-.+)"), "amd": re.compile(r"amd\.com/gpu")}


def visible_gpus(limits: Mapping[str, str]) -> dict[str, str]:
    """Return the variable that hides a node's NVIDIA GPUs from a container that requests none of them.

    NVIDIA's images ask its container runtime for all of them; the device plugin overrides that only for a request.
    """
    requested = any(_MAYBE_NVIDIA.search(name) and not _OTHER_DEVICE.search(name) for name in _requested(limits))
    return {} if requested else {VISIBLE_GPUS: "void"}


def expected_gpu(limits: Mapping[str, str]) -> dict[str, str]:
    """Return the variable that tells a script's client whose GPU it has, so that it can warn if that is unusable."""
    vendors = [vendor for vendor, known in _VENDORS.items() if any(map(known.fullmatch, _requested(limits)))]
    return {GPU_VARIABLE: vendors[0]} if vendors else {}


def _requested(limits: Mapping[str, str]) -> list[str]:
    return [name for name, amount in limits.items() if number(amount) > 0]
