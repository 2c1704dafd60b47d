"""Deprecated alias of `fedjob.server.model_from_code make`: `python -m fedjob.initial MODULE:NAME FILE`."""

import sys
from pathlib import Path

from fedjob.base import deprecated
from fedjob.errors import exit_code_of
from fedjob.server.model_from_code import evaluate, make

__all__ = ["evaluate", "main"]

deprecated.warn("fedjob.initial")


def main() -> int:
    """Write the model that the first argument names to the file that the second names; return the exit code."""
    return exit_code_of(lambda: make(sys.argv[1], Path(sys.argv[2])))


if __name__ == "__main__":
    sys.exit(main())
