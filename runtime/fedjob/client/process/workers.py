"""How the worker processes of a script start, such as those of a DataLoader."""

import os
import sys

from ...base.environment import CONFIG_VARIABLE


def fork_by_default() -> None:
    """Make `fork` the default start method of `multiprocessing`, if a job has started this process on Linux.

    Python's default, `forkserver`, imports the script again in each worker. A script without a main guard would then
    call `fedjob.init` twice and fail.
    """
    if sys.platform != "linux" or not os.environ.get(CONFIG_VARIABLE):
        return
    from multiprocessing import context, get_context

    # `set_start_method` works only once, and belongs to the script.
    context._default_context._default_context = get_context("fork")  # type: ignore[attr-defined]
