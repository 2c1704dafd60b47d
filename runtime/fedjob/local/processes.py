"""The processes of a local run, prepared for their start: its directory, its keys, and the record of its attempt."""

from __future__ import annotations

import contextlib
import json
import logging
import shutil
import tempfile
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

from ..api import FederatedJob
from ..api.config import ServerConfig, path_read
from ..base.files import atomic_write, exists, make_folder, sync_folder
from ..errors import ConfigError, JobFailed, StateError
from ..jobfile import JobFileError, changes, defaults, delta, synthetic_data, to_yaml
from ..jobfile.load import check_defaults, load_stored
from ..pretrained.pinning import keep_base
from ..results import run_folder
from ..results.run_folder import JOB_FILE, take_lock
from ..server.state import attempts, formats
from ..server.state.job_record import JobRecord
from ..telemetry.records import METRICS_FILE
from ..trust.security import certificates, spiffe
from ..trust.security.certificates import Credentials
from . import policies, site_folder, snapshots, workflow_files
from .child import SERVER
from .mode import SERVER_FILE, Mode
from .paths import SITES, usable
from .ports import ADDRESS, reserve_port
from .run import Run
from .scripts import Scripts

TARGETS_FILE = "targets.json"
_KEYS_PREFIX = "fedjob-"
log = logging.getLogger("fedjob.local")


@contextlib.contextmanager
def prepared(run: Run, mode: Mode | None = None, *, resume: bool, awaits_scripts: bool = False) -> Iterator[Run]:
    """Lock the run directory and define the processes; remove keys and temporary files afterwards.

    mode: by default, plain scripts.
    awaits_scripts: whether the server of a complete job stays for the values that scripts log after their loop. The
    caller must then limit that time.

    Raises ConfigError, naming the field, if this machine lacks something that the job needs. A new run directory is
    then removed.
    """
    mode = mode or Scripts()
    has_begun = resume
    try:
        with usable(f"--runs {run.folder.parent}"):
            (run.folder / "logs").mkdir(parents=True, exist_ok=True)
            (run.folder / "state").mkdir(exist_ok=True)
        with _folder_of_keys(run), _locked(run), contextlib.ExitStack() as cleanup:
            sites = [site.name for site in run.job.spec.sites]
            cleanup.callback(site_folder.unlink_parent, run.folder / SITES, run.source, sites)
            cleanup.callback(mode.close)
            with usable(str(run.folder)):
                run.uid = uuid.uuid4().hex
                if resume:
                    _prepare_resume(run, mode)
                else:
                    _check_defaults(run)  # a resumed series also starts new jobs
                _prepare_attempt(run, mode, awaits_scripts=awaits_scripts)
            has_begun = True
            yield run
    finally:
        if not has_begun:
            shutil.rmtree(run.folder, ignore_errors=True)


@contextlib.contextmanager
def _folder_of_keys(run: Run) -> Iterator[None]:
    with usable("TMPDIR"):
        run.keys = Path(tempfile.mkdtemp(prefix=_KEYS_PREFIX))
    try:
        yield
    finally:
        shutil.rmtree(run.keys, ignore_errors=True)


@contextlib.contextmanager
def _locked(run: Run) -> Iterator[None]:
    """Lock the run folder. Raises ConfigError if another run uses it."""
    with contextlib.ExitStack() as stack:
        with usable(str(run.folder)):
            lock = stack.enter_context((run.folder / "state" / "lock").open("w", encoding="utf-8"))
        try:
            take_lock(lock)
        except BlockingIOError:
            raise ConfigError(f"{run.folder}: another `fedjob run` is using this folder") from None
        except OSError as e:  # a network file system without locks
            where = "choose a folder on another file system with --runs"
            raise ConfigError(f"cannot lock {lock.name}: {e.strerror}; {where}") from e
        yield


# -------------------------------------------------------------------------------------------------- resuming


