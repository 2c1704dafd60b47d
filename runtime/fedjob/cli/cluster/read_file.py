"""The remote end of a download, as all releases start it: `python -m fedjob.cli.cluster.read_file FILE OFFSET`."""

import sys

from fedjob.server.read_file import EXIT_NO_FILE, main

__all__ = ["EXIT_NO_FILE", "main"]

if __name__ == "__main__":
    sys.exit(main())
