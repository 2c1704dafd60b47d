"""A client's pod as two containers: the resident client with the keys, and the script with the data.  PURE"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from fedjob.api.config import DATA_VARIABLE, GPU_VARIABLE, MALLOC_ENVIRONMENT, OUTPUT_VARIABLE, OWN_PREFIX, script_work
from fedjob.api.config import is_for_task as is_variable_for_task
from fedjob_operator import names
from fedjob_operator.controllers.common.manifests.wrapper import check_release

from ..launcher.pod_spec import Mount, PodSpec, Resources, Variable

_PYTHON: Final = re.compile(r"(.*/)?python[0-9.]*")
_RESIDENT: Final = f"""{check_release()}
import runpy
runpy.run_module("fedjob.per_task", run_name="__main__")"""
_RESIDENT_VARIABLES: Final = {
    **MALLOC_ENVIRONMENT,
    "HOME": names.SCRATCH_FOLDER,
    "USER": "nonroot",
    "PYTHONUNBUFFERED": "1",
    "PYTHONDONTWRITEBYTECODE": "1",
    "OPENBLAS_NUM_THREADS": "1",  # a login node limits an account's threads
}
# Each side gets only what is listed, so that a later mount of the controller's cannot join keys and data by accident.
_SHARED_MOUNTS: Final = (names.CONFIG_FOLDER, names.SCRATCH_FOLDER, names.BASE_MOUNT, "/dev/shm")
_RESIDENT_MOUNTS: Final = (
    *_SHARED_MOUNTS, names.TLS_FOLDER, names.STATE_FOLDER, names.AUDIT_MOUNT, names.PRIVACY_MOUNT, names.OUTPUTS_MOUNT,
)  # fmt: skip
_SCRIPT_MOUNTS: Final = (*_SHARED_MOUNTS, names.CODE_FOLDER, names.DATA_FOLDER, names.INPUTS_MOUNT, names.CA_FOLDER)


def describe_resident(spec: PodSpec) -> PodSpec:
    """Return the container on this machine. It gets none of the job's files, variables and resources."""
    container = spec.container
    program = container.command[0]
    own = [
        variable
        for variable in container.env
        if variable.name.startswith(OWN_PREFIX) and variable.name not in (DATA_VARIABLE, GPU_VARIABLE)
    ]
    changes = {
        "command": (program if _PYTHON.fullmatch(program) else "python3", "-c", _RESIDENT),
        "working_dir": "/",
        "env": (*(Variable(name=name, value=value) for name, value in _RESIDENT_VARIABLES.items()), *own),
        "volume_mounts": _select_mounts(spec, _RESIDENT_MOUNTS),
        "resources": Resources(),
    }
    return spec.model_copy(update={"containers": (container.model_copy(update=changes),)})


def describe_script(spec: PodSpec) -> PodSpec:
    """Return the container of a batch job, without its task."""
    container = spec.container
    changes = {
        "env": tuple(variable for variable in container.env if is_variable_for_task(variable.name)),
        "volume_mounts": _select_mounts(spec, _SCRIPT_MOUNTS),
    }
    return spec.model_copy(update={"containers": (container.model_copy(update=changes),)})


def _select_mounts(spec: PodSpec, paths: Iterable[str]) -> tuple[Mount, ...]:
    """Return the mounts at these paths, and the two that the script writes to.

    Both sides mount those two in their own place, so that neither can replace one by a link for the engine to follow.
    """
    container = spec.container
    mounts = {mount.mount_path: mount for mount in container.volume_mounts}
    output = next(variable.value for variable in container.env if variable.name == OUTPUT_VARIABLE)
    state = mounts[names.STATE_FOLDER]
    work = {"mount_path": str(script_work(Path(state.mount_path))), "sub_path": f"{state.sub_path}-script"}
    return (*(mounts[path] for path in (*paths, output) if path in mounts), state.model_copy(update=work))
