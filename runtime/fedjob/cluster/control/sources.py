"""From a job file to the jobs to submit, with their code. This needs no cluster."""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from ...errors import ConfigError
from ...jobfile import Override
from ...jobfile.job_series import SeriesOptions, plan_series
from ...pretrained.pinning import pin_base
from ..errors import JobRejected
from ..events import notify
from .manifest import Source, check_code, omissions, with_code


def read_sources(
    text: str,
    path: Path,
    overrides: Sequence[Override],
    files: Sequence[str],
    include: Sequence[str],
    options: SeriesOptions,
    image: str | None = None,
) -> list[Source]:
    """Return the job, or the jobs of its series, and report what they leave out. Raises JobFileError and JobRejected.

    text, path: of the job file. files, include: see `with_code`. image: that will replace the job's.
    """
    series = plan_series(text, str(path), overrides, options)
    sources = [with_code(member.job, path, files, include) for member in series.members]
    warnings = check_code(sources, image)
    is_series = bool(options or series.earlier_steps)
    for line in (*(series.describe() if is_series else ()), *omissions(sources[0], image), *warnings):
        notify(line)
    tell_once = functools.cache(notify)
    # After the checks, as a download may take long.
    sources = [_pin_base(source, tell_once) for source in sources]
    if not is_series:
        return sources
    from .local_model import with_digest  # loads numpy

    # With the digest, so that a repeated series notices another model.
    return [replace(with_digest(source), series=series.name) for source in sources]


def _pin_base(source: Source, tell: Callable[[str], None]) -> Source:
    """Return a job with the digest of its base model. Raises JobRejected."""
    try:
        return replace(source, job=pin_base(source.job, source.path.resolve().parent, tell))
    except ConfigError as e:
        raise JobRejected(f"{source.path}: {e}") from e
