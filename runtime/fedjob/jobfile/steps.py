"""A job file with several YAML documents: the steps of a study, in the order in which they run.  PURE"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NoReturn

from fedjob.api import FederatedJob, Study
from fedjob.api.limits import STEPS
from fedjob.jobfile.errors import JobFileError, Problem, shown
from fedjob.jobfile.load import loads, validate
from fedjob.jobfile.overrides import Override
from fedjob.jobfile.parse import READERS, read_yaml, split_documents

_CONTENT: Final = re.compile(r"^(--- +)?[ \t]*(?!---|\.\.\.)[^#%\s]", re.MULTILINE)
_FOR_ONE_JOB: Final = re.compile(r"(?P<job>[a-z][-a-z0-9]*):(?P<field>.+)")
# What sets one step apart from the others. `--set` changes these fields in the last job, and all others in every job.
_OF_ONE_STEP: Final = re.compile(r"metadata\.name|(spec\.)?(workflow|model|inputs|privacy|accept|trainer\.command)\b.*")
_DESCRIPTION: Final = {"title", "purpose", "ethics_reference"}

Step = tuple[str, list[Override]]
"""The text of one job, and the overrides that apply to it."""


def split_jobs(text: str, source: str) -> list[str]:
    """Return the text of each job in a file. Lines keep their numbers. Raises JobFileError."""
    if READERS.get(Path(source).suffix.lower()) is not read_yaml:
        return [text]
    texts = [each for each in split_documents(text, source) if _CONTENT.search(each)]
    if len(texts) > STEPS.value:
        _reject(source, f"has {len(texts)} jobs, expected at most {STEPS.value}; split the study")
    return texts if len(texts) > 1 else [text]


def split_steps(text: str, source: str, overrides: Sequence[Override]) -> list[Step]:
    """Return the jobs of a file, each with its overrides. Raises JobFileError."""
    texts = split_jobs(text, source)
    if len(texts) == 1:
        return [(text, list(overrides))]
    names = [_read_name(each, source) for each in texts]
    steps: list[Step] = [(each, []) for each in texts]
    for override in overrides:
        if found := _FOR_ONE_JOB.fullmatch(override.field):
            if found["job"] not in names:
                _reject(override.origin, f"{source} has no job {found['job']}, expected one of {', '.join(names)}")
            steps[names.index(found["job"])][1].append(override._replace(field=found["field"]))
            continue
        for _, own in steps[-1:] if _OF_ONE_STEP.fullmatch(override.field) else steps:
            own.append(override)
    return steps


def _read_name(text: str, source: str) -> str:
    """Return a job's name before it is valid, as an override may supply a field that it lacks."""
    match read_yaml(text, source)[0]:
        case {"metadata": {"name": str(name)}}:
            return name
        case _:
            return loads(text, source).metadata.name


def join_steps(jobs: Sequence[FederatedJob], source: str) -> Callable[[FederatedJob], FederatedJob]:
    """Return the function that makes one of these jobs, or a variant of the last, a step of their study.

    Any of the jobs may describe the study. Raises JobFileError, and so does the function.
    """
    if len(jobs) == 1:
        return lambda job: job
    names = tuple(job.metadata.name for job in jobs)
    for name in names:
        if names.count(name) > 1:
            _reject(source, f"has several jobs named {name}; give each its own metadata.name")
    if len({job.metadata.namespace for job in jobs}) > 1:
        _reject(source, "has jobs with different values of metadata.namespace; set the same in all, or in none")
    description = _merge_descriptions(jobs, source)

    def join(job: FederatedJob) -> FederatedJob:
        own = job.spec.study
        if own and own.steps not in (None, names):
            _reject(source, f"spec.study.steps of {job.metadata.name} are not the jobs of this file; remove the field")
        scope = {"scope": own.scope} if own and own.scope else {}
        study = Study.model_validate({**description, **scope, "steps": names})
        step = job.model_copy(update={"spec": job.spec.model_copy(update={"study": study})})
        validate(step.model_dump(mode="json", exclude_none=True), source, defaults_version=None)  # for their order
        return step

    return join


def _merge_descriptions(jobs: Sequence[FederatedJob], source: str) -> dict[str, str]:
    merged: dict[str, str] = {}
    for study in filter(None, (job.spec.study for job in jobs)):
        for field, text in study.model_dump(include=_DESCRIPTION, exclude_none=True).items():
            if merged.setdefault(field, text) != text:
                both = f"{shown(merged[field])} and {shown(text)}"
                _reject(source, f"spec.study.{field}: got {both}, expected one study; describe it in only one job")
    return {"title": jobs[-1].metadata.name, **merged}


def _reject(source: str, message: str) -> NoReturn:
    raise JobFileError(source, [Problem(message)])
