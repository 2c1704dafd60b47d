"""Matching a job's tolerations and image against an administrator's allowlist.  PURE"""

from __future__ import annotations

from fedjob.api import Toleration
from fedjob.api.globs import fits_path
from fedjob.api.v1alpha1.policy import AllowedImage

# Stored policies name the chart's default image of scripts without the registry that a clone's chart gives it.
_RENAMED_DEFAULT = ("fedjob-runtime", "localhost/fedjob-runtime")


def covers(entry: Toleration, toleration: Toleration) -> bool:
    """Return whether `entry` tolerates every taint that `toleration` does."""
    if entry.key not in (None, toleration.key) or entry.effect not in (None, toleration.effect):
        return False
    if entry.operator == "Exists":
        return True
    return toleration.operator == "Equal" and (entry.value or "") == (toleration.value or "")


def image_fits(entry: AllowedImage, image: str) -> bool:
    """Return whether an entry allows an image. If it lists digests, the image must have one of them, not just a tag."""
    repository = repository_of(image)
    named = fits_path(entry.repository, repository) or (entry.repository, repository) == _RENAMED_DEFAULT
    return named and (not entry.digests or image.partition("@")[2] in entry.digests)


def repository_of(image: str) -> str:
    """Return an image's reference without tag and digest."""
    name = image.partition("@")[0]
    return name.rpartition(":")[0] if ":" in name.rpartition("/")[2] else name


def taint(toleration: Toleration) -> str:
    """Format a toleration for a message."""
    fields = sorted(toleration.model_dump(exclude_none=True).items())
    return f"{{{', '.join(f'{key}: {value}' for key, value in fields)}}}"
