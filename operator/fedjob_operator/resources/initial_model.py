"""What a job's status records of its initial model and its inputs, and the jobs that it waits for.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from fedjob.api.v1alpha1.inputs import AssignedInput
from fedjob.api.v1alpha1.study import find_step


@dataclass(frozen=True)
class InitialModel:
    """status.initialModel, or with a name and a size an entry of status.inputs.

    job, job_uid: the source of a copy. claim_uid: of the claim that has the files, else "".
    """

    digest: str = ""
    job: str = ""
    job_uid: str = ""
    claim_uid: str = ""
    name: str = ""
    size: int = 0

    @property
    def status(self) -> dict[str, Any]:
        """The fields that are known."""
        found = {"digest": self.digest, "job": self.job, "jobUid": self.job_uid, "claimUid": self.claim_uid}
        return {key: value for key, value in {**found, "name": self.name, "size": self.size}.items() if value}

    @property
    def assigned(self) -> AssignedInput:
        """An input as the server and the sites know it."""
        return AssignedInput.model_validate({key: value for key, value in self.status.items() if key != "claimUid"})


NO_INITIAL_MODEL = InitialModel()


def read_initial_model(job: Mapping[str, Any]) -> InitialModel:
    """Parse status.initialModel of a FederatedJob."""
    return _parse((job.get("status") or {}).get("initialModel") or {})


def read_inputs(job: Mapping[str, Any]) -> tuple[InitialModel, ...]:
    """Parse status.inputs of a FederatedJob."""
    return tuple(map(_parse, (job.get("status") or {}).get("inputs") or ()))


def _parse(told: Mapping[str, Any]) -> InitialModel:
    digest, job, job_uid, claim_uid, name = (
        str(told.get(key) or "") for key in ("digest", "job", "jobUid", "claimUid", "name")
    )
    return InitialModel(digest, job, job_uid, claim_uid, name, int(told.get("size") or 0))


def _list_sources(job: Mapping[str, Any]) -> dict[str, str]:
    """Return the job that each input of a FederatedJob comes from, by name, and under "" that of its initial model."""
    spec = job.get("spec") or {}
    sources = {each.get("name") or each["fromJob"]: each["fromJob"] for each in spec.get("inputs") or ()}
    initial = ((spec.get("model") or {}).get("initial") or {}).get("fromJob")
    return {"": initial, **sources} if initial else sources


def find_previous_step(job: Mapping[str, Any]) -> str:
    """Return the job before a FederatedJob in its study; "" if there is none, or if it copies from that one anyway."""
    steps = ((job.get("spec") or {}).get("study") or {}).get("steps") or ()
    position = find_step(steps, job["metadata"]["name"])
    previous = steps[position - 1] if position else ""
    return "" if previous in _list_sources(job).values() else previous


def list_earlier_jobs(job: Mapping[str, Any]) -> set[str]:
    """Return the names of the jobs that must be complete before a FederatedJob starts."""
    return {*_list_sources(job).values(), find_previous_step(job)} - {""}


def list_awaited_jobs(job: Mapping[str, Any]) -> frozenset[tuple[str, str]]:
    """Return the jobs that a FederatedJob still needs, each with its UID if only that very job will do, or else ""."""
    recorded = {(each.name, each.job): each for each in (read_initial_model(job), *read_inputs(job))}
    awaited = set()
    for name, source in _list_sources(job).items():
        known = recorded.get((name, source), NO_INITIAL_MODEL)
        if not known.claim_uid:
            awaited.add((source, "" if name else known.job_uid))
    has_had_server = ((job.get("status") or {}).get("server") or {}).get("run")
    if not has_had_server and (previous := find_previous_step(job)):
        awaited.add((previous, ""))
    return frozenset(awaited)
