"""The command that runs, for messages that suggest the next one."""

import sys
from pathlib import Path


def program() -> str:
    """Return the command's name as the user typed it: `fedjob` or `kubectl fedjob`."""
    return "kubectl fedjob" if Path(sys.argv[0]).name.startswith("kubectl") else "fedjob"
