"""The process of a resident client: `python -m fedjob.per_task [[--code FOLDER] COMMAND...]`.

With a command, it runs that for each task. Without one, the site's service submits a batch job for each task.
"""

from __future__ import annotations

import logging
import sys
import traceback
from collections.abc import Sequence
from pathlib import Path

from ..api.config import read_site
from ..client.process import first_error, signals
from ..errors import FedJobError
from ..telemetry import logs
from .resident import NoAnswerError, ResidentClient, choose_exit_code
from .runners import ChildRunner, QueueRunner, Runner

log = logging.getLogger("fedjob")
_TASKS_FOLDER = "tasks"
_STARTS_PER_TASK = (
    "this site uses Slurm, and starts the script again for every task: only state in FLModel(keep=…) survives a "
    "round, and a fixed seed repeats in each; try the script that way with `fedjob run --per-task`"
)


def main(command: Sequence[str]) -> int:
    """Take part in the job, and return the exit code that the script would have."""
    logs.show_info(log)
    signals.handle_sigterm_as_pid1()
    try:
        client = ResidentClient(_choose_runner(command))
        with client:
            if not command:  # otherwise the job's author has asked for it
                log.info(_STARTS_PER_TASK)
            client.take_part()
    except NoAnswerError as e:
        if e.ending.problem:  # otherwise the script's own error says more
            traceback.print_exception(e, limit=-1)  # the job's status shows the last traceback of a log
        return choose_exit_code(e)
    except FedJobError as e:
        log.error("%s: %s", type(e).__name__, e)
        first_error.leave(e)
        return e.exit_code
    return 0


def _choose_runner(arguments: Sequence[str]) -> Runner:
    if not arguments:
        return QueueRunner()
    tasks = read_site().work / _TASKS_FOLDER
    if arguments[0] == "--code":
        return ChildRunner(tasks, arguments[2:], Path(arguments[1]))
    return ChildRunner(tasks, arguments, None)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
