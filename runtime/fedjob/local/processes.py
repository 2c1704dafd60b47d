"""The processes of a local run, prepared for their start: its folder, its keys, and the configuration of each."""

from __future__ import annotations

import contextlib
import errno
import json
import logging
import os
import shutil
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from ..api import EnvVar, FederatedJob, Site, Trainer
from ..api import config as configuration
from ..api.restart_policy import Budget
from ..base import cgroups
from ..base.environment import FIXED_HASH_SEED, local_server_environment
from ..base.files import atomic_write, make_folder, sync_folder
from ..base.text.formatting import names_text
from ..base.text.last_error import TERMINATION_VARIABLE
from ..errors import ConfigError, JobFailed, StateError
from ..jobfile import JobFileError, changes, load, synthetic_data, to_yaml
from ..results import run_folder
from ..results.run_folder import JOB_FILE, take_lock
from ..server.state import attempts, formats
from ..server.state.job_record import JobRecord
from ..site_config import Placement, build_site_config
from ..telemetry.records import (
    METRICS_FILE,
)
from ..telemetry.site_record import SCRIPT_FOLDER
from ..trust.audit import AUDIT_FOLDER
from ..trust.policy.assignment import assign_locally
from ..trust.security import certificates, spiffe
from ..trust.security.certificates import Credentials
from . import containers, gpus, policies, site_folder, subreaper, workflow_files
from .child import AGGREGATOR, SERVER, TURNS, Process
from .ports import ADDRESS, reserve_port
from .run import Run

SITES = "sites"
SPOOLS = Path("state", "aggregators")
TARGETS_FILE = "targets.json"
_OUTPUTS = "fedjob-outputs"
_KEYS_PREFIX = "fedjob-"
_TASK_CODE = "task.code"  # beside the keys: the copy that no script has run in
# Kills descendants in sessions of their own, which would outlive the script.
_HOLDING = subreaper.COMMAND if sys.platform == "linux" else ()
log = logging.getLogger("fedjob.local")


@contextlib.contextmanager
def usable(what: str) -> Iterator[None]:
    """Turn the system's errors about a user's path into a ConfigError that names `what`."""
    try:
        yield
    except (OSError, ValueError, RuntimeError) as e:  # ValueError: NUL in the path; RuntimeError: circular links
        raise ConfigError(f"{what}: {getattr(e, 'strerror', None) or e}") from e


@contextlib.contextmanager
def prepared(run: Run, *, resume: bool) -> Iterator[Run]:
    """Lock the run folder and create all files that the processes need; remove keys and temporary files afterwards.

    Raises ConfigError, naming the field, if this machine lacks something that the job needs. A new run folder is then
    removed.
    """
    began = resume
    try:
        with usable(f"--runs {run.folder.parent}"):
            (run.folder / "logs").mkdir(parents=True, exist_ok=True)
            (run.folder / "state").mkdir(exist_ok=True)
        with _folder_of_keys(run), _locked(run), contextlib.ExitStack() as cleanup:
            cleanup.callback(site_folder.unlink_parent, run.folder / SITES, run.source, _site_names(run))
            if run.containers is not None:
                cleanup.callback(run.containers.close)
            with usable(str(run.folder)):
                run.uid = uuid.uuid4().hex
                if resume:
                    _go_on(run)
                formats.mark(run.folder, formats.RUN)
                _write_inputs(run)
                _begin_attempt(run)
                atomic_write(run.folder / JOB_FILE, to_yaml(run.job).encode())
                _remember(run)  # last, so that --resume never picks a run that was refused
            began = True
            run.on_prepared()
            yield run
    finally:
        if not began:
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


# ---------------------------------------------------------------------------------------------------- inputs


