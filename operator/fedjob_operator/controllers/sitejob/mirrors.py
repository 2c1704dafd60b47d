"""Where a site pulls the image of a job from: its registry, or a mirror of the site.  PURE

Rules and approvals judge the name in the job. Only the pod has the mirror's name.
"""

from __future__ import annotations

from collections.abc import Sequence

from fedjob.api.v1alpha1.policy import ImageMirror
from fedjob.trust.policy.allow_list import repository_of

_DOCKER_HUB = "docker.io"


def mirrored(image: str, mirrors: Sequence[ImageMirror]) -> tuple[str, str | None]:
    """Return the reference to pull, with the image's tag and digest, and the pull secret of its mirror, if any."""
    repository = repository_of(image)
    name = in_full(repository)
    for entry in sorted(mirrors, key=lambda entry: len(entry.source), reverse=True):
        if f"{name}/".startswith(f"{entry.source}/"):
            there = entry.mirror + name.removeprefix(entry.source)
            if "/" in there:  # a host alone would be read as an image of Docker Hub
                return there + image.removeprefix(repository), entry.pull_secret
    return image, None


def in_full(repository: str) -> str:
    """Return a repository as container runtimes read it: python is docker.io/library/python."""
    host, slash, path = repository.partition("/")
    if not (slash and ("." in host or ":" in host or host == "localhost" or host != host.lower())):
        host, path = _DOCKER_HUB, repository
    if host.lower() in (_DOCKER_HUB, f"index.{_DOCKER_HUB}"):
        return f"{_DOCKER_HUB}/{path if '/' in path else f'library/{path}'}"
    return f"{host.lower()}/{path}"
