"""Slurm's commands, and the files of a batch job. Every coroutine raises EngineError."""

from __future__ import annotations

import math
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from fedjob.api.quantity import number
from fedjob.base.environment import CPUS_VARIABLE
from fedjob.base.files import exists

from ..config import Slurm
from ..engines.apptainer import VARIABLE_PREFIX
from ..engines.engine import Invocation
from ..engines.programs import call
from ..launcher import faults
from ..launcher.health import LEAST_FREE_BYTES
from ..launcher.pod_spec import CPU, GPU, MEMORY, Resources

STARTED: Final = "started"  # a folder, which the batch job creates first
# The empty files with which it reports a fault of its node.
_MARKERS: Final = {faults.DATA: "no-data", faults.DISK: "no-space", faults.GPU: "no-gpu", faults.ENGINE: "no-engine"}
EXIT_FILE: Final = "exit"
_SCRIPT, _RUN, _PROBE = "batch.sh", "run.sh", "probe.sh"
_ENDED: Final = frozenset({
    "BOOT_FAIL", "CANCELLED", "COMPLETED", "DEADLINE", "FAILED", "NODE_FAIL", "OUT_OF_MEMORY", "PREEMPTED", "TIMEOUT",
})  # fmt: skip
_MIB: Final = 1 << 20
_NODE_LIST: Final = re.compile(r",? ?\S*:.*")  # as in "ReqNodeNotAvail, UnavailableNodes:gpu[01-04]"
_PLAIN_REASON: Final = re.compile("[A-Za-z ,_]{1,120}")


@dataclass(frozen=True)
class QueueEntry:
    """A batch job as squeue shows it. state: such as PENDING. reason: why it is pending."""

    state: str
    reason: str

    @property
    def has_ended(self) -> bool:
        """Whether none of its processes is left."""
        return self.state in _ENDED

    @property
    def public_reason(self) -> str:
        """The reason without names of nodes, for the hub; "" if there is none."""
        reason = _NODE_LIST.sub("", self.reason)
        return reason if _PLAIN_REASON.fullmatch(reason) and reason != "None" else ""


@dataclass(frozen=True)
class Needs:
    """What a task needs of its node. data: for each folder, whether it must have content. probe: see `engines.probe`."""

    data: Mapping[Path, bool]
    written_folders: Sequence[Path]
    has_gpus: bool
    probe: Invocation


def list_options(settings: Slurm, resources: Resources) -> list[str]:
    """Return the options of sbatch for a task. Only amounts come from the job."""
    cpus = resources.limit(CPU) or resources.request(CPU) or settings.cpus
    memory_bytes = resources.limit(MEMORY) or resources.request(MEMORY) or float(number(settings.memory or "0"))
    gpus = int(resources.request(GPU))
    options = {
        "--partition": settings.partition,
        "--account": settings.account,
        "--time": settings.time_limit_minutes,
        "--cpus-per-task": math.ceil(cpus),
        "--mem": f"{math.ceil(memory_bytes / _MIB)}M" if memory_bytes else None,
        "--gres": f"{settings.gres}:{gpus}" if gpus else None,
    }
    return [*(f"{option}={value}" for option, value in options.items() if value), *settings.options]


def find_clusters(options: Sequence[str]) -> str:
    """Return the clusters to which these options of sbatch submit; "" for the local one."""
    named = [option.partition("=")[2] for option in options if option.startswith(("--cluster=", "--clusters="))]
    return named[-1] if named else ""


def write_scripts(folder: Path, settings: Slurm, invocation: Invocation, needs: Needs | None = None) -> None:
    """Write the scripts of a batch job. Slurm stores the first, so only the second has the job's variables.

    That one starts without Slurm's variables, from which PyTorch and Lightning would take ranks and numbers of GPUs,
    and without those with which a cluster's modules add mounts to Apptainer.
    """
    place = shlex.quote(str(folder))
    scripts = {_RUN: _list_run_lines(invocation)}
    checks = []
    diagnosis = []
    if needs is not None:
        scripts[_PROBE] = _list_run_lines(needs.probe)
        checks = list(_list_checks(needs))
        unclear = "|".join(map(str, faults.UNCLEAR_EXIT_CODES))
        probing = f"case $code in {unclear}) fedjob_run {_PROBE} || fedjob_fault {_MARKERS[faults.ENGINE]} ;; esac"
        diagnosis = ["if [ $code != 0 ]; then", *checks, probing, "fi"]
    scripts[_SCRIPT] = [
        "#!/bin/bash -l",
        f"cd {place} && mkdir {STARTED} || exit 1",  # a second submission would not run the task again
        *settings.setup,
        f'fedjob_fault() {{ touch {place}/"$1"; exit 1; }}',
        'fedjob_run() { env -i PATH="$PATH" HOME="$HOME" LD_LIBRARY_PATH="${LD_LIBRARY_PATH-}"'
        f' GPUS="${{CUDA_VISIBLE_DEVICES-}}" CPUS="${{SLURM_CPUS_ON_NODE-}}" /bin/sh {place}/"$1"; }}',
        *checks,
        f"code=0; fedjob_run {_RUN} || code=$?",
        *diagnosis,
        f"cd {place} && echo $code >{EXIT_FILE}.new && mv {EXIT_FILE}.new {EXIT_FILE}; exit $code",
    ]
    invocation.write_files()
    for name, lines in scripts.items():
        (folder / name).write_text("\n".join([*lines, ""]), encoding="utf-8")


