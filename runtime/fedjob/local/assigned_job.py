"""The job with which a site rehearses its assignment: the site itself, and as few stand-ins as it needs.  PURE"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from ..api import FederatedJob, PolicySpec, SiteJobSpec
from ..api.config import restrictions
from ..api.limits import REHEARSED_SITES
from ..api.v1alpha1.job import API_VERSION, KIND
from ..api.v1alpha1.workflows.custom import file_of
from ..base.text.formatting import names_text
from ..errors import ConfigError
from ..jobfile import JobFileError, Override, defaults, resources, validate
from ..trust.approvals.scope import pin_image

_NAME_INITIAL_MODEL = "name it with --set model.initial.object=MODULE:NAME, or --set model.initial.path=FILE"
BASE_PATH = "model.base.path"
_LIST_LENGTH = 64  # an assignment joins the arguments and the variables of the trainer and the site


def read_assignment(text: str, source: str) -> SiteJobSpec | None:
    """Return the spec of the SiteJob in a file, None if it has none. Raises JobFileError."""
    found = resources.only(list(resources.documents(text, source)), "SiteJob")
    return found.part(SiteJobSpec, "spec") if found else None


def derive_job(spec: SiteJobSpec, overrides: Sequence[Override], policies: Sequence[PolicySpec]) -> FederatedJob:
    """Return the smallest valid job that gives the site this assignment. Raises ConfigError and JobFileError."""
    workflow_file = file_of(spec.workflow)
    if workflow_file and workflow_file not in spec.trainer.files:
        raise ConfigError(f"spec.workflow.file: {workflow_file} is not in spec.trainer.files; tell the job's author")

    if spec.base is not None and not names_base_folder(overrides):  # the hub's name for it must start no download
        raise ConfigError(f"the job has a base model; name a folder with a copy of it: --set {BASE_PATH}=FOLDER")
    sites = list(dict.fromkeys([spec.site, *spec.sites]))
    demands = [restrictions(spec.workflow, spec.privacy, policy)["min_sites"] for policy in policies]
    fewest = len(sites) if workflow_file else max(demands, default=1) + spec.evaluate_only  # its code may name any site
    if spec.workflow.only_evaluates:
        fewest = 1
    for count in range(min(fewest, len(sites)), REHEARSED_SITES.value + 1):
        try:
            # The assignment spells out every default that has changed.
            document = _describe_job(spec, sites[:count])
            return validate(document, spec.job.name, overrides=overrides, defaults_version=defaults.UNRECORDED)
        except JobFileError as e:
            if any(each.path == ("spec", "model", "initial") for each in e.problems):
                raise ConfigError(f"only the hub knows this job's initial model; {_NAME_INITIAL_MODEL}") from None
            if count >= min(len(sites), REHEARSED_SITES.value):
                raise
    raise ConfigError(f"the job needs {fewest} sites, and a rehearsal of a SiteJob has at most {REHEARSED_SITES.value}")


def names_base_folder(overrides: Sequence[Override]) -> bool:
    """Return whether the user has said where the base model is."""
    return any(each.field.removeprefix("spec.") == BASE_PATH for each in overrides)


def describe_rehearsal(job: FederatedJob) -> Iterator[str]:
    """Yield what to know about a job from `derive_job`."""
    own, *others = (site.name for site in job.spec.sites)
    yield f"rehearsing the part of {own} with a server on this machine; nothing is sent, approved or charged"
    if job.spec.workflow.traits.starts_from_model and job.spec.model.initial is None:
        yield f"if the initial model does not come from the script, {_NAME_INITIAL_MODEL}"
    if others:
        yield f"stand-ins for {names_text(others)} get the same data, arguments and variables"


def _describe_job(spec: SiteJobSpec, sites: Sequence[str]) -> dict[str, Any]:
    given = pin_image(spec).model_dump(mode="json", by_alias=True, exclude_none=True)
    trainer = given["trainer"]
    entry: dict[str, Any] = {
        name: given[name] for name in ("data", "dataVersion", "query", "examples") if name in given
    }
    entry |= {"args": trainer["command"][_LIST_LENGTH:], "env": trainer["env"][_LIST_LENGTH:]}
    trainer |= {"command": trainer["command"][:_LIST_LENGTH], "env": trainer["env"][:_LIST_LENGTH]}
    # Each round waits for all sites, so that the job cannot complete without this one.
    workflow = {name: value for name, value in given["workflow"].items() if name not in ("clientsPerRound", "close")}
    workflow["quorum"] = len(sites) - spec.evaluate_only or None
    body = {
        "workflow": workflow,
        "trainer": trainer,
        "sites": [{"name": name, "evaluateOnly": name in (spec.evaluators or ()), **entry} for name in sites],
        "model": {name: given[name] for name in ("exchange", "base") if name in given},
        "privacy": spec.privacy.model_dump(mode="json", by_alias=True, exclude_defaults=True),
        "failurePolicy": {"siteRestarts": 0},
    }
    if spec.inputs:  # from the rehearsals of the earlier steps
        body["inputs"] = [{"name": each.name, "fromJob": each.job} for each in spec.inputs]
    metadata = {"name": spec.job.name, "namespace": spec.job.namespace}
    return {"apiVersion": API_VERSION, "kind": KIND, "metadata": metadata, "spec": body}
