"""The remote end of the download of per-site models: `python -c THIS FOLDER` in a pod that has the volume.

It prints the SHA-256 of each site's model as JSON. It is sent as text, as the image may be of an earlier release.
"""

import contextlib
import hashlib
import json
import sys
from pathlib import Path


def hash_file(path: Path) -> str:
    """Return the SHA-256 of a file."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def hash_models(folder: Path) -> dict[str, str]:
    """Return the SHA-256 of each site's model. Raises OSError, where `glob` would leave out a site."""
    try:
        sites = sorted(folder.iterdir())
    except FileNotFoundError:
        return {}
    digests = {}
    for site in sites:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            digests[site.name] = hash_file(site / "model.safetensors")
    return digests


if __name__ == "__main__":
    json.dump(hash_models(Path(sys.argv[1])), sys.stdout)
