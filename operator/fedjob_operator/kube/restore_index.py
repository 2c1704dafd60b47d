"""The cache's index of what a restore or a deletion leaves: claims without an owner, and the jobs that adopt or await them."""

from __future__ import annotations

from dataclasses import dataclass, field

from fedjob.api.v1alpha1.adoption import awaited_claim, ignored_claims, job_uid

from .. import names
from ..resources.claim import Claim
from ..resources.observed import Raw

Name = tuple[str, str]  # namespace and name


@dataclass(frozen=True, slots=True)
class _Job:
    """A FederatedJob. uid: see `job_uid`. rank: of two jobs with that UID, the lower one keeps it."""

    uid: str
    is_adopted: bool
    rank: tuple[bool, str, Name]
    awaited: str
    ignored: frozenset[str]


@dataclass
class RestoreIndex:
    """Follows every FederatedJob and every claim of the store."""

    _jobs: dict[Name, _Job] = field(default_factory=dict)
    _by_uid: dict[str, set[Name]] = field(default_factory=dict)
    _awaiting: set[Name] = field(default_factory=set)  # jobs
    _unowned: dict[Name, dict[str, Claim]] = field(default_factory=dict)  # claims by their job, then by their name
    _job_of_claim: dict[Name, Name] = field(default_factory=dict)

    def put_job(self, name: Name, raw: Raw) -> None:
        """Note a FederatedJob as it is now."""
        self.drop_job(name)
        uid, metadata = job_uid(raw), raw["metadata"]
        is_adopted = uid != metadata["uid"]
        rank = is_adopted, metadata.get("creationTimestamp") or "", name
        job = self._jobs[name] = _Job(uid, is_adopted, rank, awaited_claim(raw), ignored_claims(raw))
        self._by_uid.setdefault(uid, set()).add(name)
        if job.awaited and not is_adopted:
            self._awaiting.add(name)

    def drop_job(self, name: Name) -> None:
        """Forget a FederatedJob."""
        self._awaiting.discard(name)
        job = self._jobs.pop(name, None)
        if job is not None and (others := self._by_uid.pop(job.uid) - {name}):
            self._by_uid[job.uid] = others

    def put_claim(self, name: Name, claim: Claim) -> None:
        """Note a claim as it is now. One with an owner is in use, or about to be collected as garbage."""
        self.drop_claim(name)
        if claim.is_adoptable and not claim.owner:
            job = self._job_of_claim[name] = name[0], claim.job
            self._unowned.setdefault(job, {})[claim.name] = claim

    def drop_claim(self, name: Name) -> None:
        """Forget a claim."""
        if (job := self._job_of_claim.pop(name, None)) is not None:
            del self._unowned[job][name[1]]
            if not self._unowned[job]:
                del self._unowned[job]

    def list_unowned_claims(self, job: Name) -> list[Claim]:
        """Return the claims that jobs of this name have left."""
        return list(self._unowned.get(job, {}).values())

    def find_job(self, name: Name) -> tuple[str, str]:
        """Return the UID under which a job runs, and the claim that it awaits; two "" if it does not exist."""
        job = self._jobs.get(name)
        return (job.uid, job.awaited) if job else ("", "")

    def find_holder(self, uid: str) -> Name | None:
        """Return the job that runs under a UID. Two may have adopted it at the same moment; one of them keeps it."""
        return min(self._by_uid.get(uid, ()), key=lambda name: self._jobs[name].rank, default=None)

    def find_adopter(self, uid: str) -> Name | None:
        """Return the job that has adopted a UID, None if there is none."""
        holder = self.find_holder(uid)
        return holder if holder is not None and self._jobs[holder].is_adopted else None

    def select_adoptable(self, uids: set[str]) -> set[str]:
        """Return the UIDs that no job has, but that one may yet adopt: their claim was restored, or is awaited."""
        left = set()
        for name, claims in self._unowned.items():
            ignored = self._jobs[name].ignored if name in self._jobs else frozenset()
            restored = (claim for claim in claims.values() if not claim.is_original)
            left |= {claim.job_uid for claim in restored if claim.name not in ignored}
        awaited = {self._jobs[name].awaited.rpartition("-")[2] for name in self._awaiting}  # see `names.base`
        return {uid for uid in uids - self._by_uid.keys() if uid in left or names.digest(uid) in awaited}
