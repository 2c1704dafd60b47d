"""Processes are started in few places: each has an owner that ends them, and a subreaper or a deadline for when the owner dies."""

from __future__ import annotations

import ast

import pytest

from harness.sources import nodes, offenders

STARTERS = {
    "runtime/fedjob/transport/objects/checkpoint_folder.py": "the conversion of a checkpoint, which is waited for",
    "runtime/fedjob/results/export/contents.py": "the script of --convert, which is waited for",
    "runtime/fedjob/training/bridge/trainer.py": "the trainer, behind the subreaper",
    "runtime/fedjob/client/script_log/relay.py": "the script, which it waits for, and which ends with its container",
    "runtime/fedjob/client/process/workers.py": "nothing: it chooses how the script starts its workers",
    "runtime/fedjob/client/process/gpu_driver.py": "the probe of the driver, which is waited for and has a deadline",
    "runtime/fedjob/client/process/gpu_check.py": "a Python that asks PyTorch for its GPUs, which is waited for",
    "runtime/fedjob/training/launch/__init__.py": "the script, which replaces it",
    "runtime/fedjob/cli/image/engine.py": "the container engine, which is waited for and ended with the command",
    "runtime/fedjob/cli/image/install.py": "pip, inside a build, which the engine ends",
    "runtime/fedjob/results/trackers/companion.py": "the copy to trackers, which has a deadline once its stdin closes",
    "runtime/fedjob/local/debug_run.py": "the process of --debug, which is waited for and dies with its parent",
    "runtime/fedjob/local/supervisor.py": "server and scripts, each behind the subreaper",
    "runtime/fedjob/local/gpus.py": "nvidia-smi, which is waited for and has a deadline",
    "runtime/fedjob/local/standby.py": "the first server, which dies with the command",
    "runtime/fedjob/local/subreaper.py": "what it watches, and ends with all that came of it",
    "runtime/fedjob/local/pool/forks.py": "the fork server, which ends when its socket closes",
    "runtime/fedjob/local/pool/fork_server.py": "sites, whose subreaper it is",
    "runtime/fedjob/local/pool/preload.py": "a fork that exits at once",
    "runtime/fedjob/training/dp_sgd/fork.py": "a copy of the script, which is waited for and dies with it",
    "runtime/fedjob/sidecar/supervisor.py": "senders, which it kills, and which end with its container",
    "runtime/fedjob/local/scripts.py": "the first model's code, which is waited for and has a deadline",
    "runtime/fedjob/per_task/runners.py": "the script, behind the subreaper",
    "operator/fedjob_site/cli/joining.py": "the service, which replaces the command",
    "operator/fedjob_site/cli/job_files.py": "the reader of outputs, which is killed when the copy ends",
    "operator/fedjob_site/cli/rehearsal.py": "the trial, which ends when its input closes",
    "operator/fedjob_site/pod_trial.py": "the trial's shell script, which is waited for and ends with the pod",
    "operator/fedjob_site/systemd.py": "commands of systemd, each with a deadline",
    "operator/fedjob_site/engines/programs.py": "commands of engines and Slurm, each with a deadline",
    "operator/fedjob_site/folders.py": "du, chmod and rm, which end by themselves",
    "operator/fedjob_site/launcher/supervised.py": "a supervisor, which outlives the service on purpose",
    "operator/fedjob_site/launcher/supervisor.py": "the engine, which it ends; the launcher ends what a killed one leaves",
    "operator/fedjob_site/rehearsal/containers.py": "the first model's container, which is waited for and has a deadline",
    "operator/fedjob_site/rehearsal/foreground.py": "commands that clean up, each with a deadline",
    "operator/fedjob_site/service.py": "itself, with new settings; the console, which ends when its input closes",
}
_OF_OS = ("exec", "fork", "popen", "posix_spawn", "spawn", "startfile", "system")
_CALLS = {"Popen", "create_subprocess_exec", "create_subprocess_shell", "check_call", "check_output", "getoutput"}


def starts(source: str) -> list[str]:
    """Expressions that start a process, or a pool of them."""
    found = []
    for node in nodes(source):
        if isinstance(node, ast.Import | ast.ImportFrom):
            modules = [getattr(node, "module", "") or "", *(alias.name for alias in node.names)]
            found += [m for m in modules if m.partition(".")[0] == "multiprocessing" or m == "ProcessPoolExecutor"]
        if not isinstance(node, ast.Call):
            continue
        owner, _, name = ast.unparse(node.func).rpartition(".")
        of_os = owner == "os" and name.startswith(_OF_OS)
        if (
            of_os
            or name in _CALLS
            or (owner, name) in {("subprocess", "run"), ("subprocess", "call"), ("pty", "spawn")}
        ):
            found.append(f"{owner}.{name}")
    return found


def test_only_those_that_see_to_their_end_start_processes() -> None:
    assert offenders(starts).keys() == STARTERS.keys()


@pytest.mark.parametrize(
    "planted",
    [
        "subprocess.Popen(command)",
        "subprocess.run(command)",
        "os.fork()",
        "os.execvp(a, b)",
        "os.posix_spawn(a, b, c)",
        "import multiprocessing",
        "from multiprocessing.pool import Pool",
        "from concurrent.futures import ProcessPoolExecutor",
        "await asyncio.create_subprocess_exec(a)",
    ],
)
def test_a_new_place_is_found(planted: str) -> None:
    assert starts(planted)


@pytest.mark.parametrize("innocent", ["workflow.run()", "import threading", "os.path.join(a)", "os.kill(pid, 9)"])
def test_nothing_else_is_taken_for_one(innocent: str) -> None:
    assert not starts(innocent)
