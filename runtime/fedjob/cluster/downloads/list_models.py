"""The remote end of the download of per-site models: `python -c THIS FOLDER` in a pod that has the volume.

It prints the SHA-256 of each site's model as JSON. It is sent as text, as the image may be of an earlier release.
"""

import hashlib
import json
import sys
from pathlib import Path


def hash_file(path: Path) -> str:
    """Return the SHA-256 of a file."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


if __name__ == "__main__":
    models = sorted(Path(sys.argv[1]).glob("*/model.safetensors"))
    json.dump({path.parent.name: hash_file(path) for path in models}, sys.stdout)
