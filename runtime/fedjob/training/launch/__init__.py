"""The start of a script in a site's container, under the conditions of a local run.

The site's operator puts `main` before the job's command. Operators of other releases call it too, so its arguments
must stay as they are. Every start waits for this package, which therefore imports nothing slow.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from ...base import cgroups
from . import code_copy, threads

_CANNOT_START = 127  # as a shell


def main(arguments: Sequence[str]) -> NoReturn:
    """Replace this process by the script. arguments: its number of processes in this container, then its command."""
    processes, *command = arguments
    os.environ.update(threads.choose_variables(command, int(processes), os.environ, cgroups.cores(), os.cpu_count()))
    try:
        command = _enter_copy(command)
    except OSError as e:
        sys.exit(f"cannot copy the job's code to {code_copy.ROOT}: {e}; check the free space for the container's /tmp")
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, which the script would inherit
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvp(command[0], command)
    except OSError as e:
        os.write(2, os.fsencode(f"cannot start {command[0]}: {e.strerror}; check spec.trainer.command\n"))
        raise SystemExit(_CANNOT_START) from None


def _enter_copy(command: list[str]) -> list[str]:
    """Copy the code, change to the copy, and return the command that runs it. Raises OSError."""
    working_folder = Path.cwd()
    sources = code_copy.find_sources(working_folder)
    if not sources:
        return command
    copies = code_copy.create(sources, code_copy.ROOT)
    if any(working_folder.is_relative_to(source) for source in sources):
        os.environ["PWD"] = str(code_copy.locate(working_folder, code_copy.ROOT))
        os.chdir(os.environ["PWD"])
    # A script that is named as /app/train.py may write beside its `__file__`.
    return [copies.get(word, word) for word in command]
