"""How the scripts beside this file stop in the middle of a job, for as long as $DISTURB/hold exists.

They use only what every release that runs them has in its public interface.
"""

import os
import sys
import time
from pathlib import Path

DISTURB = Path(os.environ["DISTURB"])


def wait_while_held():
    while (DISTURB / "hold").exists():
        (DISTURB / "holding").touch()
        time.sleep(0.05)


def mark_answered():
    """Tell the test that the server has a result of the round that is held."""
    (DISTURB / "answered").touch()


def hold_after(rounds):
    """Wait once the history has this many rounds, for a script that takes part in the whole job with one call."""
    [run] = (DISTURB / "runs").iterdir()
    history = run / "history.jsonl"

    def check_history(*_):
        if history.exists() and history.read_bytes().count(b"\n") >= rounds:
            sys.setprofile(None)
            mark_answered()  # such a script cannot tell when the other sites have
            wait_while_held()

    if (DISTURB / "hold").exists():
        sys.setprofile(check_history)
