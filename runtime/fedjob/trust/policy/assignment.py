"""The part of a site's assignment that a job's author writes. The hub adds the job's identity and its server.  PURE"""

from __future__ import annotations

from typing import Any, Final

from pydantic import BaseModel

from fedjob import __version__
from fedjob.api import FailurePolicy, FederatedJob, JobSpec, Site, SiteJobSpec

from ...api.v1alpha1.base_model import AssignedBase, Base
from ...api.v1alpha1.inputs import AssignedInput
from ...api.v1alpha1.site_job import AssignedJob, AssignedRestarts, AssignedServer, AssignedTrainer

# The defaults of the hub's chart, for a decision without a hub.
DEFAULT_HUB = "fedjob.local"
DEFAULT_IMAGE = f"localhost/fedjob-runtime:{__version__}"

# The hub or the site sets these fields of an assignment, even if the job has one of the same name.
_NOT_REQUESTED: Final = frozenset({"trust_domain", "job", "server", "suspend", "submitter", "approval"})
_UNKNOWN_BASE: Final = {"digest": "0" * 64, "size": 1}  # no files have this digest


def requested(spec: JobSpec, site: str, default_image: str, forgiven: int = 0) -> dict[str, Any]:
    """Return those fields of a SiteJob's spec that follow from a job's spec, as the hub writes them.

    forgiven: the number of restarts that do not count.
    """
    fields = _derive_fields(spec, site, default_image, forgiven)
    assignment = SiteJobSpec.model_construct(**fields)
    document = assignment.model_dump(mode="json", include=set(fields), exclude_none=True)
    document["privacy"] = assignment.privacy.model_dump(exclude_defaults=True)
    trainer = document["trainer"]
    trainer["resources"] = assignment.trainer.resources.model_dump(exclude_defaults=True)

    # Server-side apply turns a mapping that has become empty into null, which the API server rejects.
    _remove_empty(document, "privacy")
    _remove_empty(trainer, "files", "resources")
    _remove_empty(document["restarts"], "rules")
    return document


def imagined(job: FederatedJob, site: str, namespace: str, hub: str, default_image: str) -> SiteJobSpec:
    """Return the assignment that a hub would write for a job. Its UID and its server, which no rule reads, are made up.

    Raises ValidationError.
    """
    return SiteJobSpec.model_validate(
        {
            "trustDomain": hub,
            "job": {"name": job.metadata.name, "namespace": namespace, "uid": "unknown", "attempt": 1},
            "server": {"address": "server:8443", "name": "server"},
            "submitter": job.spec.submitter,
            **requested(job.spec, site, default_image),
        }
    )


def assign_locally(job: FederatedJob, site: str, *, uid: str, attempt: int, trust_domain: str) -> SiteJobSpec:
    """Return the assignment of a site whose server runs on the same machine. Its placement has the server's port.

    Nothing is validated: `fedjob.testing` accepts jobs that no hub would, and a local run starts sooner.
    """
    metadata = job.metadata
    return SiteJobSpec.model_construct(
        trust_domain=trust_domain,
        job=AssignedJob.model_construct(name=metadata.name, namespace=metadata.namespace, uid=uid, attempt=attempt),
        server=AssignedServer.model_construct(address="localhost", name="localhost"),
        **_derive_fields(job.spec, site, DEFAULT_IMAGE, forgiven=0),
    )


def copy_same_named(target: type[BaseModel], *sources: BaseModel) -> dict[str, Any]:
    """Return the values that the sources have for the fields of `target`. A later source overrides an earlier one.

    None counts as no value, so that the target's default applies.
    """
    values = {}
    for source in sources:
        for name, value in source:
            if name in target.model_fields and value is not None:
                values[name] = value
    return values


def _derive_fields(spec: JobSpec, site: str, default_image: str, forgiven: int) -> dict[str, Any]:
    """Return the requested fields of an assignment. Most are copied from the job's field of the same name."""
    entry = next(entry for entry in spec.sites if entry.name == site)
    copied = copy_same_named(SiteJobSpec, spec, spec.model, spec.failure_policy, entry)
    fields = {name: value for name, value in copied.items() if name not in _NOT_REQUESTED}
    fields |= {
        "site": site,
        "sites": tuple(sorted(entry.name for entry in spec.training_sites)),
        "evaluators": spec.evaluators or None,
        "privacy": spec.privacy_at(site),
        "accept": tuple(entry for entry in spec.accept or () if entry.applies_at(site)) or None,
        "trainer": _derive_trainer(spec, entry, default_image),
        "restarts": _derive_restarts(spec.failure_policy, forgiven),
    }
    if spec.model.base is not None:
        fields["base"] = _derive_base(spec.model.base)
    if spec.inputs:
        fields["inputs"] = tuple(AssignedInput(name=each.directory, job=each.from_job) for each in spec.inputs)
    if spec.model.deliver is False:
        fields["deliver_model"] = False
    return fields


def _derive_trainer(spec: JobSpec, site: Site, default_image: str) -> AssignedTrainer:
    """Return the job's trainer, with the site's arguments, environment, resources and GPU type."""
    trainer = spec.trainer
    variables = {variable.name: variable for variable in (*trainer.env, *site.env)}
    fields = copy_same_named(AssignedTrainer, trainer, site)
    fields["image"] = trainer.image or default_image
    fields["command"] = (*trainer.command, *site.args)
    fields["env"] = tuple(variables.values())
    return AssignedTrainer.model_construct(**fields)


def _derive_restarts(policy: FailurePolicy, forgiven: int) -> AssignedRestarts:
    rules = tuple(rule for rule in policy.rules if rule.role == "Client")
    return AssignedRestarts.model_construct(allowed=policy.site_restarts, forgiven=forgiven, rules=rules)


def _derive_base(base: Base) -> AssignedBase:
    """Return the base model without the submitter's path."""
    fields: dict[str, Any] = _UNKNOWN_BASE | copy_same_named(AssignedBase, base)
    return AssignedBase.model_construct(**fields)


def _remove_empty(document: dict[str, Any], *names: str) -> None:
    for name in names:
        if not document[name]:
            del document[name]
