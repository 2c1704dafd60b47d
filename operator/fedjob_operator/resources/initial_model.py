"""What a job's status records of the model of spec.model.initial.path or fromJob.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class InitialModel:
    """status.initialModel. job, job_uid: the source of a copy. claim_uid: of the claim that has the model, else ""."""

    digest: str = ""
    job: str = ""
    job_uid: str = ""
    claim_uid: str = ""

    @property
    def status(self) -> dict[str, str]:
        """The fields that are known."""
        found = {"digest": self.digest, "job": self.job, "jobUid": self.job_uid, "claimUid": self.claim_uid}
        return {key: value for key, value in found.items() if value}


NO_INITIAL_MODEL = InitialModel()


def read_initial_model(job: Mapping[str, Any]) -> InitialModel:
    """Parse status.initialModel of a FederatedJob."""
    told = (job.get("status") or {}).get("initialModel") or {}
    return InitialModel(*(str(told.get(key) or "") for key in ("digest", "job", "jobUid", "claimUid")))


def source_job(job: Mapping[str, Any]) -> str:
    """Return spec.model.initial.fromJob of a FederatedJob, "" without it."""
    return str((((job.get("spec") or {}).get("model") or {}).get("initial") or {}).get("fromJob") or "")


def awaited_job(job: Mapping[str, Any]) -> str:
    """Return the name of the job whose model a FederatedJob has yet to copy, "" for none."""
    name, known = source_job(job), read_initial_model(job)
    return "" if known.job == name and known.claim_uid else name
