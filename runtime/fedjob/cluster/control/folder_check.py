"""The check of a job's code for `fedjob validate`, which does not know how the code will reach the sites."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from ...api import FederatedJob
from ...jobfile.code_check import Finding, check_files
from ...jobfile.job_folder import walk
from .manifest import list_requirement_files


def check_folder(job: FederatedJob, path: Path) -> list[Finding]:
    """Return the findings in the job's own files, or else in the Python files beside the job file."""
    folder = path.resolve().parent
    files = job.spec.trainer.files or dict(_read_python_files(folder))
    trainer = job.spec.trainer.model_copy(update={"files": files})
    findings = check_files(job.spec.model_copy(update={"trainer": trainer}))
    will_have_image = bool(list_requirement_files(folder))
    kept = []
    for finding in findings:
        is_resolved_by_image = finding.subject == "Package" and will_have_image
        is_reported_elsewhere = finding.subject == "Workflow"
        if not (is_resolved_by_image or is_reported_elsewhere):
            # `submit --files` may still add a missing file.
            kept.append(replace(finding, is_fatal=finding.is_fatal and finding.subject == "Syntax"))
    return kept


def _read_python_files(folder: Path) -> Iterator[tuple[str, str]]:
    for name in walk(folder):
        if name.endswith(".py") and (folder / name).is_file():
            try:
                yield name, (folder / name).read_bytes().decode(errors="surrogateescape")
            except OSError:
                yield name, ""  # it exists, which is all that is known