def _go_on(run: Run) -> None:
    """Continue with the job's uid and the next attempt, whose server rejects processes of older ones."""
    saved = run_folder.recall(run.folder)
    run.uid, run.attempt = saved["uid"], saved["attempt"] + 1
    run.in_place, run.quorum_of_one = run.in_place or saved["in_place"], saved["quorum_of_one"]
    if saved["sites"] and not run.pooled:  # else the file's few sites would take the place of the many
        raise ConfigError(f"{run.folder.name} began with --sites {saved['sites']}; repeat this option to resume it")
    containers.check_mode(run.folder, as_site=run.containers is not None)
    if run.containers is not None and run.containers.is_assignment:
        containers.check_unexposed(run.folder)
    run.job = _with_own_quorum(run, run.job)
    policies.check_kept(saved["policies"], run.policies, run.job)
    if run.quorum_of_one:  # the job was admitted with today's default
        policies.admit(run.job, run.policies)
    if _tell_changes(run):
        _stay_complete(run)
    _remove_keys(run, saved["keys"])
    _remember(run)  # now, so that the next run finds the keys if this one is killed during the preparation


def _remember(run: Run) -> None:
    run_folder.remember(
        run.folder,
        job=run.job.metadata.name,
        uid=run.uid,
        attempt=run.attempt,
        keys=run.keys,
        in_place=run.in_place,
        quorum_of_one=run.quorum_of_one,
        sites=len(run.job.spec.sites) if run.pooled else 0,
        policies={site: policy.record for site, policy in run.policies.items()},
    )


def _with_own_quorum(run: Run, job: FederatedJob) -> FederatedJob:
    """Return the job with the default quorum that the run began with."""
    former = max(len(job.spec.required_sites), 1)
    return job.with_quorum(former) if run.quorum_of_one and job.spec.workflow.quorum is None else job


def _tell_changes(run: Run) -> bool:
    """Log how the job differs from the previous attempt; return whether its result would be the same.

    Raises ConfigError for changes that need a new run.
    """
    path = run.folder / JOB_FILE
    try:
        before = _with_own_quorum(run, load(path))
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
    if attempts.read(run.folder / "state") is None:  # a run of an earlier release
        code = workflow_files.workflow_code(run.job.spec, run.source)
        attempts.write(run.folder / "state", attempts.Attempt(run.attempt - 1, before, code))
    return all(change.field in changes.NEW_DEFAULTS for change in found)


def _begin_attempt(run: Run) -> None:
    """Do now what the server would do at its start, as the live view and the trackers read the run before that."""
    runs_folder = not run.job.spec.trainer.files and run.containers is None
    scripts = site_folder.scripts_digest(run.source, run.job.spec.trainer.command) if runs_folder else ""
    try:
        attempts.begin(configuration.read_server(run.keys / "server.json"), scripts)
    except JobFailed as e:
        raise ConfigError(e.message) from None


def _stay_complete(run: Run) -> None:
    """Keep a complete job complete. Its result is bound to the job's text, which each release writes differently."""
    with contextlib.suppress(StateError):  # the server reports it
        record = JobRecord(run.folder / "state", run.attempt - 1)
        if (end := record.result("")) and end.complete:
            record.conclude(end, run.job.untracked().model_dump_json())


def _remove_keys(run: Run, folder: Path) -> None:
    """Remove the keys that a killed runner left behind, but not those of a run that this folder was copied from."""
    try:
        document = json.loads((folder / "server.json").read_text(encoding="utf-8"))
        own = folder.name.startswith(_KEYS_PREFIX) and configuration.path_read(document["run"]) == run.folder
    except (OSError, ValueError, KeyError, TypeError, RecursionError):
        return
    if own:
        shutil.rmtree(folder, ignore_errors=True)


def _write_inputs(run: Run) -> None:
    synthetic_data.check(run.job.spec)
    (run.folder / METRICS_FILE).touch()
    run.port = reserve_port()
    run.aggregators = [f"{ADDRESS}:{reserve_port()}" for _ in range(run.job.spec.server.aggregators)]
    if run.watched:
        _write_targets(run)
    _issue_certificates(run)
    if run.containers is not None:
        _define_containers(run, run.containers)
        return
    folders, scratch = _working_folders(run)
    server = _server_process(run, scratch)
    run.processes = {process.name: process for process in (server, *_aggregator_processes(run, server))}
    readers = _group_by_data(run)
    devices = gpus.assign(run.job.spec, gpus.find_visible(configuration.inherited()))
    for site in run.job.spec.sites:
        data_sites = readers[_data(run, site)] if site.data else [site.name]
        run.processes[site.name] = _site_process(run, site, folders[site.name], data_sites, devices.get(site.name))
    _tell_data(run, readers)
    _tell_gpus(devices)


