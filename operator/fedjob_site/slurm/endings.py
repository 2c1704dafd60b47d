"""Whether the script or the cluster is responsible for the end of a batch job.  PURE"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from fedjob.api.endings import BATCH_OUT_OF_MEMORY, BATCH_TIMEOUT

from ..launcher import faults

_OF_THE_SCRIPT: Final = {"TIMEOUT": BATCH_TIMEOUT, "OUT_OF_MEMORY": BATCH_OUT_OF_MEMORY}
_OF_THE_CLUSTER: Final = {
    "BOOT_FAIL": "the node of the batch job did not boot",
    "CANCELLED": "the batch job was cancelled at the site",
    "DEADLINE": "the batch job could not start before the site's deadline",
    "NODE_FAIL": "the node of the batch job has failed",
    "PREEMPTED": "the batch job was preempted",
}
_OF_THE_NODE: Final = {
    faults.DATA: "the job's data was missing or empty on the compute node",
    faults.DISK: "the compute node could not write to the site's disk",
    faults.ENGINE: "Apptainer could not start a container on the compute node",
    faults.GPU: "the GPU of the compute node was unavailable",
}
_LATENCY_SECONDS: Final = 60.0  # for which NFS may hide the exit code of a batch job that has ended


@dataclass(frozen=True)
class End:
    """exit_code: of the script, if it has ended by itself. is_interruption: the task deserves another batch job."""

    exit_code: int | None = None
    problem: str = ""
    is_interruption: bool = False


def judge(state: str, exit_code: int | None, seconds: float, fault: str = "") -> End | None:
    """Return how a batch job has ended, None if that is still unknown.

    state: "" if Slurm has forgotten it. seconds: since it left the queue. fault: that it has found on its node.
    """
    if state in _OF_THE_SCRIPT:
        return End(problem=_OF_THE_SCRIPT[state])
    if state in _OF_THE_CLUSTER:
        return End(problem=_OF_THE_CLUSTER[state], is_interruption=True)
    if fault:
        return End(problem=_OF_THE_NODE[fault], is_interruption=True)
    if exit_code is not None:
        return End(exit_code)
    if seconds <= _LATENCY_SECONDS:
        return None
    # The shell around the container records every end of the script, so that shell has failed or was killed.
    how = f"in the state {state}" if state else "and Slurm has forgotten it"
    return End(problem=f"the batch job has ended without an exit code, {how}", is_interruption=True)
