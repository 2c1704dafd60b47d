"""The files through which a resident client asks its site's service for batch jobs, and learns how they end.  PURE

The client writes the ID of a task to REQUEST_FILE, and deletes that file to cancel the batch job. The service writes
STATE_FILE and the batch job's log to a folder that no container can change.
"""

from __future__ import annotations

import re
from typing import Final

from pydantic import BaseModel, ConfigDict

TASKS_MOUNT: Final = "/var/run/fedjob/tasks"
REQUEST_MOUNT: Final = "/var/run/fedjob/request"
BATCH_MOUNT: Final = "/var/run/fedjob/batch"
REQUEST_FILE: Final = "task"
STATE_FILE: Final = "state.json"
TASK_ID: Final = re.compile(r"(?P<kind>[a-z]{1,16})-(?P<round>[0-9]{1,10})-[0-9a-f]{16}-[0-9a-f]{8}")


class BatchState(BaseModel):
    """The batch job of a task.

    exit_code: of the script; None if it has not ended by itself. problem: why not, such as the time limit.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")  # the service may be newer than the job's image
    task: str
    has_ended: bool = False
    exit_code: int | None = None
    problem: str = ""


def name_log(task: str) -> str:
    """Return the file name of the log of a task's batch job."""
    return f"{task}.log"