def _define_containers(run: Run, rehearsal: containers.Containers) -> None:
    """Define the processes of a rehearsal. A server runs outside a container only if it has no code of the job."""
    spec = run.job.spec
    readers = _group_by_data(run)
    server = _server_process(run, run.keys)
    if rehearsal.server_socket is not None:
        command = rehearsal.prepare_server(configuration.read_server(run.keys / "server.json"))
        server = replace(server, command=command, directory=Path.cwd())
        run.standby = None
    run.processes = {process.name: process for process in (server, *_aggregator_processes(run, server))}

    visible = gpus.find_visible(configuration.inherited())
    shares = gpus.assign(spec, visible)
    for site in spec.sites:
        data = _data(run, site) if site.data else None
        data_sites = readers[data] if data and not rehearsal.is_assignment else []
        devices = shares[site.name].split(",") if site.name in shares else visible
        outputs = run.folder / SITES / site.name / _OUTPUTS
        inputs = containers.SiteInputs(site.name, data, _list_defaults(run, data_sites), tuple(devices), outputs)
        run.processes[site.name] = _container_process(run, site, rehearsal.prepare_site(inputs))
    if not rehearsal.is_assignment:
        _tell_shared_data(readers)


def _list_defaults(run: Run, data_sites: list[str]) -> dict[str, str]:
    """Return the variables with which a container divides cores and data as a plain run does, and so gives its bytes."""
    inherited = configuration.inherited()
    defaults = {name: inherited.get(name, value) for name, value in _shared_cores(len(run.job.spec.sites)).items()}
    if len(data_sites) > 1:
        defaults[configuration.DATA_SITES_VARIABLE] = " ".join(data_sites)
    return defaults


def _container_process(run: Run, site: Site, command: list[str]) -> Process:
    policy = run.job.spec.failure_policy
    environment = configuration.inherited()
    if run.job.spec.trainer.processes_per_node > 1:
        environment[TERMINATION_VARIABLE] = str(run.keys / f"{site.name}.error")
    return Process(site.name, command, Path.cwd(), environment, Budget(policy.site_restarts, policy.refill_on_rounds))


def _group_by_data(run: Run) -> dict[Path, list[str]]:
    """Return the sites that read each path, whatever their names for it."""
    readers: dict[Path, list[str]] = {}
    for site in run.job.spec.sites:
        if site.data is not None:
            readers.setdefault(_data(run, site), []).append(site.name)
    return readers


def _tell_data(run: Run, readers: Mapping[Path, list[str]]) -> None:
    if synthetic_data.is_overridden(run.job.spec):
        log.warning("data: --data overrides %s; remove it from spec.trainer.env", synthetic_data.SETTING)
    elif synthetic_data.is_requested(run.job.spec):
        log.warning("%s", synthetic_data.NOTE)
    _tell_shared_data(readers)


def _tell_shared_data(readers: Mapping[Path, list[str]]) -> None:
    for path, sites in readers.items():
        if len(sites) > 1:
            log.warning(
                "data: %s share %s; a template divides it, and your own script must do so itself",
                names_text(sites),
                path,
            )


def _tell_gpus(devices: Mapping[str, str]) -> None:
    if devices:
        shares = names_text([f"{site} on {own.partition(',')[0]}" for site, own in devices.items()])
        log.warning("GPUs: %s; to choose others, set %s in the job", shares, gpus.VARIABLE)


def _site_names(run: Run) -> list[str]:
    return [site.name for site in run.job.spec.sites]