def _prepare_resume(run: Run, mode: Mode) -> None:
    """Continue with the job's uid and the next attempt, whose server rejects processes of older ones."""
    saved = run_folder.recall(run.folder)
    run.uid = saved["uid"]
    run.attempt = saved["attempt"] + 1
    run.quorum_of_one = saved["quorum_of_one"]
    run.defaults_version = saved["defaults_version"]
    if saved["sites"] and not mode.has_generated_sites:  # else the file's few sites would take the place of the many
        raise ConfigError(f"{run.folder.name} began with --sites {saved['sites']}; repeat this option to resume it")
    mode.resume(run, was_in_place=saved["in_place"])
    run.job = _with_own_quorum(run, defaults.fill(run.job, run.defaults_version))
    with contextlib.suppress(JobFileError):  # `_check_changes` reports it
        stored = load_stored(run.folder / JOB_FILE)
        run.job = delta.keep_earlier(run.job, stored)
        run.job = keep_base(run.job, stored, run.source)
    _check_defaults(run)
    policies.check_kept(saved["policies"], run.policies, run.job)
    if run.defaults_version != defaults.CURRENT:  # the job was admitted with today's defaults
        policies.admit(run.job, run.policies)
    if _check_changes(run):
        _stay_complete(run)
    _remove_keys(run, saved["keys"])
    _remember(run, mode)  # now, so that the next run finds the keys if this one is killed during the preparation


def _remember(run: Run, mode: Mode) -> None:
    run_folder.remember(
        run.folder,
        job=run.job.metadata.name,
        uid=run.uid,
        attempt=run.attempt,
        keys=run.keys,
        in_place=mode.in_place,
        quorum_of_one=run.quorum_of_one,
        defaults_version=run.defaults_version,
        sites=len(run.job.spec.sites) if mode.has_generated_sites else 0,
        policies={site: policy.record for site, policy in run.policies.items()},
    )


def _check_defaults(run: Run) -> None:
    """Apply the rules that a job file is spared when it is read for --resume. Raises ConfigError."""
    try:
        check_defaults(run.job, run.defaults_version, run.job.metadata.name, {})
    except JobFileError as e:
        raise ConfigError(str(e)) from None


def _with_own_quorum(run: Run, job: FederatedJob) -> FederatedJob:
    """Return the job with the default quorum that the run began with."""
    former = max(len(job.spec.required_sites), 1)
    return job.with_quorum(former) if run.quorum_of_one and job.spec.workflow.quorum is None else job


def _check_changes(run: Run) -> bool:
    """Log how the job differs from the previous attempt; return whether its result would be the same.

    Raises ConfigError for changes that need a new run.
    """
    path = run.folder / JOB_FILE
    try:
        before = _with_own_quorum(run, load_stored(path))
        completed = run.completed_rounds()
    except (JobFileError, ValueError) as e:
        log.warning("cannot compare the job with the previous attempt's %s: %s", path, e)
        return False
    found = changes.changes(
        before, run.job, completed, has_sums=attempts.has_masked_sums(run.folder / "state", before.spec)
    )
    if refused := changes.explain_refusals(found):
        raise ConfigError(f"{refused}; or start a new run without --resume")
    for change in found:
        log.warning("changed since attempt %d: %s", run.attempt - 1, change.text)
    if attempts.read(run.folder / "state") is None:  # a stored run may lack this record
        code = workflow_files.workflow_code(run.job.spec, run.source)
        attempts.write(run.folder / "state", attempts.Attempt(run.attempt - 1, before, code))
    return all(change.field in changes.NEW_DEFAULTS for change in found)


def _stay_complete(run: Run) -> None:
    """Keep a complete job complete. Its result is bound to the job's text, which each release writes differently."""
    with contextlib.suppress(StateError):  # the server reports it
        record = JobRecord(run.folder / "state", run.attempt - 1)
        if (end := record.result("")) and end.complete:
            record.conclude(end, run.job.untracked().model_dump_json())


def _remove_keys(run: Run, folder: Path) -> None:
    """Remove the keys that a killed runner left behind, but not those of a run that this folder was copied from."""
    try:
        document = json.loads((folder / SERVER_FILE).read_text(encoding="utf-8"))
        own = folder.name.startswith(_KEYS_PREFIX) and path_read(document["run"]) == run.folder
    except OSError, ValueError, KeyError, TypeError, RecursionError:
        return
    if own:
        shutil.rmtree(folder, ignore_errors=True)


# ------------------------------------------------------------------------------------------------ an attempt


