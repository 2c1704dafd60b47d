"""A file is written in few places: what must outlive a loss of power goes through `files`, the rest is said here."""

from __future__ import annotations

import ast

import pytest

from harness.sources import nodes, offenders

WRITERS = {
    "runtime/fedjob/databases/snapshot.py": "an empty lock; the snapshot is synced, and verified before each use",
    "runtime/fedjob/databases/__main__.py": "a termination message; without it, the site verifies the snapshot again",
    "runtime/fedjob/pretrained/bundle.py": "a base model, which is verified before each use",
    "runtime/fedjob/pretrained/fetch.py": "chunks of a base model: each has a digest, and what is damaged is asked again",
    "runtime/fedjob/pretrained/source.py": "a temporary copy for the scripts of a local run",
    "runtime/fedjob/pretrained/cache.py": "verified before each use, and downloaded again if damaged",
    "runtime/fedjob/base/files.py": "forced to disk before it takes its name",
    "runtime/fedjob/server/final_model.py": "the published model, which `model_files.place` forces to disk",
    "runtime/fedjob/server/script_logs.py": "lines for people to read; a torn one is skipped",
    "runtime/fedjob/server/initial_file.py": "an arriving model: synced and checked by its digest before it takes its name",
    "runtime/fedjob/server/inputs.py": "a model, synced before its digest is reported; the termination message",
    "runtime/fedjob/server/__main__.py": "the termination message, for a process that lives",
    "runtime/fedjob/telemetry/tracker_condition.py": "for a process that lives",
    "runtime/fedjob/cluster/downloads/mirror.py": "a temporary copy",
    "runtime/fedjob/cluster/volumes/volume_copy.py": "an archive, forced to disk before the backup's index names it",
    "runtime/fedjob/cluster/volumes/volume_archive.py": "a restored volume, forced to disk before its claim can be adopted",
    "runtime/fedjob/server/state/journal.py": "for a process that is killed; a loss of power costs answers, which are asked again",
    "runtime/fedjob/telemetry/records.py": "history is forced to disk with the state (`checkpoint`); the status is written again at once",
    "runtime/fedjob/transport/objects/partial.py": "chunks of an answer: each has a digest, and what is damaged is asked again",
    "runtime/fedjob/server/download_deltas.py": "a cache for one process; sites verify each chunk by its digest",
    "runtime/fedjob/transport/objects/enclosed.py": "answers that the journal names by digest; what is damaged is asked again",
    "runtime/fedjob/transport/objects/page_cache.py": "empty files, for others to overwrite",
    "runtime/fedjob/client/link/delta_base.py": "a cache, whose damage fails the digests of decoded chunks",
    "runtime/fedjob/client/messages.py": "a site's kept state, for a process that is killed",
    "runtime/fedjob/transport/objects/model_files.py": "a published model and its twins, forced to disk before it takes its name",
    "runtime/fedjob/results/export/directory.py": "copies of a run's files, forced to disk before they take their names",
    "runtime/fedjob/results/export/contents.py": "a temporary copy",
    "runtime/fedjob/results/export/source.py": "a temporary copy",
    "runtime/fedjob/client/observers/outputs.py": "the termination message; an earlier model gets another name",
    "runtime/fedjob/cluster/sites/output_files.py": "copies of what a site's claim has",
    "runtime/fedjob/client/process/first_error.py": "the termination message, for a supervisor that lives",
    "runtime/fedjob/client/outbound/audit.py": "in a cluster, forced to disk before the data leaves; a torn line is dropped",
    "runtime/fedjob/privacy/differential_privacy/site/noised_updates.py": "synced before the record that names them, and before they leave",
    "runtime/fedjob/client/observers/restart.py": "a hint, whose loss costs at most a warning",
    "runtime/fedjob/client/outbound/folder_lock.py": "a lock",
    "runtime/fedjob/client/outbound/kept_state.py": "a site's state, forced to disk before its result is sent",
    "runtime/fedjob/client/peers/held_files.py": "models at a site: named by digest, forced to disk before the job relies on them",
    "runtime/fedjob/hf/round.py": "counters of a trainer, for the call that follows",
    "runtime/fedjob/training/shards.py": "the state of a rank, forced to disk before the result is sent",
    "runtime/fedjob/training/dp_sgd/fork.py": "a pipe",
    "runtime/fedjob/training/dp_sgd/isolation.py": "/dev/null",
    "runtime/fedjob/api/config.py": "of a run that is being started",
    "runtime/fedjob/local/site_folder.py": "of a run that is being started",
    "runtime/fedjob/server/state/attempts.py": "a former result gets another name; repeated until the attempt is on disk",
    "runtime/fedjob/local/processes.py": "of a run that is being started: a lock, an empty file",
    "runtime/fedjob/server/best_model.py": "synced before its record names it",
    "runtime/fedjob/results/report/layout.py": "a page that the next report makes again",
    "runtime/fedjob/telemetry/stored_report.py": "a temporary copy",
    "runtime/fedjob/results/trackers/__main__.py": "a pipe",
    "runtime/fedjob/results/trackers/companion.py": "a log",
    "runtime/fedjob/training/bridge/folder.py": "a lock",
    "runtime/fedjob/results/trackers/sink.py": "a lock",
    "runtime/fedjob/results/trackers/tensorboard_sink.py": "a copy of a run, which goes on after its last whole record",
    "runtime/fedjob/results/trackers/wandb_sink.py": "the record of offline runs; without it they are written again",
    "runtime/fedjob/local/supervisor.py": "logs",
    "runtime/fedjob/server/standby.py": "a log",
    "runtime/fedjob/local/debug/output.py": "logs",
    "operator/fedjob_site/rehearsal/containers.py": "a file that only this run reads",
    "operator/fedjob_site/rehearsal/foreground.py": "a file that only this run reads",
    "runtime/fedjob/local/debug_run.py": "a file that only this run reads",
    "runtime/fedjob/client/process/local_exit.py": "a file that only this run reads",
    "runtime/fedjob/local/task_directory.py": "a copy that every task makes again, and the script's own files",
    "runtime/fedjob/local/pool/forks.py": "a log",
    "runtime/fedjob/local/pool/fork_server.py": "logs, and a file that only this run reads",
    "runtime/fedjob/local/pool/import_log.py": "a file that only this run reads",
    "runtime/fedjob/local/pool/turn_server.py": "pipes",
    "runtime/fedjob/client/process/turn.py": "pipes",
    "runtime/fedjob/trust/security/handshake_log.py": "the terminal",
    "runtime/fedjob/training/launch/code_copy.py": "a copy that every start makes again",
    "runtime/fedjob/cli/image/build.py": "secrets of a build, in a temporary folder",
    "runtime/fedjob/cli/image/context.py": "the context of a build, in a temporary folder",
    "runtime/fedjob/cli/image/install.py": "inside a build, which is repeated if it fails",
    "runtime/fedjob/cli/new/project.py": "copies of a template",
    "runtime/fedjob/cli/sign.py": "a new private key, synced before its public key is printed",
    "runtime/fedjob/base/terminal.py": "/dev/null",
    "runtime/fedjob/cluster/downloads/records.py": "copies of what a cluster has",
    "runtime/fedjob/cluster/downloads/results.py": "copies of what a cluster has",
    "runtime/fedjob/cluster/volumes/download.py": "a copy of what a cluster has, checked by its digest",
    "operator/fedjob_operator/crds/generate.py": "the resource definitions, for the repository",
    "runtime/fedjob/client/ranks/task_folder.py": "logged values and warnings; a torn line is not taken",
    "runtime/fedjob/per_task/runners.py": "the standard error",
    "operator/fedjob_site/home.py": "a lock",
    "operator/fedjob_site/stopping.py": "a marker; without it, a container is removed again",
    "operator/fedjob_site/pod_trial.py": "a termination message, and temporary files",
    "operator/fedjob_site/trial.py": "an empty image, in a temporary folder",
    "operator/fedjob_site/engines/apptainer.py": "an image, synced before it takes its name",
    "operator/fedjob_site/engines/engine.py": "of a container that is being started",
    "operator/fedjob_site/launcher/cleanup.py": "a marker; without it, the wait starts again",
    "operator/fedjob_site/launcher/pod_run.py": "the termination message, for a service that lives",
    "operator/fedjob_site/launcher/supervised.py": "of a container, which a loss of power ends too",
    "operator/fedjob_site/launcher/supervisor.py": "a log, and an exit code without which the container counts as lost",
    "operator/fedjob_site/slurm/batches.py": "written again for each container",
    "operator/fedjob_site/slurm/commands.py": "scripts of a batch job, which fails without them and is repeated",
}
_METHODS = {"write_text", "write_bytes", "touch", "rename"}