def _working_folders(run: Run) -> tuple[dict[str, Path], Path]:
    """Create and return the working folder of each site, and that of the code that makes the initial model."""
    texts, sites = run.job.spec.trainer.files, _site_names(run)
    if run.in_place:
        shared = run.folder / "trainer" if texts else run.source
        site_folder.fill_with_texts(shared, texts)
        return dict.fromkeys(sites, shared), shared
    folders, scratch = {name: run.folder / SITES / name for name in sites}, run.keys / "initial.code" / "job.folder"
    needed = [*folders.values(), *([scratch] if run.job.spec.model.initial is not None else [])]
    site_folder.unlink_parent(run.folder / SITES, run.source, sites)  # left by a runner that was killed
    _fill(run, [*needed, run.keys / _TASK_CODE] if run.per_task else needed)
    if not texts:
        for parent in {folder.parent for folder in needed}:
            site_folder.link_parent(parent, run.source)
        if hidden := site_folder.hidden_neighbours(run.source, sites):
            log.warning(
                "scripts do not see %s beside the job file's folder: these paths lead to the sites' working folders; "
                "to read them, use absolute paths or --in-place",
                ", ".join(f"../{name}" for name in hidden),
            )
    return folders, scratch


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
    write_keys(server, run.keys / SERVER)
    for site in spec.sites:
        credentials = certificates.issue(authority, authority.site(site.name), now=now, lifetime=lifetime)
        write_keys(credentials, run.keys / site.name)


def _fill(run: Run, folders: list[Path]) -> None:
    """Fill the working folders with the files in `trainer.files`, or else with those in the job file's folder."""
    if texts := run.job.spec.trainer.files:
        for folder in folders:
            site_folder.fill_with_texts(folder, texts)
        return
    what = site_folder.beside(run.source, run.folder, run.keys)
    for folder in folders:
        site_folder.fill(folder, what)
    base = run.base.folder if run.base else None  # which scripts only read
    if shared := [name for name in what.shared if not (base and base.is_relative_to((run.source / name).resolve()))]:
        log.warning(
            "too large to copy for each site: %s; all sites share it, including files that scripts write there",
            ", ".join(shared),
        )


def _server_process(run: Run, scratch: Path) -> Process:
    policy = run.job.spec.failure_policy
    config = configuration.ServerConfig(
        job=run.job.untracked(),
        uid=run.uid,
        attempt=run.attempt,
        trust_domain=spiffe.TRUST_DOMAIN,
        listen=f"{ADDRESS}:{run.port}",
        tls=run.keys / SERVER,
        run=run.folder,
        state=run.folder / "state",
        initial=_initial(run, scratch),
        workflow_code=workflow_files.workflow_code(run.job.spec, run.source),
        workflow_siblings=workflow_files.read_siblings(run.job.spec, run.source),
        metrics=run.metrics.get(SERVER),
        slowdown=run.slowdown,
    )
    path = run.keys / "server.json"
    configuration.write(path, config)
    environment = local_server_environment()
    if config.workflow_code:
        environment = {**FIXED_HASH_SEED, **environment}
    command = [sys.executable, "-m", "fedjob.server", str(path)]
    return Process(SERVER, command, run.folder, environment, Budget(policy.server_restarts, policy.refill_on_rounds))


def _aggregator_processes(run: Run, server: Process) -> Iterator[Process]:
    for number, address in enumerate(run.aggregators):
        config, name = configuration.read_server(run.keys / "server.json"), f"{AGGREGATOR}{number}"
        path, spool = run.keys / f"{name}.json", run.folder / SPOOLS / str(number)
        configuration.write(path, config.model_copy(update={"listen": address, "state": spool}))
        command = [sys.executable, "-m", "fedjob.server.aggregators", str(path), config.listen, str(number)]
        yield replace(server, name=name, command=command)


