"""The remote end of `fedjob download`: `python -m fedjob.cli.cluster.read_file FILE OFFSET` in a pod that has the server's volume.

It prints the size of the file (8 bytes, big-endian), then the content from the offset to that size. So the reader can tell a
complete file from a stream that was cut, although the file may grow meanwhile. It needs only the standard library, to start quickly.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

EXIT_NO_FILE = 3
SIZE_BYTES = 8
_BLOCK = 1 << 20


def main() -> int:
    """Write the file that the command line names to standard output; returns the exit code."""
    path, offset = Path(sys.argv[1]), int(sys.argv[2])
    try:
        file = path.open("rb", buffering=0)
    except OSError as e:
        sys.stderr.write(f"{path}: {e.strerror}\n")
        return EXIT_NO_FILE
    with file:
        size = os.fstat(file.fileno()).st_size
        out = sys.stdout.buffer
        out.write(size.to_bytes(SIZE_BYTES, "big"))
        left = size - file.seek(offset)
        while left > 0 and (block := file.read(min(_BLOCK, left))):
            out.write(block)
            left -= len(block)
        out.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main())
