"""Deprecated alias of `fedjob.server.read_file`: `python -m fedjob.reader FILE OFFSET`."""

import sys

from fedjob.base import deprecated
from fedjob.server.read_file import EXIT_NO_FILE, SIZE_BYTES, main

__all__ = ["EXIT_NO_FILE", "SIZE_BYTES", "main"]

deprecated.warn("fedjob.reader")

if __name__ == "__main__":
    sys.exit(main())
