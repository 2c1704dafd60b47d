"""Copy of segments of the operator's audit log into an archive on a site's claim.

`python -m fedjob.state.audit_archive ARCHIVE DIGEST SEGMENT...` exits with 0 only if the archive is on disk, and its
uncompressed content has this SHA-256. The operator deletes the segments after that.
"""

from __future__ import annotations

import gzip
import hashlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path

from ..base.files import atomic_write, remove_temporary
from ..trust.audit.archives import content_of


class WrongDigest(Exception):  # noqa: N818 - what was found
    """The segments or their copy are not what the operator has read."""


def main() -> int:
    """Write the archive that the command line names; return the exit code."""
    archive, digest, *segments = sys.argv[1:]
    try:
        write(Path(archive), digest, [Path(segment) for segment in segments])
    except WrongDigest as e:
        sys.stderr.write(f"{e}\n")
        return 1
    except OSError as e:
        sys.stderr.write(f"cannot write the archive {Path(archive).name}: {e.strerror or e}\n")
        return 1
    return 0


def write(archive: Path, digest: str, segments: Sequence[Path]) -> None:
    """Write an archive durably, and read it back. Raises WrongDigest or OSError."""
    content = content_of(segment.read_bytes() for segment in segments if segment.exists())
    if hashlib.sha256(content).hexdigest() != digest:
        raise WrongDigest("a ConfigMap of the log was changed or deleted after the operator had read it")
    compressed = gzip.compress(content, compresslevel=6, mtime=0)
    remove_temporary(archive)
    atomic_write(archive, compressed)
    if _read_from_disk(archive) != compressed or gzip.decompress(compressed) != content:
        raise WrongDigest(f"the archive {archive.name} differs from what was written; check the claim's storage")


def _read_from_disk(path: Path) -> bytes:
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # instead of the page cache
        return file.read()


if __name__ == "__main__":
    sys.exit(main())