def _list_checks(needs: Needs) -> Iterator[str]:
    """Yield the commands that end a batch job on a faulty node: before the script, and again if that has failed."""
    for path, needs_content in needs.data.items():
        listing = f"ls -{'A' if needs_content else 'a'}U {shlex.quote(str(path))}/"
        yield f'[ "$({listing} | head -n 1)" ] || fedjob_fault {_MARKERS[faults.DATA]}'
    for path in needs.written_folders:
        # Unlinked before it is filled, so that no kill leaves it behind.
        opening = f'file=$(mktemp -p {shlex.quote(str(path))}) && exec >>"$file" && rm -f "$file"'
        yield f"({opening} && head -c {LEAST_FREE_BYTES} /dev/zero) || fedjob_fault {_MARKERS[faults.DISK]}"
    if needs.has_gpus:
        yield f"! command -v nvidia-smi >/dev/null || nvidia-smi -L >/dev/null || fedjob_fault {_MARKERS[faults.GPU]}"


def _list_run_lines(invocation: Invocation) -> list[str]:
    return [
        *(f"export {name}={shlex.quote(value)}" for name, value in invocation.variables.items()),
        f'export {VARIABLE_PREFIX}CUDA_VISIBLE_DEVICES="$GPUS"',
        f'export {VARIABLE_PREFIX}{CPUS_VARIABLE}="$CPUS"',  # not every cluster confines a job to its allocation
        f'export PATH="$PATH":{shlex.quote(os.environ.get("PATH", ""))}',  # for an Apptainer that only the service finds
        f"exec {shlex.join(invocation.arguments)}",
    ]


async def submit(name: str, folder: Path, log: Path, options: list[str]) -> None:
    """Submit the batch job whose scripts are in a folder. After an error, it may exist all the same."""
    fixed = [
        f"--job-name={name}",
        "--nodes=1",
        "--ntasks=1",
        "--no-requeue",
        "--export=NONE",
        "--open-mode=append",  # a task keeps its log if it is submitted again
        f"--chdir={folder}",
        f"--output={log}",
        f"--error={log}",
    ]
    await call("sbatch", *options, *fixed, str(folder / _SCRIPT))  # the last of two options counts


async def look_up(name: str, clusters: str) -> QueueEntry | None:
    """Return the batch job with a name. None if Slurm has none, as some minutes after its end."""
    # --all includes hidden partitions.
    listed = await call("squeue", "--noheader", "--all", "--states=all", *_select(name, clusters), "--format=%T|%r")
    entries = [QueueEntry(*line.strip().split("|", 1)) for line in listed.splitlines() if "|" in line]
    return min(entries, key=lambda entry: entry.has_ended, default=None)


async def cancel(name: str, clusters: str) -> None:
    """Cancel the batch job with a name, if there is one. Its processes end a moment later."""
    await call("scancel", *_select(name, clusters))


def read_exit_code(folder: Path) -> int | None:
    """Return the exit code that a batch job has recorded, None without one. Raises OSError."""
    if EXIT_FILE not in {path.name for path in folder.iterdir()}:  # unlike a lookup, a listing refreshes NFS's cache
        return None
    text = (folder / EXIT_FILE).read_text(encoding="ascii").strip()
    return int(text) if text.isdecimal() else None


def read_fault(folder: Path) -> str:
    """Return the fault that a batch job has found on its node, "" for none."""
    return next((fault for fault, name in _MARKERS.items() if exists(folder / name)), "")


async def find_enforced() -> frozenset[str]:
    """Return the resources to whose allocation Slurm confines a batch job."""
    lines = (await call("scontrol", "show", "config")).lower().splitlines()
    settings = {name.strip(): value.strip() for name, _, value in (line.partition("=") for line in lines)}
    plugins = settings.get("taskplugin", "")
    has_cgroups = "cgroup" in plugins
    kills_on_overuse = "overmemorykill" in settings.get("jobacctgatherparams", "").split(",")
    enforced = {
        CPU: "affinity" in plugins or (has_cgroups and settings.get("constraincores") == "yes"),
        MEMORY: kills_on_overuse or (has_cgroups and settings.get("constrainramspace") == "yes"),
    }
    return frozenset(name for name, is_enforced in enforced.items() if is_enforced)


def _select(name: str, clusters: str) -> list[str]:
    return [f"--name={name}", f"--user={os.getuid()}", *([f"--clusters={clusters}"] if clusters else [])]
