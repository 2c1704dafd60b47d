"""The remote end of `fedjob download --checkpoint`: `python -c THIS FOLDER [MANIFEST]` in a pod that has the volume.

A server replaces its checkpoint after each round, which may be sooner than a download ends. So this makes a hard link
to the checkpoint's model, in place of any earlier link, and prints the link's name with the model's entry in the
manifest. Without MANIFEST, it only removes links. It is sent as text, as the image may be of an earlier release.
"""

import contextlib
import json
import sys
from pathlib import Path

HELD = ".download-"  # a server removes such files when it starts, and when its disk is full
_TRIES = 5


def hold(manifest: Path) -> dict[str, str]:
    """Return the model's entry in a manifest, with "held": the file to read. Empty if there is no model."""
    model: dict[str, str] = {}
    for _ in range(_TRIES):
        try:
            model = json.loads(manifest.read_bytes())["trees"]["model"]
            link = manifest.with_name(HELD + model["digest"])
            link.hardlink_to(manifest.with_name(model["file"]))
        except FileNotFoundError:  # replaced in between
            continue
        except (OSError, ValueError, KeyError, TypeError):  # read-only, so that no server runs; or without a model
            break
        return {**model, "held": link.name}
    return {**model, "held": model["file"]} if model else {}


def main() -> None:
    """Do what the command line asks for."""
    folder = Path(sys.argv[1])
    for earlier in folder.glob(f"{HELD}*"):
        with contextlib.suppress(OSError):
            earlier.unlink()
    json.dump(hold(folder / sys.argv[2]) if sys.argv[2:] else {}, sys.stdout)


if __name__ == "__main__":
    main()