def _site_process(run: Run, site: Site, directory: Path, data_sites: list[str], devices: str | None) -> Process:
    spec, policy = run.job.spec, run.job.spec.failure_policy
    assignment = assign_locally(run.job, site.name, uid=run.uid, attempt=run.attempt, trust_domain=spiffe.TRUST_DOMAIN)
    placement = Placement(
        server=run.address_for(site.name),
        tls=run.keys / site.name,
        work=run.folder / "state" / "sites" / site.name,
        peer_port=0 if spec.workflow.traits.models_stay_at_sites else None,
        metrics=run.metrics.get(site.name),
        workflow_code=workflow_files.workflow_code(spec, run.source),
        workflow_siblings=workflow_files.read_siblings(spec, run.source),
        has_site_keys=False,
    )
    policy_file = run.policies.get(site.name)
    config = build_site_config(assignment, policy_file.spec if policy_file else None, placement)
    path = run.keys / f"{site.name}.json"
    configuration.write(path, config)
    inherited = configuration.inherited()
    requested = {variable.name: variable for variable in (*spec.trainer.env, *site.env)}
    own = {name: _as_utf8(read_value(variable, inherited)) for name, variable in requested.items()}
    if inherited.get(synthetic_data.VARIABLE) == synthetic_data.VALUE:  # only the job may ask for it
        del inherited[synthetic_data.VARIABLE]
    defaults = {**_shared_cores(len(spec.sites)), "PYTHONUTF8": "1"}  # UTF-8 as in a pod, whatever the locale
    # So that `sh -c "python …"` and torchrun use the interpreter that runs fedjob, as `python …` does.
    programs = os.pathsep.join(filter(None, [str(Path(sys.executable).parent), inherited.get("PATH")]))
    environment = {
        **defaults,
        **gpus.ALLOCATE_ON_DEMAND,
        **FIXED_HASH_SEED,
        **inherited,
        "PATH": programs,
        **configuration.MALLOC_ENVIRONMENT,
        "PYTHONUNBUFFERED": "1",
        **own,
    }
    if devices is not None:
        environment[gpus.VARIABLE] = devices
    if synthetic_data.is_overridden(spec):
        del environment[synthetic_data.VARIABLE]
    environment[configuration.CONFIG_VARIABLE] = str(path)
    if len(data_sites) > 1:
        environment[configuration.DATA_SITES_VARIABLE] = " ".join(data_sites)
    environment[configuration.NAMESPACE_VARIABLE] = run.job.metadata.namespace
    environment[configuration.AUDIT_VARIABLE] = str(run.folder / AUDIT_FOLDER / f"{site.name}.jsonl")
    environment |= _outputs(run, site)
    if spec.trainer.processes_per_node > 1:
        environment[TERMINATION_VARIABLE] = str(run.keys / f"{site.name}.error")
    if run.pooled:
        environment[configuration.TURNS_VARIABLE] = str(run.keys / TURNS)
    if site.data is not None:
        environment[configuration.DATA_VARIABLE] = str(_data(run, site))
    if run.base is not None:
        environment[configuration.BASE_VARIABLE] = str(run.base.folder)
    budget = Budget(policy.site_restarts, policy.refill_on_rounds)
    _check_program(spec.trainer.command[0], directory, environment)
    command = _command(spec.trainer, site)
    if run.per_task:
        code = [] if run.in_place else ["--code", str(run.keys / _TASK_CODE)]
        command = [*_HOLDING, sys.executable, "-m", "fedjob.training.per_task", *code, *command[len(_HOLDING) :]]
    return Process(site.name, command, directory, environment, budget, withholds_words=config.withhold_words)


def _outputs(run: Run, site: Site) -> dict[str, str]:
    """Create a site's folder for outputs and return its variables. As on a cluster, the model needs outputs.claim."""
    folder, policy = run.folder / SITES / site.name / _OUTPUTS, run.policies.get(site.name)
    if folder.is_symlink():  # to one of that name beside the job file, which all sites would share
        folder.unlink()
    (folder / SCRIPT_FOLDER).mkdir(parents=True, exist_ok=True)
    model = {configuration.MODEL_FOLDER_VARIABLE: str(folder)} if policy and policy.spec.outputs.claim else {}
    return {configuration.OUTPUT_VARIABLE: str(folder / SCRIPT_FOLDER), **model}


def read_value(variable: EnvVar, inherited: Mapping[str, str]) -> str:
    """Return a variable's value. One that each site defines itself is taken from the environment of `fedjob run`."""
    value = inherited.get(variable.name) if variable.value is None else variable.value
    if value is None:
        why = f"on a cluster it comes from {variable.value_from} of each site"
        raise ConfigError(f"the variable {variable.name} is not set: {why}; start the run with {variable.name}=…")
    return value


