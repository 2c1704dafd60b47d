"""Jobs with the digest of their base model. For a job without one, this imports nothing that is slow to load."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from ..api import FederatedJob
from ..errors import ConfigError


def pin_base(job: FederatedJob, job_folder: Path, tell: Callable[[str], None]) -> FederatedJob:
    """Return a job whose base model has its digest and size. One that states both needs no files.

    tell: takes a warning about files that are left out. Raises ConfigError.
    """
    base = job.spec.model.base
    if base is None or base.is_pinned:
        return job
    from .source import resolve

    found = resolve(base, job_folder)
    for warning in found.warnings:
        tell(f"warning: {warning}")
    return job.with_base(found.spec)


def keep_base(job: FederatedJob, stored: FederatedJob, job_folder: Path) -> FederatedJob:
    """Return a resumed job with the digest that it began with, if its base model still has those files."""
    base = job.spec.model.base
    earlier = stored.spec.model.base
    if base is None or earlier is None or base.digest == earlier.digest:
        return job
    from .source import resolve

    pinned = base.model_copy(update={"digest": earlier.digest, "size": earlier.size})
    try:
        return job.with_base(resolve(pinned, job_folder).spec)
    except ConfigError:  # the comparison with the stored job reports it
        return job
