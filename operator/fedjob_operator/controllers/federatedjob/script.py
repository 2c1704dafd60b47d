"""Check that a job's script exists where its command expects it, as far as possible without the image.  PURE

The content of two folders in a client's pod is known: the one with spec.trainer.files, and /tmp, which is
empty at first. A job with files runs in the first. A job without files runs in its image's working
directory, /tmp in the runtime image.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from posixpath import normpath
from typing import Final

from fedjob.api import JobSpec, Trainer
from fedjob.api.v1alpha1.workflows.custom import FileWorkflow
from fedjob.base.text.formatting import names_text

from ... import names
from ..common.conditions import FALSE, State

_PYTHON: Final = re.compile(r"(.*/)?python[0-9.]*")
_SHELL: Final = re.compile(r"(.*/)?(ba|da)?sh")
_LAUNCHER: Final = re.compile(r"(.*/)?(torchrun|accelerate|deepspeed)")
_LAUNCHER_MODULES: Final = frozenset(
    {"torch.distributed.run", "torch.distributed.launch", "accelerate.commands.launch"}
)
_NOT_A_FILE: Final = frozenset({"-m", "--module", "--no-python", "--no_python"})  # the launcher starts no Python file


def missing(trainer: Trainer, runtime_image: str) -> State | None:
    """Return the condition for a missing script, None if the script exists or may exist."""
    script = _script(trainer.command)
    in_runtime_image = trainer.image in (None, runtime_image)
    if script is None or not _surely_missing(script, trainer.files, in_runtime_image=in_runtime_image):
        return None
    there = (
        f"spec.trainer.files has {names_text(sorted(trainer.files))}" if trainer.files else "the job contains no code"
    )
    return State(FALSE, "CodeMissing", f"spec.trainer.command: {script} not found ({there})")


def missing_workflow(spec: JobSpec) -> State | None:
    """Return the condition for a Custom workflow without its file, else None. The server's image cannot have it."""
    if not isinstance(spec.workflow, FileWorkflow) or spec.workflow.file in spec.trainer.files:
        return None
    return State(FALSE, "CodeMissing", f"spec.workflow.file: {spec.workflow.file} is not in spec.trainer.files")


def _surely_missing(script: str, files: Mapping[str, str], *, in_runtime_image: bool) -> bool:
    if not (files or in_runtime_image or script.startswith("/")):
        return False
    folder = names.CODE_FOLDER if files else names.SCRATCH_FOLDER
    place = PurePosixPath(normpath(PurePosixPath(folder, script)))
    if files and place.is_relative_to(names.CODE_FOLDER):
        inside = place.relative_to(names.CODE_FOLDER)
        return not any(PurePosixPath(name).is_relative_to(inside) for name in files)
    return place.is_relative_to(names.SCRATCH_FOLDER)


def _script(command: Sequence[str]) -> str | None:
    """Return the file that a command runs, as the command names it; None if there is none or it is unknown."""
    program, *arguments = command
    if _PYTHON.fullmatch(program):
        return _after_options(arguments, ends="cm", valued="WX")
    if _SHELL.fullmatch(program):
        return _after_options(arguments, ends="cs", valued="oO")
    if _LAUNCHER.fullmatch(program):
        return _launched(arguments)
    return program if program.startswith(("./", "../")) else None


def _after_options(arguments: Sequence[str], ends: str, valued: str) -> str | None:
    """Return the first positional argument. ends: options after which no file runs. valued: options with a value."""
    rest = list(arguments)
    while rest:
        argument = rest.pop(0)
        if argument == "-m" and "m" in ends and rest and rest[0] in _LAUNCHER_MODULES:
            return _launched(rest[1:])
        if not argument.startswith(("-", "+")):
            return argument
        if argument.startswith("--") or len(argument) == 1:
            return None
        for at, letter in enumerate(argument[1:], 2):
            if letter in ends:
                return None
            if letter in valued:
                del rest[: at == len(argument)]
                break
    return None


def _launched(arguments: Sequence[str]) -> str | None:
    """Return the script that a launcher such as torchrun starts: the first argument that is a Python file."""
    for argument in arguments:
        if argument in _NOT_A_FILE:
            return None
        if argument.endswith(".py") and not argument.startswith("-"):
            return argument
    return None
