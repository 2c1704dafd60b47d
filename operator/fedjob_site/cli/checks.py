"""The checks of `join` and `apply`: whether this machine can run a site with given settings, and else the remedy."""

from __future__ import annotations

import contextlib
import grp
import os
import re
import shutil
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path

from fedjob.base.files import list_matches
from fedjob.base.terminal import say
from fedjob.base.text.formatting import seconds_text
from fedjob.errors import ConfigError

from .. import trial
from ..config import Config, find_overlaps
from ..databases import try_database
from ..engines.choice import choose_engine
from ..engines.engine import EngineError
from ..engines.programs import call
from ..home import Home
from ..launcher.pod_spec import CPU, MEMORY
from ..trial import Finding, Trial
from .approvals import find_account

_PROGRAMS = {
    "Podman": {"podman": "sudo apt install podman uidmap, or sudo dnf install podman"},
    "Docker": {"docker": "install Docker, or choose engine: Podman"},
    "Apptainer": {"apptainer": "install Apptainer"},
    "Slurm": {
        "apptainer": "install Apptainer",
        **dict.fromkeys(("sbatch", "squeue", "scancel", "scontrol"), "run the site where you submit batch jobs"),
    },
}
_ENGINE_VARIABLES = re.compile(
    r"PATH|LD_LIBRARY_PATH|SLURM_CONF\w*|DOCKER_(HOST|CONTEXT|CONFIG)|CONTAINERS_\w+|REGISTRY_AUTH_FILE"
    r"|APPTAINER_(DOCKER_\w+|AUTH_FILE|CONFIGDIR)|XDG_(CONFIG|DATA)_HOME|SSL_CERT_(FILE|DIR)|(?i:(https?|no)_proxy)"
)
_USER_NAMESPACES = {
    "/proc/sys/user/max_user_namespaces": ("0", "sudo sysctl user.max_user_namespaces=15000"),
    "/proc/sys/user/max_net_namespaces": ("0", "sudo sysctl user.max_net_namespaces=15000"),
    "/proc/sys/kernel/unprivileged_userns_clone": ("0", "sudo sysctl kernel.unprivileged_userns_clone=1"),
    "/proc/sys/kernel/apparmor_restrict_unprivileged_userns": (
        "1",
        "install the engine from the distribution's or its maker's package, which has an AppArmor profile",
    ),
}


async def check_machine(config: Config, home: Home, before: Config | None, queue_seconds: float) -> list[Finding]:
    """Return what is wrong, and print what is tried. before: the settings in force."""
    findings = [
        *_check_programs(config),
        *_check_folders(config, home),
        *_check_changes(config, home, before),
        *_check_port(config, home, before),
    ]
    if any(finding.is_fatal for finding in findings):
        return findings
    findings += _check_databases(config)
    say("starting a trial container", err=True)
    try:
        async with trial.prepared(config, home, choose_engine(config)) as trials:
            return findings + await _run_trials(trials, queue_seconds)
    except EngineError as e:
        remedies = "".join(f"; {remedy}" for remedy in _find_remedies(config))
        return [*findings, Finding(f"{config.file.engine} cannot run a container: {e}{remedies}")]


def select_engine_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that configure an engine or Slurm."""
    return {name: value for name, value in environment.items() if _ENGINE_VARIABLES.fullmatch(name)}


def compare_with_shell(shell: Mapping[str, str], *, has_failed: bool) -> Iterator[Finding]:
    """Yield what the administrator's shell has, and this process lacks. shell: its variables for engines."""
    # If a search path mattered, the trial would have failed. It pulls no image, so that does not hold for the others.
    unset = [name for name in sorted(shell) if name not in os.environ and (has_failed or not name.endswith("PATH"))]
    if unset:
        remedy = "add those that it needs to `environment` in site.yaml"
        yield Finding(f"the service does not get this shell's {', '.join(unset)}; {remedy}", is_fatal=False)
    late = set(os.getgrouplist(find_account(), os.getgid())) - {os.getgid(), *os.getgroups()}
    if late and has_failed:
        groups = ", ".join(map(_name_group, sorted(late)))
        remedy = f"run `sudo systemctl restart user@{os.getuid()}`, which interrupts running scripts, and log in again"
        yield Finding(f"the service lacks groups that the account has joined lately ({groups}); {remedy}", False)


