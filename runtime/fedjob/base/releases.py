"""The rule for mixed versions: each release names the oldest release that it works with.  PURE"""

from __future__ import annotations

import re
from typing import Final

from .. import __version__

OLDEST_SUPPORTED: Final = (0, 5)
"""Raise this instead of adding a branch for an older image, site or hub. Only stored data outlives it."""

OLDEST_CLIENT: Final = (0, 6)
"""For the jobs that begin with this release's defaults. Older clients lack the checks that report defects."""

_RELEASE: Final = re.compile(r"([0-9]{1,6})\.([0-9]{1,6})(?:[.+-][0-9A-Za-z.+-]{1,32})?")


def explain_unsupported(part: str, version: str, remedy: str, oldest: tuple[int, int] = OLDEST_SUPPORTED) -> str | None:
    """Return why this release rejects another part, with both versions and the remedy; None if it is supported.

    part: what to call it, such as "the training image".
    version: what the part has announced, which is untrusted. A missing or invalid version is rejected.
    remedy: the step to take, such as "upgrade the site".
    """
    match = _RELEASE.fullmatch(version)
    if match and (int(match[1]), int(match[2])) >= oldest:
        return None
    found = f"fedjob {version}" if match else "an unknown version of fedjob"
    major, minor = oldest
    return f"{part} has {found}, but fedjob {__version__} needs {major}.{minor} or later; {remedy}"