def _check_program(program: str, directory: Path, environment: Mapping[str, str]) -> None:
    """Raise ConfigError if the trainer's program does not exist, so that it is one error and not a failure per site."""
    if program in ("python", "python3"):
        return
    with usable(f"spec.trainer.command: cannot start {program!r}"):
        place = directory / program
        if "/" in program and not place.exists():
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        if "/" in program and not (place.is_file() and os.access(place, os.X_OK)):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
        if "/" not in program and shutil.which(program, path=environment.get("PATH")) is None:
            raise FileNotFoundError(errno.ENOENT, f"{os.strerror(errno.ENOENT)} in PATH")


def _command(trainer: Trainer, site: Site) -> list[str]:
    """Return a site's command. `python` becomes this interpreter, or torchrun if there are several processes."""
    program, *arguments = map(_as_utf8, (*trainer.command, *site.args))
    if program not in ("python", "python3"):
        return [*_HOLDING, program, *arguments]
    if trainer.processes_per_node == 1:
        return [*_HOLDING, sys.executable, *arguments]
    # --no-python, as the arguments may start with options of the interpreter, which torchrun would not accept.
    torchrun = [
        "-m",
        "torch.distributed.run",
        "--standalone",
        f"--nproc-per-node={trainer.processes_per_node}",
        "--no-python",
    ]
    return [*_HOLDING, sys.executable, *torchrun, sys.executable, *arguments]


def _as_utf8(text: str) -> str:
    """Return a string that Python passes to a process as UTF-8, whatever the locale."""
    return os.fsdecode(text.encode())


def _shared_cores(sites: int) -> dict[str, str]:
    """Return the variables that limit each site to its share of the cores; the user's own values take precedence."""
    return {"OMP_NUM_THREADS": str(max(cgroups.cores() // sites, 1))}


def _data(run: Run, site: Site) -> Path:
    path = run.data.get(site.data or "")
    if path is None:
        raise ConfigError(f"site {site.name} needs the data {site.data!r}; set its path with --data {site.data}=PATH")
    with usable(f"--data {site.data}={path}"):
        if path.exists():
            return path.resolve()
    raise ConfigError(f"--data {site.data}={path}: no such file or folder")


def _initial(run: Run, scratch: Path) -> Path | None:
    """Return the file of the initial model, created by the trainer's code in `scratch` if the job names an object."""
    initial = run.job.spec.model.initial
    if initial is None:
        return None
    if initial.path is not None:
        from . import initial_file  # loads numpy

        with usable(f"spec.model.initial.path: {initial.path}"):
            return initial_file.checked(run.source / initial.path, initial.digest, run.folder / "state")
    if initial.from_job is not None:
        raise ConfigError(
            f"spec.model.initial.fromJob: {initial.from_job}: only a cluster has earlier jobs; use "
            "spec.model.initial.path with the file of `fedjob download`, or with model.safetensors of a local run"
        )
    path = run.folder / "state" / "initial.safetensors"
    if path.exists():
        return path
    if run.containers is not None:
        run.containers.make_initial_model(path)
    else:
        command = [sys.executable, "-m", "fedjob.server.model_from_code", "make", str(initial.object), str(path)]
        seconds = run.job.spec.start_deadline_seconds
        try:
            made = subprocess.run(
                command,
                cwd=scratch,
                env={**FIXED_HASH_SEED, **configuration.inherited(), "PYTHONUTF8": "1"},
                capture_output=True,
                encoding="utf-8",
                errors="replace",
                check=False,
                timeout=seconds,
            )
        except subprocess.TimeoutExpired:
            raise ConfigError(
                f"spec.model.initial.object: not created within {seconds} s (spec.startDeadlineSeconds)"
            ) from None
        if made.returncode != 0:
            field, why = "spec.model.initial.object", made.stderr.strip() or "failed"
            raise ConfigError(why if field in why else f"{field}: {why}")
    return path