def _name_group(number: int) -> str:
    try:
        return grp.getgrgid(number).gr_name
    except KeyError:
        return str(number)


async def _run_trials(trials: Trial, queue_seconds: float) -> list[Finding]:
    engine = trials.config.file.engine
    findings = await trials.check_container()
    findings += await trials.check_gpus()
    if unenforced := sorted({CPU, MEMORY} - await trials.find_enforced()):
        needs = "task/cgroup in slurm.conf" if engine == "Slurm" else "cgroups v2 with these controllers delegated"
        what = f"{engine} does not enforce limits on {' and '.join(unenforced)} here, so the site refuses jobs that set one"
        findings.append(Finding(f"{what}; enforcing them needs {needs}", is_fatal=False))
    if engine == "Apptainer" and trials.config.file.gpus:
        why = (
            "Apptainer assigns GPUs by CUDA_VISIBLE_DEVICES, which a script can override; Podman and Slurm isolate them"
        )
        findings.append(Finding(why, is_fatal=False))
    if engine == "Docker" and trials.config.file.gpus:
        findings += judge_cgroup_driver(await call("docker", "info", "--format={{.CgroupDriver}}"))
    if engine == "Podman" and (await call("podman", "info", "--format={{.Store.GraphDriverName}}")).strip() == "vfs":
        how = 'set driver = "overlay" in ~/.config/containers/storage.conf, and run `podman system reset`'
        findings.append(Finding(f"Podman's storage driver vfs copies an image for each container; {how}", False))
    if engine == "Slurm" and queue_seconds:
        findings += await _run_batch_trial(trials, queue_seconds)
    elif engine == "Slurm":
        findings.append(Finding("no trial has run on a compute node", is_fatal=False, leaves_doubt=True))
    return findings


def judge_cgroup_driver(driver: str) -> list[Finding]:
    """Return a warning if containers can lose their GPUs: NVIDIA's hook grants them without telling systemd."""
    if driver.strip() != "systemd":
        return []
    what = "with Docker's cgroup driver systemd, `systemctl daemon-reload` can remove the GPUs from a running script"
    how = 'set "exec-opts": ["native.cgroupdriver=cgroupfs"] in /etc/docker/daemon.json and restart Docker'
    return [Finding(f"{what}; {how}, or choose engine: Podman", is_fatal=False)]


async def _run_batch_trial(trials: Trial, seconds: float) -> list[Finding]:
    say(f"submitting a trial batch job; waiting up to {seconds_text(seconds)} for it", err=True)
    try:
        return await trials.check_batch_job(seconds)
    except TimeoutError:
        return [
            Finding("the trial batch job is still queued; raise --queue-timeout, or set it to 0s to skip the trial")
        ]
    except EngineError as e:
        fields = "slurm.partition, slurm.account, slurm.gres and slurm.setup"
        nodes = "the compute nodes have the data and allow network namespaces (user.max_net_namespaces)"
        return [Finding(f"the trial batch job has failed: {e}; check {fields}, and that {nodes}")]


def _check_programs(config: Config) -> Iterator[Finding]:
    for program, remedy in _PROGRAMS[config.file.engine].items():
        if shutil.which(program) is None:
            yield Finding(f"{program} is not in the service's PATH; {remedy}, or set environment.PATH in site.yaml")


def _check_databases(config: Config) -> Iterator[Finding]:
    """Yield the databases that cannot run a query. That is not fatal, as jobs wait, and others do not need them."""
    for entry in (entry for entry in config.policy.data if entry.database is not None):
        say(f"trying the database {entry.name}", err=True)
        try:
            try_database(config, entry)
        except ConfigError as e:
            yield Finding(f"data {entry.name}: {e}", is_fatal=False, leaves_doubt=True)


