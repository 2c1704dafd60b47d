"""The modes in which each site's script is a process of this machine: plain, in turns, or once for each task."""

from __future__ import annotations

import errno
import logging
import math
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import override

from ..api import EnvVar, JobSpec, Site, SiteJobSpec, endings
from ..api import config as configuration
from ..api.v1alpha1.site_job import AssignedTrainer
from ..base import cgroups
from ..base.environment import FIXED_HASH_SEED
from ..base.text.last_error import TERMINATION_VARIABLE
from ..errors import ConfigError
from ..jobfile import synthetic_data
from ..site_config import Placement, build_site_config
from ..telemetry.site_record import SCRIPT_FOLDER
from ..trust.audit import AUDIT_FOLDER
from ..trust.policy.assignment import assign_locally
from ..trust.security import spiffe
from . import containers, gpus, site_folder, subreaper, task_directory, workflow_files
from .child import TURNS, Process
from .mode import Mode, share_cores, site_budget
from .paths import SITES, group_by_data, locate_data, locate_outputs, usable, warn_of_shared_data
from .run import Run

_TASK_CODE = "task.code"  # beside the keys: the copy that no script has run in
_BASE_MODEL = "base.model"  # beside the keys: the files that a real site gets
# Kills descendants in sessions of their own, which would outlive the script.
_HOLDING = subreaper.COMMAND if sys.platform == "linux" else ()
_OUTSIDE = re.compile(r"can't open file|FileNotFoundError.*\.\./")  # Python misses the script, or a file further up
_OWN_FOLDERS = (
    "each site runs in its own copy of the job file's folder; use an absolute path, or run the job with --in-place"
)
log = logging.getLogger("fedjob.local")


class Scripts(Mode):
    """The plain mode: all scripts run at the same time, each from the job's start to its end."""

    def __init__(self, *, in_place: bool = False) -> None:
        self.in_place = in_place

    @override
    def resume(self, run: Run, *, was_in_place: bool) -> None:
        containers.check_mode(run.folder, as_site=False)
        self.in_place = self.in_place or was_in_place

    @override
    def prepare_code(self, run: Run) -> None:
        spec = run.job.spec
        if self.in_place:
            site_folder.fill_with_texts(_locate_shared_code(run), spec.trainer.files)
            return
        sites = [site.name for site in spec.sites]
        directories = [self._locate_code(run, site) for site in sites]
        if spec.model.initial is not None:
            directories.append(self._locate_model_code(run))
        site_folder.unlink_parent(run.folder / SITES, run.source, sites)  # left by a runner that was killed
        _fill(run, [*directories, *self._list_spare_copies(run)])
        if not spec.trainer.files:
            _link_parents(run, directories, sites)

    @override
    def make_initial_model(self, run: Run, target: Path) -> None:
        spec = run.job.spec
        assert spec.model.initial is not None
        field = "spec.model.initial.object"
        name = str(spec.model.initial.object)
        try:
            made = subprocess.run(
                [sys.executable, "-m", "fedjob.server.model_from_code", "make", name, str(target)],
                cwd=self._locate_model_code(run),
                env={**FIXED_HASH_SEED, **configuration.inherited(), **gpus.select_for_server(spec), "PYTHONUTF8": "1"},
                capture_output=True,
                encoding="utf-8",
                errors="replace",
                check=False,
                timeout=spec.start_deadline_seconds,
            )
        except subprocess.TimeoutExpired:
            limit = f"{spec.start_deadline_seconds} s (spec.startDeadlineSeconds)"
            raise ConfigError(f"{field}: not created within {limit}") from None
        if made.returncode != 0:
            why = made.stderr.strip() or "failed"
            raise ConfigError(why if field in why else f"{field}: {why}")

    @override
    def digest_scripts(self, run: Run) -> str:
        trainer = run.job.spec.trainer
        return "" if trainer.files else site_folder.scripts_digest(run.source, trainer.command)

    @override
    def _define_sites(self, run: Run) -> Sequence[Process]:
        spec = run.job.spec
        readers = group_by_data(run)
        visible = gpus.find_visible(configuration.inherited())
        devices = self._divide_gpus(spec, visible)
        gpu_variables = gpus.select_for_sites(spec, visible, devices)
        if run.base is not None:
            run.base.fill(run.keys / _BASE_MODEL)
            if run.base.digest_warning:
                log.warning("%s", run.base.digest_warning)
        processes = []
        for site in spec.sites:
            shares = _describe_data(run, site, readers) | gpu_variables[site.name]
            processes.append(self._define_site(run, site.name, shares))
        _warn_of_synthetic_data(spec)
        warn_of_shared_data(run, readers)
        return processes

    def _divide_gpus(self, spec: JobSpec, visible: gpus.Visible) -> gpus.Shares:
        return gpus.divide(spec, visible.devices)

    def _define_site(self, run: Run, site: str, shares: Mapping[str, str]) -> Process:
        """Write a site's configuration, and return its process. shares: the variables with its data and GPUs."""
        assignment = assign_locally(run.job, site, uid=run.uid, attempt=run.attempt, trust_domain=spiffe.TRUST_DOMAIN)
        policy = run.policies[site].spec if site in run.policies else None
        config = build_site_config(assignment, policy, _place(run, site))
        path = run.keys / f"{site}.json"
        configuration.write(path, config)

        environment = _collect_script_variables(run, assignment.trainer)
        environment |= shares
        environment |= _collect_own_variables(run, assignment, path)
        environment |= _prepare_outputs(run, site)
        directory = self._locate_code(run, site)
        _check_program(assignment.trainer.command[0], directory, environment)
        return Process(
            site,
            [*_HOLDING, *self._build_command(run, assignment.trainer)],
            directory,
            environment,
            site_budget(run.job.spec),
            server=config.server,
            withholds_words=config.withhold_words,
        )

    def _build_command(self, run: Run, trainer: AssignedTrainer) -> list[str]:  # noqa: ARG002
        """Return a site's command. `python` becomes this interpreter, or torchrun if there are several processes."""
        program, *arguments = map(_as_utf8, trainer.command)
        if program not in ("python", "python3"):
            return [program, *arguments]
        if trainer.processes_per_node == 1:
            return [sys.executable, *arguments]
        # --no-python, as the arguments may start with options of the interpreter, which torchrun would not accept.
        options = ["--standalone", f"--nproc-per-node={trainer.processes_per_node}", "--no-python"]
        return [sys.executable, "-m", "torch.distributed.run", *options, sys.executable, *arguments]

    @override
    def _explain(self, run: Run, error: str) -> str:
        if endings.find_known_cause(error) == endings.NO_KERNELS:
            return endings.NO_KERNELS
        return _OWN_FOLDERS if _OUTSIDE.search(error) and not self.in_place else ""

    def _locate_code(self, run: Run, site: str) -> Path:
        """Return the working directory of a site."""
        return _locate_shared_code(run) if self.in_place else run.folder / SITES / site

    def _locate_model_code(self, run: Run) -> Path:
        """Return the working directory of the code that makes the initial model."""
        return _locate_shared_code(run) if self.in_place else run.keys / "initial.code" / "job.folder"

    def _list_spare_copies(self, run: Run) -> list[Path]:  # noqa: ARG002
        """Return the directories that get a copy of the code, although nothing runs in them."""
        return []


