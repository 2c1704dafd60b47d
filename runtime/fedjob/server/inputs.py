"""The inputs of a job in its run directory: their arrival from an earlier job, and their way to the sites.

`python -m fedjob.server.inputs WORKFLOW SOURCE TARGET REPORT` copies the results in the run directory SOURCE. It
writes the name of TARGET, their digest and their size to the file REPORT.
"""

from __future__ import annotations

import logging
import shutil
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from ..algorithms import WORKFLOWS
from ..api.config import ServerConfig
from ..base.files import atomic_write, exists, make_folder, sync_file, sync_folder
from ..errors import ConfigError
from ..pretrained.bundle import Bundle
from ..pretrained.inputs import InputBundle
from ..telemetry.records import HISTORY_FILE, INPUTS_FOLDER, STATUS_FILE, Status, read_history, read_status
from ..transport.objects.tensor_file import TensorFile, file_digest
from .final_model import MODEL_FILE
from .initial_file import EXIT_DAMAGED

log = logging.getLogger("fedjob.server")


def main() -> int:
    """Copy the results that the command line names; return the exit code."""
    workflow_type, source, target, report = sys.argv[1:]
    try:
        digest, size_bytes = copy_results(workflow_type, Path(source), Path(target))
    except ConfigError as e:
        sys.stderr.write(f"{e}\n")
        return EXIT_DAMAGED
    Path(report).write_text(f"{Path(target).name} {digest} {size_bytes}", encoding="ascii")
    return 0


def copy_results(workflow_type: str, source: Path, target: Path) -> tuple[str, int]:
    """Fill a directory with what any site may have of a complete job; return the digest and size of these files.

    source: that job's run directory. Raises OSError, and ConfigError with a clause about the job.
    """
    try:
        status = read_status(source / STATUS_FILE)
        if status is None:
            raise ValueError(f"{STATUS_FILE} is missing")
        texts = _render_pooled_results(workflow_type, source, status)
    except ValueError as e:
        raise ConfigError(f"has damaged results: {e}; restore them, or run that job again") from e
    if not (texts or status.model.digest):
        raise ConfigError("has neither pooled results nor a global model at its server; name another job")

    shutil.rmtree(target, ignore_errors=True)
    make_folder(target)
    for name, text in texts.items():
        atomic_write(target / name, text.encode())
    if status.model.digest:
        _copy_model(source / MODEL_FILE, target / MODEL_FILE, status.model.digest)
    sync_folder(target)
    bundle = InputBundle.of_directory(target)
    return bundle.compute_digests().base, bundle.size


def _render_pooled_results(workflow_type: str, source: Path, status: Status) -> Mapping[str, str]:
    algorithm = WORKFLOWS.get(workflow_type)
    if algorithm is None or algorithm.pooled_results is None:
        return {}
    history = read_history(source / HISTORY_FILE)
    if len(history) < max(status.progress.completed_rounds, 1):
        raise ValueError(f"{HISTORY_FILE} lacks rounds")
    return algorithm.pooled_results(history, [site.name for site in status.sites])


def _copy_model(source: Path, target: Path, digest: str) -> None:
    if not exists(source):
        raise ConfigError(f"has lost its {source.name}; restore it, or run that job again")
    InputBundle.check_sizes({target.name: source.stat().st_size})
    shutil.copyfile(source, target)
    sync_file(target)
    if (found := file_digest(target)) != digest:
        raise ConfigError(f"has a damaged model: digest {found}, expected {digest}; restore it, or run that job again")


@dataclass(frozen=True)
class _ServedInput(TensorFile):
    bundle: Bundle

    def bytes_at(self, offset: int, size: int) -> bytes:
        return self.bundle.read(offset, size)


def open_inputs(config: ServerConfig) -> dict[str, TensorFile | None]:
    """Return each input by its digest, as an object that sites download and verify. A lost one is None."""
    served: dict[str, TensorFile | None] = {}
    for pinned in config.inputs:
        digest = str(pinned.digest)
        directory = config.run / INPUTS_FOLDER / pinned.name
        try:
            bundle = InputBundle.of_directory(directory)
            served[digest] = _ServedInput(directory, bundle.layout, digest, b"", bundle)
        except (OSError, ConfigError) as e:
            log.warning("sites cannot download the input %s: %s", pinned.name, e)
            served[digest] = None
    return served


if __name__ == "__main__":
    sys.exit(main())
