"""The base model, the initial model and the inputs on their way to the server's volume.  PURE

Such a job gets its volume at once, and starts only when they are on it, so no deadline runs meanwhile. A command uploads
a file and then annotates the job. `earlier_jobs` copies the results of other jobs. Both name the claim by its UID: an
annotation may be copied to a new job, and an unused claim may be replaced.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from datetime import datetime

from fedjob.api import JobSpec
from fedjob.api.v1alpha1.base_model import Base
from fedjob.api.v1alpha1.names import BASE_ANNOTATION, upload_place

from ... import names
from ...resources.initial_model import InitialModel
from ...resources.observed import Observed
from ...resources.plan import Manifest, Plan
from ..common.conditions import FALSE, State
from ..common.diff import differing, soonest
from . import earlier_jobs, volume
from .earlier_jobs import CopyStep
from .manifests import server
from .manifests.server import ServerContext

_DIGEST = re.compile("[0-9a-f]{64}")


@dataclass(frozen=True)
class InitialStep(CopyStep):
    """The next step for the models and the inputs. Among `copies` is also an uploaded initial model."""

    apply: tuple[Manifest, ...] = ()

    @property
    def model(self) -> InitialModel:
        """What is known of the initial model."""
        return next((each for each in self.copies if not each.name), InitialModel())

    @property
    def inputs(self) -> tuple[InitialModel, ...]:
        """What is known of each input."""
        return tuple(each for each in self.copies if each.name)

    def added_to(self, plan: Plan) -> Plan:
        """Return a plan with this step."""
        planned = {manifest["kind"] for manifest in plan.apply}
        return replace(
            plan,
            apply=(*plan.apply, *(manifest for manifest in self.apply if manifest["kind"] not in planned)),
            create=(*plan.create, *self.create),
            delete=(*plan.delete, *self.delete),
            again=soonest(plan.again, self.again) if self.again else plan.again,
        )


def step(of: ServerContext, seen: Observed, now: datetime, *, served: bool, barred: State | None) -> InitialStep:
    """Return the next step. served: a server has been started. barred: why the job may not have its volume."""
    if served:
        return InitialStep((of.initial, *of.inputs), delete=earlier_jobs.delete_copy_jobs(seen))
    claim = _claim_uid(seen)
    found = InitialStep(**vars(earlier_jobs.step(of, seen, claim, now)))
    found = _with_base(_with_upload(found, of, seen, claim), of.job.spec.model.base, seen, claim)
    if not (found.waiting or found.refused) or not needs_volume(of.job.spec):
        return found
    if barred or found.refused:
        return replace(found, refused=barred or found.refused, create=())
    return replace(found, apply=tuple(differing(volume.applicable([server.volume_claim(of)], seen), seen.children)))


def needs_volume(spec: JobSpec) -> bool:
    """Return whether a model or an input must be on the server's volume before the job starts."""
    initial = spec.model.initial
    return bool(spec.model.base or spec.inputs) or (initial is not None and initial.object is None)


def _with_base(found: InitialStep, base: Base | None, seen: Observed, claim: str) -> InitialStep:
    """Return a step that also waits for the base model."""
    if base is None:
        return found
    if not base.is_pinned:
        fix = "submit the job with `fedjob submit`, or apply the output of `fedjob manifest`"
        return replace(found, refused=State(FALSE, "Invalid", f"spec.model.base: has no digest and size; {fix}"))
    notes = seen.job["metadata"].get("annotations") or {}
    if claim and notes.get(BASE_ANNOTATION) == f"{claim} {base.digest}":
        return found
    message = f"spec.model.base: {base.path or base.name} is not on the server's volume"
    return replace(found, waiting=found.waiting or State(FALSE, "WaitingForUpload", message))


def _claim_uid(seen: Observed) -> str:
    if seen.claim is None or not seen.claim.mountable:
        return ""
    place = (names.VOLUME_CLAIM.name, seen.claim.name)
    return next((child.uid for child in seen.children if (child.kind, child.name) == place), "")


def _with_upload(found: InitialStep, of: ServerContext, seen: Observed, claim: str) -> InitialStep:
    """Return a step that also waits for the file of spec.model.initial.path."""
    initial, notes = of.job.spec.model.initial, seen.job["metadata"].get("annotations") or {}
    if initial is None or initial.path is None:
        return found
    where, digest, *_ = f"{notes.get(names.UPLOADED_ANNOTATION, '')} ".split(" ")
    here = claim and where == upload_place(claim, initial.path)
    if here and _DIGEST.fullmatch(digest) and initial.digest in (None, digest):
        return replace(found, copies=(InitialModel(digest, claim_uid=claim), *found.copies))
    waiting = State(FALSE, "WaitingForUpload", f"spec.model.initial.path: {initial.path} is not on the server's volume")
    return replace(found, copies=(InitialModel(initial.digest or ""), *found.copies), waiting=waiting)