def _prepare_attempt(run: Run, mode: Mode, *, awaits_scripts: bool) -> None:
    """Create everything that the processes need, and record that the attempt has begun."""
    formats.mark(run.folder, formats.RUN)
    synthetic_data.check(run.job.spec)
    (run.folder / METRICS_FILE).touch()
    run.at_once = mode.count_at_once(run.job.spec)
    _reserve_ports(run)
    _issue_certificates(run)

    if run.job.spec.inputs:
        from . import earlier_runs  # loads numpy

        earlier_runs.provide_inputs(run)
    snapshots.provide_snapshots(run, checks_account=mode.has_foreign_code)
    mode.prepare_code(run)
    config = _configure_server(run, _provide_initial_model(run, mode), awaits_scripts=awaits_scripts)
    run.processes = {process.name: process for process in mode.define_processes(run, config)}

    # The server would do this at its start, but the live view and the trackers read the run before that.
    try:
        attempts.begin(config, mode.digest_scripts(run))
    except JobFailed as e:
        raise ConfigError(e.message) from None
    atomic_write(run.folder / JOB_FILE, to_yaml(run.job).encode())
    _remember(run, mode)  # last, so that --resume never picks a run that was rejected


def _reserve_ports(run: Run) -> None:
    run.port = reserve_port()
    run.aggregators = [f"{ADDRESS}:{reserve_port()}" for _ in range(run.job.spec.server.aggregators)]
    if run.watched:
        _write_targets(run)


def _write_targets(run: Run) -> None:
    """Write the addresses of the metrics in the format of Prometheus' file_sd_configs."""
    run.metrics = {
        name: f"{ADDRESS}:{reserve_port()}" for name in (SERVER, *(site.name for site in run.job.spec.sites))
    }
    targets = [{"targets": [address], "labels": {"process": name}} for name, address in run.metrics.items()]
    atomic_write(run.folder / TARGETS_FILE, json.dumps(targets, indent=1).encode())


def write_keys(credentials: Credentials, folder: Path) -> None:
    """Write one process's key and certificates, which survive a loss of power: a run that is resumed uses them again."""
    make_folder(folder, 0o700)
    certificates.write(credentials, folder)
    sync_folder(folder)


def _issue_certificates(run: Run) -> None:
    now, spec = datetime.now(UTC), run.job.spec
    lifetime = timedelta(seconds=run.longest_seconds, hours=1)
    authority = certificates.create_authority(run.uid, now=now, lifetime=lifetime)
    server = certificates.issue(
        authority,
        authority.server(),
        now=now,
        lifetime=lifetime,
        dns_names=["localhost"],
        ip_addresses=[ADDRESS],
    )
    issued = {run.keys / SERVER: server}
    for site in spec.sites:
        identity = authority.site(site.name)
        issued[run.keys / site.name] = certificates.issue(authority, identity, now=now, lifetime=lifetime)
    with ThreadPoolExecutor() as pool:  # each directory waits for the disk eight times
        list(pool.map(write_keys, issued.values(), issued))


def _provide_initial_model(run: Run, mode: Mode) -> Path | None:
    """Return the file of the initial model. The trainer's code creates it if the job names an object."""
    initial = run.job.spec.model.initial
    if initial is None:
        return None
    if initial.path is not None:
        from . import initial_file  # loads numpy

        with usable(f"spec.model.initial.path: {initial.path}"):
            return initial_file.checked(run.source / initial.path, initial.digest, run.folder / "state")
    if initial.from_job is not None:
        from . import earlier_runs  # loads numpy

        return earlier_runs.provide_initial_model(run, initial.from_job, initial.digest)
    path = run.folder / "state" / "initial.safetensors"
    if not exists(path):
        mode.make_initial_model(run, path)
    return path


def _configure_server(run: Run, initial: Path | None, *, awaits_scripts: bool) -> ServerConfig:
    return ServerConfig(
        job=run.job.untracked(),
        uid=run.uid,
        attempt=run.attempt,
        trust_domain=spiffe.TRUST_DOMAIN,
        listen=f"{ADDRESS}:{run.port}",
        tls=run.keys / SERVER,
        run=run.folder,
        state=run.folder / "state",
        initial=initial,
        workflow_code=workflow_files.workflow_code(run.job.spec, run.source),
        workflow_siblings=workflow_files.read_siblings(run.job.spec, run.source),
        metrics=run.metrics.get(SERVER),
        slowdown=run.slowdown,
        oldest_client=defaults.oldest_client(run.defaults_version),
        awaits_scripts=awaits_scripts,
    )
