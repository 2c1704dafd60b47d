"""`fedjob run --as-site`: the jobs as `submit` would send them, or a site's assignment, and their containers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedjob_site.rehearsal.containers import Rehearsal
from fedjob_site.rehearsal.stage import Stage, find_stage

from ..api import SiteJobSpec
from ..base.terminal import say_error
from ..cluster.control import manifest
from ..errors import ConfigError
from ..jobfile import Override, defaults
from ..jobfile.job_series import Member, Series, SeriesOptions, plan_series
from ..jobfile.load import text_of
from ..local import assigned_job, policy_files
from ..local.containers import InContainers
from ..local.run import Run


@dataclass(frozen=True)
class Request:
    """The options of the command."""

    file: Path
    overrides: Sequence[Override]
    series: SeriesOptions
    files: Sequence[str]
    include: Sequence[str]
    policies: Sequence[str]
    image: str | None
    engine: str | None


@dataclass(frozen=True)
class Rehearsals:
    """The jobs to rehearse, each with its code. is_assignment: the file has a SiteJob."""

    series: Series
    stage: Stage
    is_assignment: bool

    def create_mode(self, run: Run) -> InContainers:
        """Return the mode that makes a run of one of the jobs a rehearsal."""
        if self.is_assignment:  # it spells out its settings, and does not tell when its job began
            run.defaults_version = defaults.UNRECORDED
        return InContainers(Rehearsal(run, self.stage, is_assignment=self.is_assignment))


def plan_rehearsals(request: Request) -> Rehearsals:
    """Read the file, and print what sites will lack. Raises FedJobError and JobFileError."""
    text = text_of(request.file)
    assignment = assigned_job.read_assignment(text, str(request.file))
    series = _pack_jobs(text, request) if assignment is None else _derive_job(assignment, request)
    return Rehearsals(series, find_stage(request.engine), is_assignment=assignment is not None)


def _pack_jobs(text: str, request: Request) -> Series:
    series = plan_series(text, str(request.file), request.overrides, request.series)
    sources = [manifest.with_code(each.job, request.file, request.files, request.include) for each in series.members]
    for line in (*manifest.check_code(sources, request.image), *manifest.omissions(sources[0], request.image)):
        say_error(line)
    jobs = [manifest.as_sent(source, request.image) for source in sources]
    members = (replace(member, job=job) for member, job in zip(series.members, jobs, strict=True))
    return replace(series, members=tuple(members))


def _derive_job(spec: SiteJobSpec, request: Request) -> Series:
    if request.series or request.files or request.include:
        others = "--vary, --seeds, --baseline, --files and --include"
        raise ConfigError(f"{request.file}: a SiteJob is one job with all its files; leave out {others}")
    image = [Override("trainer.image", request.image, "--image")] if request.image else []
    policies = policy_files.read_options(request.policies, spec.all_sites)
    job = assigned_job.derive_job(spec, [*request.overrides, *image], [each.spec for each in policies.values()])
    for line in assigned_job.describe_rehearsal(job):
        say_error(line)
    return Series(job.metadata.name, (Member(job, ()),))
