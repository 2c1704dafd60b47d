"""The GPUs of this machine, and their assignment to the sites of a local run."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from itertools import cycle, islice, takewhile

from ..api.quantity import number
from ..api.v1alpha1.job import JobSpec

VARIABLE = "CUDA_VISIBLE_DEVICES"
# By default, JAX and TensorFlow reserve most of a GPU's memory, which leaves none for a second site.
ALLOCATE_ON_DEMAND: Mapping[str, str] = {"XLA_PYTHON_CLIENT_PREALLOCATE": "false", "TF_FORCE_GPU_ALLOW_GROWTH": "true"}
_LISTING_SECONDS = 20


def find_visible(environment: Mapping[str, str]) -> list[str]:
    """Return the GPUs that a process with this environment may use, as entries of CUDA_VISIBLE_DEVICES."""
    if VARIABLE in environment:
        entries = (entry.strip() for entry in environment[VARIABLE].split(","))
        return list(takewhile(_is_device, entries))  # CUDA stops at an invalid entry, such as -1
    try:
        listing = subprocess.check_output(
            ["nvidia-smi", "-L"], env=environment, stderr=subprocess.DEVNULL, timeout=_LISTING_SECONDS
        )
    except OSError, subprocess.SubprocessError:  # no NVIDIA driver
        return []
    return parse_listing(listing.decode(errors="replace"))


def _is_device(entry: str) -> bool:
    return entry.isdecimal() or entry.startswith(("GPU-", "MIG-"))


def parse_listing(listing: str) -> list[str]:
    """Return the indices of the GPUs in the output of `nvidia-smi -L`; none with MIG, whose instances have no index."""
    kinds = [line.strip().partition(" ")[0] for line in listing.splitlines()]
    return [] if "MIG" in kinds else [str(index) for index in range(kinds.count("GPU"))]


def assign(spec: JobSpec, visible: Sequence[str]) -> dict[str, str]:
    """Return CUDA_VISIBLE_DEVICES by site: equal shares in turn, with a GPU for each of a site's processes.

    A site that requests GPUs sees that many, as on a cluster. Any other sees its share first and then the rest,
    because its script may name a device such as cuda:1.
    It omits the sites for which the job sets the variable, and is empty if each site needs all GPUs.
    """
    share = max(len(visible) // len(spec.sites), spec.trainer.processes_per_node)
    if share >= len(visible):
        return {}
    devices = cycle(visible)
    assigned = {}
    for site in spec.sites:
        own = list(islice(devices, share))
        others = [device for device in visible if device not in own]
        limits = (site.resources or spec.trainer.resources).limits
        count = int(number(limits.get("nvidia.com/gpu", "0"))) or len(visible)
        if all(variable.name != VARIABLE for variable in (*spec.trainer.env, *site.env)):
            assigned[site.name] = ",".join([*own, *others][:count])
    return assigned
