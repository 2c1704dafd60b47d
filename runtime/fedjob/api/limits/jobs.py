"""Limits on a job's specification and on local runs."""

from typing import Final

from .limit import Limit

_LOCAL: Final = "Local runs with `fedjob run`"
WORKING_FILES: Final = Limit(
    _LOCAL,
    "Files next to the job file that are copied for each site",
    500,
    "files",
    "Enough for code and small data, but not for a folder of images copied for a hundred sites",
    "The largest folders are linked instead of copied; a message names them",
)
WORKING_BYTES: Final = Limit(
    _LOCAL,
    "Total size of these files, per site",
    16 * 1024 * 1024,
    "bytes",
    "The copies for a hundred sites take less than 2 GB",
    "The largest files and folders are linked instead of copied; a message names them",
)

_AUTHOR: Final = "Job specification"
CODE_BYTES: Final = Limit(
    _AUTHOR,
    "Code in a job (spec.trainer.files), all files together",
    262_144,
    "bytes",
    "The namespace of each site gets a copy before the site's policy is checked; the hub's jobsAtOnce bounds "
    "the number of jobs",
    "The job is rejected; larger code belongs in the image",
)
UNDECIDED_JOBS: Final = Limit(
    _AUTHOR,
    "Jobs of a namespace that wait for decisions without counting towards jobsAtOnce",
    512,
    "jobs",
    "Each has an assignment at its sites; enough for the largest series with its baselines",
    "Further ones count as running, so later jobs wait for their turn",
)
