"""Lineage: the job, images, sites and data that a final model comes from.  PURE

More people can read a registry than a job. The lineage therefore identifies the job by a digest and leaves out its
code, arguments and variables, as well as the metrics and numbers of examples of single sites.
"""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from ...api import FederatedJob
from ...api.v1alpha1.base_model import Base
from ...api.v1alpha1.inputs import AssignedInput
from ...telemetry.records import InitialModel, Metrics, RoundRecord, SiteData, to_json


@dataclass(frozen=True)
class Job:
    """The job. digest: SHA-256 of the run's job.yaml. images: by role; a local run uses none."""

    name: str
    uid: str
    attempt: int
    digest: str
    environment: Literal["local", "cluster"]
    images: Mapping[str, str]


@dataclass(frozen=True)
class Model:
    """The model. digest: of the job's file, as `fedjob digest` prints it. sha256, size_bytes: of the exported file."""

    digest: str
    sha256: str
    size_bytes: int


@dataclass(frozen=True)
class Pretrained:
    """The base model, without its path. relation: "adapter" or "finetune", as on the Hub; "" for bare tensors."""

    name: str
    revision: str
    digest: str
    relation: str


@dataclass(frozen=True)
class Training:
    """The number of rounds in which a site trained on some data."""

    rounds: int
    data: str | None
    data_version: str | None


@dataclass(frozen=True)
class Site:
    """A site that trained the model. rounds: number of rounds with its update.

    data, data_version: as in the job during the last of these. trained_on: all of them, in order of first use.
    """

    name: str
    rounds: int
    data: str | None
    data_version: str | None
    trained_on: tuple[Training, ...] = ()


@dataclass(frozen=True)
class Lineage:
    """Contents of lineage.json. rounds: number of completed ones. metrics: of the final evaluation, if any.

    initial_model: None if a site has offered it, or an earlier release has begun the job.
    """

    job: Job
    model: Model
    workflow: str
    rounds: int
    sites: tuple[Site, ...]
    metrics: Metrics
    initial_model: InitialModel | None = None
    base_model: Pretrained | None = None
    inputs: tuple[AssignedInput, ...] = ()

    def document(self) -> str:
        """Return the text of lineage.json."""
        fields = to_json(replace(self, inputs=()))
        fields["inputs"] = [each.model_dump() for each in self.inputs]
        if not self.inputs:
            del fields["inputs"]
        if self.base_model is None:
            del fields["baseModel"]
        return json.dumps(fields, indent=2) + "\n"

    def labels(self, prefix: str) -> dict[str, str]:
        """Return the lineage as flat text, for annotations and tags."""
        used = ((site.name, each) for site in self.sites for each in site.trained_on if each.data)
        data = (f"{name}={each.data}" + (f"@{each.data_version}" if each.data_version else "") for name, each in used)
        initial = self.initial_model or InitialModel()
        base = self.base_model or Pretrained("", "", "", "")
        found = {
            "job.name": self.job.name,
            "job.uid": self.job.uid,
            "job.digest": self.job.digest,
            "job.environment": self.job.environment,
            **{f"image.{role}": image for role, image in self.job.images.items()},
            "model.digest": self.model.digest,
            "base.name": base.name,
            "base.revision": base.revision,
            "base.digest": base.digest,
            "initial.digest": initial.digest,
            "initial.file": initial.file,
            "initial.job.name": initial.job,
            "initial.job.uid": initial.job_uid,
            "initial.object": initial.object,
            "inputs": ",".join(f"{each.name}={each.job}@{each.digest}" for each in self.inputs),
            "workflow": self.workflow,
            "rounds": str(self.rounds),
            "sites": ",".join(site.name for site in self.sites),
            "data": ",".join(data),
        }
        return {prefix + key: value for key, value in found.items() if value}


def derive(
    job: Job, model: Model, resource: FederatedJob, history: Sequence[RoundRecord], initial: InitialModel | None = None
) -> Lineage:
    """Return the lineage of a model. A site counts by its updates, even if a later attempt no longer lists it."""
    trained = [record for record in history if record.kind == "Train"]
    present = {site.name: SiteData(site.data, site.rows_version) for site in resource.spec.sites}
    used: dict[str, list[SiteData]] = {}
    for record in trained:
        for name in record.contributors:
            used.setdefault(name, []).append((present if record.data is None else record.data).get(name, SiteData()))
    sites = tuple(_site(name, rounds) for name, rounds in sorted(used.items()))
    # The metrics of a training round score the model before it, not the final one.
    metrics = history[-1].metrics if history and history[-1].kind == "Evaluate" else {}
    base = identify_base(resource.spec.model.base) if resource.spec.model.base else None
    return Lineage(job, model, resource.spec.workflow.type, len(trained), sites, metrics, initial, base)


def identify_base(base: Base, relation: str = "") -> Pretrained:
    """Return what a lineage says about a base model."""
    return Pretrained(base.name or "", base.revision or "", base.digest or "", relation)


def _site(name: str, rounds: Sequence[SiteData]) -> Site:
    trained_on = tuple(Training(count, each.data, each.data_version) for each, count in Counter(rounds).items())
    return Site(name, len(rounds), rounds[-1].data, rounds[-1].data_version, trained_on)