def _check_folders(config: Config, home: Home) -> Iterator[Finding]:
    yield from map(Finding, find_overlaps(config, home.path))
    needed = {f"secrets {each.name}": Path(each.path) for each in config.file.secrets}
    needed |= {f"configMaps {each.name}": Path(each.path) for each in config.file.config_maps}
    if config.file.engine != "Slurm":  # whose trial runs on a compute node
        needed |= {f"data {name}": path for name, path in config.data_folders.items()}
    needed |= {f"bases.copies {digest[:12]}": path for digest, path in config.base_copies.items()}
    for name, path in needed.items():
        try:
            with os.scandir(path):
                pass
        except PermissionError:
            how = f"let {find_account()} enter the folders above it, and run: sudo setfacl -R -m u:{find_account()}:rX {path}"
            yield Finding(f"{name}: this account cannot read {path}; {how}")
        except OSError as e:
            yield Finding(f"{name}: {path}: {e.strerror}; expected a folder")
    for name, path in {"folder": config.folder, **config.own_claims}.items():
        existing = next(each for each in (path, *path.parents) if os.path.lexists(each))
        if not (existing.is_dir() and os.access(existing, os.W_OK | os.X_OK)):
            yield Finding(
                f"{name}: this account cannot write to {existing}; run: sudo install -d -o {find_account()} {path}"
            )


def _check_changes(config: Config, home: Home, before: Config | None) -> Iterator[Finding]:
    """Yield the changes that would lose track of a container, of spent privacy budget, or of audit logs."""
    if before is None:
        return
    has_containers = any(list_matches(home.pods, "*")) or any(list_matches(before.folder / "batches", "*/job.json"))
    if has_containers and (config.file.engine, config.folder) != (before.file.engine, before.folder):
        yield Finding("engine and folder cannot change while scripts run; run `fedjob-site suspend` first")
    moves = {
        "state": (before.state_folder, config.state_folder),
        "audit logs": (before.audit_folder, config.audit_folder),
    }
    for what, (old, new) in moves.items():
        if any(list_matches(old, "*")) and not any(new.glob("*")):
            yield Finding(f"the {what} of jobs would be left behind; suspend the site, and copy {old} to {new} first")


def _check_port(config: Config, home: Home, before: Config | None) -> Iterator[Finding]:
    metrics = config.file.metrics
    if before is not None and before.file.metrics.port == metrics.port and home.has_service():
        return
    family = socket.AF_INET6 if ":" in metrics.address else socket.AF_INET
    try:
        socket.create_server((metrics.address, metrics.port), family=family).close()
    except OSError as e:
        why = os.strerror(e.errno or 0)
        yield Finding(f"metrics: cannot listen on port {metrics.port} of {metrics.address}: {why}; set metrics.port")


def _find_remedies(config: Config) -> Iterator[str]:
    """Yield what this machine lacks for unprivileged containers."""
    account = find_account()
    if config.file.engine == "Docker":
        yield f"start Docker, and let the account use it, which makes it root: sudo usermod -aG docker {account}"
        return
    for path, (blocking, remedy) in _USER_NAMESPACES.items():
        with contextlib.suppress(OSError):
            if Path(path).read_text(encoding="ascii").strip() == blocking:
                yield f"this machine restricts namespaces: {remedy}"
    if config.file.engine != "Podman":
        return
    if not _has_subordinate_ids(account):
        yield f"run: sudo usermod --add-subuids 200000-265535 --add-subgids 200000-265535 {account}, with an unused range"
    if shutil.which("newuidmap") is None:
        yield "install newuidmap: sudo apt install uidmap"
    if not os.environ.get("XDG_RUNTIME_DIR"):
        yield f"log in as {account} with ssh or `machinectl shell`, as sudo and su start no user session"


def _has_subordinate_ids(account: str) -> bool:
    try:
        lines = Path("/etc/subuid").read_text(encoding="utf-8").splitlines()
    except OSError:
        return False
    return any(line.partition(":")[0] in (account, str(os.geteuid())) for line in lines)
