"""What a site's operator asks of `python -m fedjob.pretrained.provide`, and how that program answers.  PURE"""

from __future__ import annotations

from typing import Final

from fedjob.api.v1alpha1.fields import Part, Sha256Hex

CACHE_FOLDER: Final = "_bases"  # on a claim; no SiteJob can have this name
FILES_FOLDER: Final = "files"  # in the folder of a digest, once the model is complete

# Exit codes. After each, a line with one of these prefixes has a message that the hub may read.
UNAVAILABLE: Final = 65  # no retry can help
DISCONNECTED: Final = 69
NO_ROOM: Final = 75
MESSAGE_PREFIX: Final = "model.base: "
INPUTS_PREFIX: Final = "inputs: "


class Orders(Part):
    """The base model to provide.

    quota_bytes: None for the site's own copy, which is only verified. shares_volume: the site has set no space aside.
    """

    digest: Sha256Hex
    size_bytes: int
    quota_bytes: int | None = None
    shares_volume: bool = False


class Census(Part):
    """The base models that the site's jobs use at one moment. time: Unix time, by the operator's clock."""

    time: float
    digests: tuple[str, ...] = ()


def read_message(exit_code: int, output: str) -> str:
    """Return the message in the end of the program's output, "" if it has crashed."""
    if exit_code not in (UNAVAILABLE, DISCONNECTED, NO_ROOM):
        return ""
    prefixes = (MESSAGE_PREFIX, INPUTS_PREFIX)
    return next((line for line in reversed(output.splitlines()) if line.startswith(prefixes)), "")
