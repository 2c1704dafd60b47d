"""The number of threads of a script in a container.  PURE

Numerical libraries start a thread for each core of the machine, however few of them the container may use.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ...base.environment import CPUS_VARIABLE

_THREADS_VARIABLE = "OMP_NUM_THREADS"  # PyTorch, OpenBLAS, MKL, scikit-learn and XGBoost follow it
_LAUNCHERS = frozenset({
    "torchrun", "torch.distributed.run", "torch.distributed.launch", "accelerate", "accelerate.commands.launch",
})  # fmt: skip


def choose_variables(
    command: Sequence[str], processes: int, variables: Mapping[str, str], usable_cores: int, machine_cores: int | None
) -> dict[str, str]:
    """Return the variables to add, which give each process its share of the CPUs. variables: the present ones."""
    if variables.get(_THREADS_VARIABLE):
        return {}
    has_launcher = any(word.rpartition("/")[2] in _LAUNCHERS for word in command)
    if has_launcher and processes == 1:
        return {}  # only the job's own launcher knows how many processes it starts
    allotted = variables.get(CPUS_VARIABLE, "")
    cores = min(usable_cores, int(allotted)) if allotted.isdecimal() else usable_cores
    if cores == machine_cores and processes == 1:
        return {}  # the libraries' defaults are better, as they leave out hyper-threads
    return {_THREADS_VARIABLE: str(max(cores // processes, 1))}