class PooledScripts(Scripts):
    """`--sites`: the scripts share memory, and take turns on the cores."""

    has_generated_sites = True

    @override
    def describe(self, spec: JobSpec) -> str:
        at_once = self.count_at_once(spec)
        slowdown = math.ceil(len(spec.sites) / at_once)
        if slowdown == 1:
            return ""
        simulating = f"simulating {len(spec.sites)} sites, {at_once} at a time"
        return f"{simulating}; timeouts are multiplied by {slowdown} to allow for the wait"

    @override
    def count_at_once(self, spec: JobSpec) -> int:
        if spec.workflow.traits.runs_in_lockstep:  # its sites wait for each other in every batch
            return len(spec.sites)
        own = {variable.name: variable.value for variable in spec.trainer.env}
        threads = own.get("OMP_NUM_THREADS") or configuration.inherited().get("OMP_NUM_THREADS", "")
        each = spec.trainer.processes_per_node * (int(threads) if threads.isdecimal() else 1)
        return min(max(cgroups.cores() // max(each, 1), 1), len(spec.sites))

    @override
    def _define_site(self, run: Run, site: str, shares: Mapping[str, str]) -> Process:
        process = super()._define_site(run, site, shares)
        environment = {**process.environment, configuration.TURNS_VARIABLE: str(run.keys / TURNS)}
        return replace(process, environment=environment, takes_turns=True)


class PerTaskScripts(Scripts):
    """`--per-task`: each script starts once for each task, as under Slurm."""

    @override
    def describe(self, spec: JobSpec) -> str:
        return "each task starts the script again; if it loses state, the model differs from a plain run's"

    @override
    def _define_site(self, run: Run, site: str, shares: Mapping[str, str]) -> Process:
        process = super()._define_site(run, site, shares)
        if self.in_place:
            return process
        return replace(process, code_directory=task_directory.locate(process.directory))

    @override
    def _build_command(self, run: Run, trainer: AssignedTrainer) -> list[str]:
        code = [] if self.in_place else ["--code", str(run.keys / _TASK_CODE)]
        return [sys.executable, "-m", "fedjob.per_task", *code, *super()._build_command(run, trainer)]

    @override
    def _list_spare_copies(self, run: Run) -> list[Path]:
        return [run.keys / _TASK_CODE]


def _locate_shared_code(run: Run) -> Path:
    return run.folder / "trainer" if run.job.spec.trainer.files else run.source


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


def _link_parents(run: Run, directories: list[Path], sites: list[str]) -> None:
    """Let relative paths from the working directories reach what is beside the job file's directory."""
    for parent in {directory.parent for directory in directories}:
        site_folder.link_parent(parent, run.source)
    if hidden := site_folder.hidden_neighbours(run.source, sites):
        log.warning(
            "scripts do not see %s beside the job file's folder: these paths lead to the sites' working folders; "
            "to read them, use absolute paths or --in-place",
            ", ".join(f"../{name}" for name in hidden),
        )


def _place(run: Run, site: str) -> Placement:
    spec = run.job.spec
    return Placement(
        server=run.address_for(site),
        tls=run.keys / site,
        work=run.folder / "state" / "sites" / site,
        peer_port=0 if spec.workflow.traits.models_stay_at_sites else None,
        metrics=run.metrics.get(site),
        workflow_code=workflow_files.workflow_code(spec, run.source),
        workflow_siblings=workflow_files.read_siblings(spec, run.source),
        has_site_keys=False,
    )


def _collect_script_variables(run: Run, trainer: AssignedTrainer) -> dict[str, str]:
    """Return fedjob's defaults, the environment of the command and the job's variables; a later one overrides."""
    inherited = configuration.inherited()
    requested = {variable.name: _as_utf8(read_value(variable, inherited)) for variable in trainer.env}
    if inherited.get(synthetic_data.VARIABLE) == synthetic_data.VALUE:  # only the job may ask for it
        del inherited[synthetic_data.VARIABLE]
    # So that `sh -c "python …"` and torchrun use the interpreter that runs fedjob, as `python …` does.
    programs = os.pathsep.join(filter(None, [str(Path(sys.executable).parent), inherited.get("PATH")]))
    variables = {
        **share_cores(len(run.job.spec.sites)),
        "PYTHONUTF8": "1",  # as in a pod, whatever the locale
        **gpus.ALLOCATE_ON_DEMAND,
        **FIXED_HASH_SEED,
        **inherited,
        "PATH": programs,
        **configuration.MALLOC_ENVIRONMENT,
        "PYTHONUNBUFFERED": "1",
        **requested,
    }
    if synthetic_data.is_overridden(run.job.spec):
        del variables[synthetic_data.VARIABLE]
    return variables


def _describe_data(run: Run, site: Site, readers: Mapping[Path, list[str]]) -> dict[str, str]:
    """Return the variables that give a site its data."""
    variables = {}
    if data := locate_data(run, site):
        variables[configuration.DATA_VARIABLE] = str(data)
        if len(readers[data]) > 1:
            variables[configuration.DATA_SITES_VARIABLE] = " ".join(readers[data])
    return variables


def _collect_own_variables(run: Run, assignment: SiteJobSpec, config_file: Path) -> dict[str, str]:
    """Return the variables through which the run configures a client."""
    variables = {
        configuration.CONFIG_VARIABLE: str(config_file),
        configuration.NAMESPACE_VARIABLE: assignment.job.namespace,
        configuration.AUDIT_VARIABLE: str(run.folder / AUDIT_FOLDER / f"{assignment.site}.jsonl"),
    }
    if assignment.trainer.processes_per_node > 1:
        variables[TERMINATION_VARIABLE] = str(run.keys / f"{assignment.site}.error")
    if run.base is not None:
        variables[configuration.BASE_VARIABLE] = str(run.keys / _BASE_MODEL)
    if assignment.inputs:
        variables[configuration.INPUTS_VARIABLE] = str(run.inputs)
    return variables


def _prepare_outputs(run: Run, site: str) -> dict[str, str]:
    """Create a site's directory for outputs and return its variables."""
    directory = locate_outputs(run, site)
    if directory.is_symlink():  # to one of that name beside the job file, which all sites would share
        directory.unlink()
    (directory / SCRIPT_FOLDER).mkdir(parents=True, exist_ok=True)
    variables = {configuration.OUTPUT_VARIABLE: str(directory / SCRIPT_FOLDER)}
    policy = run.policies.get(site)
    if policy and policy.spec.outputs.claim:  # as on a cluster, only such a site gets the final model
        variables[configuration.MODEL_FOLDER_VARIABLE] = str(directory)
    return variables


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


def _as_utf8(text: str) -> str:
    """Return a string that Python passes to a process as UTF-8, whatever the locale."""
    return os.fsdecode(text.encode())


def _warn_of_synthetic_data(spec: JobSpec) -> None:
    if synthetic_data.is_overridden(spec):
        log.warning("data: --data overrides %s; remove it from spec.trainer.env", synthetic_data.SETTING)
    elif synthetic_data.is_requested(spec):
        log.warning("%s", synthetic_data.NOTE)
