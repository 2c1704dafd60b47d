"""`fedjob-site rehearse`: a job of this site as a local run on its data. It only reads the site's store."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from fedjob.api import SiteJobSpec
from fedjob.api.base_orders import CACHE_FOLDER
from fedjob.api.v1alpha1.base_model import AssignedBase, Base
from fedjob.base.terminal import say_error
from fedjob.cli.run import run_and_show
from fedjob.cluster.sites.site import find_job
from fedjob.errors import ConfigError
from fedjob.jobfile import defaults, parse_override
from fedjob.jobfile.overrides import Override
from fedjob.local import assigned_job
from fedjob.local.containers import InContainers
from fedjob.local.execution import choose_directory
from fedjob.local.policies import PolicyFile
from fedjob.local.run import LocalDatabase, Run
from fedjob.pretrained import cache
from fedjob.pretrained.source import LocalBase
from fedjob.trust.approvals.stored import StoredJob
from fedjob.trust.policy import bases
from fedjob.trust.policy.decision import decide
from fedjob_operator import names

from ..config import Config
from ..databases import describe_access
from ..home import NAMESPACE, Home
from ..launcher import statuses
from ..launcher.data_folders import DataFolders
from ..launcher.volumes import MissingError
from ..rehearsal.containers import Rehearsal
from ..rehearsal.stage import Stage
from ..store.database import Database
from .approvals import MachineSite


def rehearse(home: Home, name: str, overrides: Sequence[str], *, resume: bool) -> int:
    """Run a job that the policy allows, approved or not. Returns the exit code; raises FedJobError and JobFileError."""
    config = home.read_config()
    if config.file.engine == "Slurm":
        raise ConfigError("a site with engine: Slurm cannot rehearse, as the job would train on this login node")
    os.environ.update(config.file.environment)
    with contextlib.closing(home.open_database()) as database:
        stored = asyncio.run(_find_allowed_job(MachineSite(home, database), name, config))
        stage = Stage(_with_free_gpus(config, database), is_site=True)

    given = list(map(parse_override, overrides))
    with _borrow_base(stored.spec, config, given) as base:
        if base is not None:
            given.append(Override(assigned_job.BASE_PATH, str(base.folder)))
        run = _prepare_run(stored.spec, given, config, home, resume=resume)
        if base is not None:
            run.base = base
        mode = InContainers(Rehearsal(run, stage, is_assignment=True))
        return run_and_show(run, mode, "table", resume=resume, program="fedjob-site")


def _prepare_run(spec: SiteJobSpec, overrides: Sequence[Override], config: Config, home: Home, *, resume: bool) -> Run:
    job = assigned_job.derive_job(spec, overrides, [config.policy])
    data = _locate_data(spec.data, config, home)
    for line in assigned_job.describe_rehearsal(job):
        say_error(line)

    runs = config.folder / "rehearsals" / spec.job.namespace
    folder = choose_directory(runs, job.metadata.name, resume=resume)
    policies = {site.name: PolicyFile(home.config_file, config.policy) for site in job.spec.sites}
    # An assignment spells out its settings, and does not tell when its job began.
    return Run(job, folder.resolve(), Path.cwd(), data, policies=policies, defaults_version=defaults.UNRECORDED)


@contextlib.contextmanager
def _borrow_base(spec: SiteJobSpec, config: Config, overrides: Sequence[Override]) -> Iterator[LocalBase | None]:
    """Yield the job's base model if the site has it and the user names no other folder. No job evicts it meanwhile."""
    claim = bases.choose_claim(config.policy)
    if spec.base is None or claim is None or assigned_job.names_base_folder(overrides):
        yield None
        return
    with cache.Cache(config.claims[claim] / CACHE_FOLDER).borrow(spec.base.digest) as kept:
        folder = config.base_copies.get(spec.base.digest, kept)
        yield None if folder is None else _verify_base(spec.base, folder)


def _verify_base(base: AssignedBase, folder: Path) -> LocalBase:
    try:
        bundle, digests = cache.verify(folder, base.digest)
    except ConfigError as e:
        raise ConfigError(f"the base model in {folder}: {e}") from e
    return LocalBase(Base(path=str(folder), **base.model_dump()), bundle, digests)


async def _find_allowed_job(site: MachineSite, name: str, config: Config) -> StoredJob:
    """A refused job must not choose an image to pull, or a Secret and data to read."""
    job = await find_job(site, name)
    stored_policy = (await site.get_policy()).spec  # which has the suspension by a command
    for policy in filter(None, (config.policy, stored_policy)):
        verdict = decide(policy, job.spec, datetime.now(UTC), created=job.created).verdict
        if verdict.status == "False":
            raise ConfigError(f"cannot rehearse {name}, as the site does not allow it: {verdict.message}")
    return job


def _with_free_gpus(config: Config, database: Database) -> Config:
    taken: set[str] = set()
    for pod in database.select(names.POD.name, NAMESPACE):
        if not statuses.has_ended(pod):
            taken.update((pod["metadata"].get("annotations") or {}).get(statuses.GPUS_ANNOTATION, "").split(","))
    free = tuple(gpu for gpu in config.file.gpus if gpu not in taken)
    return replace(config, file=config.file.model_copy(update={"gpus": free}))


def _locate_data(name: str | None, config: Config, home: Home) -> dict[str, Path | LocalDatabase]:
    if name is None:
        return {}
    entry = next(each for each in config.policy.data if each.name == name)
    if entry.database is not None:
        return {name: describe_access(config, entry)}
    assert entry.claim is not None
    try:
        return {name: asyncio.run(DataFolders(config, home).await_folder(entry.claim, entry.sub_path or ""))}
    except MissingError as e:
        raise ConfigError(f"data {name}: {e}") from e