def writes(source: str) -> list[str]:
    """Expressions that make, change or name a file."""
    found = []
    for node in nodes(source):
        if not isinstance(node, ast.Call):
            continue
        owner, _, name = ast.unparse(node.func).rpartition(".")
        values = [*node.args, *(k.value for k in node.keywords)]
        modes = [v.value for v in values if isinstance(v, ast.Constant) and isinstance(v.value, str)]
        opened = name in ("open", "fdopen") and (
            any(set(mode) & set("wax+") and len(mode) <= 3 for mode in modes)
            or any(flag in ast.unparse(v) for v in values for flag in ("O_WRONLY", "O_RDWR", "O_CREAT"))
        )
        moved = owner in ("os", "shutil") and name in ("replace", "rename", "link", "copyfile", "copy", "move")
        if opened or moved or name in _METHODS:
            found.append(ast.unparse(node.func))
    return found


def test_files_are_written_only_where_it_is_said_what_becomes_of_them_when_power_is_lost() -> None:
    assert offenders(writes).keys() == WRITERS.keys()


@pytest.mark.parametrize(
    "planted",
    [
        "path.write_text(text)",
        "open(path, 'w')",
        "path.open(mode='ab')",
        "os.open(path, os.O_RDWR | os.O_CREAT)",
        "os.fdopen(fd, 'wb')",
        "os.replace(a, b)",
        "temporary.rename(path)",
        "shutil.copyfile(a, b)",
        "(folder / name).touch()",
    ],
)
def test_a_new_place_is_found(planted: str) -> None:
    assert writes(planted)


@pytest.mark.parametrize("innocent", ["path.open('rb')", "os.open(path, os.O_RDONLY)", "text.replace('a', 'b')"])
def test_nothing_else_is_taken_for_one(innocent: str) -> None:
    assert not writes(innocent)
