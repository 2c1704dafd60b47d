"""The way from a job to a client's configuration: no field is lost, and every place gives a script the same job."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Literal, get_args, get_origin

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import FedAvg, JobSpec, PolicySpec, SiteJobSpec, Workflow
from fedjob.api.config import SiteConfig, text
from fedjob.api.v1alpha1.fields import Part
from fedjob.api.v1alpha1.workflows import CLASSES, restore_unset_fields
from fedjob.jobfile import load
from fedjob.site_config import Placement, build_site_config
from fedjob.trust.policy.assignment import DEFAULT_HUB, DEFAULT_IMAGE, assign_locally, imagined, requested

pytestmark = pytest.mark.usefixtures("_idle_sites")
JOBS = [load(Path(__file__).parent / "jobfile" / name) for name in ("full.yaml", "private.yaml")]
PLACEMENT = Placement(server="server:8443", tls=Path("/tls"), work=Path("/work"))

# The fields of a job's spec that no site needs. An entry covers the fields below it.
NOT_IN_ASSIGNMENT = {
    # For the server.
    "failurePolicy.defaultQuorum",
    "failurePolicy.onQuorumLost",
    "failurePolicy.quorumTimeoutSeconds",
    "failurePolicy.siteLostSeconds",
    "model.best",
    "model.initial",
    "model.masterWeights",
    "model.operatingPoint",
    "model.rounding",
    "sites.required",
    # For the hub's operator.
    "activeDeadlineSeconds",
    "cleanPodPolicy",
    "failurePolicy.refillOnRounds",
    "failurePolicy.serverRestarts",
    "resumeAfterAttempt",
    "server",
    "startDeadlineSeconds",
    "startWhen",
    "submitter",
    "suspend",
    "trackedParameters",
    "tracking",
    "ttlSecondsAfterFinished",
    # For the command that submits the job.
    "model.base.path",
}

# The fields of an assignment that its client does not need. An entry covers the fields below it.
NOT_IN_CONFIG = {
    # For the pod.
    "base",
    "data",
    "inputs",
    "job.namespace",
    "query",
    "scheduling",
    "server.address",  # through the placement
    "trainer.command",
    "trainer.env",
    "trainer.files",
    "trainer.gpuType",
    "trainer.image",
    "trainer.nodes",
    "trainer.processesPerNode",
    "trainer.resources",
    "trainer.sharedMemory",
    # For the site's operator and its policy.
    "approval",
    "authorities",
    "dataVersion",
    "deliverModel",
    "exchange.maxBytes",
    "job.earlierRounds",
    "privacy.peerEncryption",
    "restarts",
    "study",
    "submitter",
    "suspend",
    "token",
}


def list_assignments():
    return [
        imagined(job, site.name, job.metadata.namespace, DEFAULT_HUB, DEFAULT_IMAGE)
        for job in JOBS
        for site in job.spec.sites
    ]


def list_annotations(annotation):
    yield annotation
    for argument in get_args(annotation):
        yield from list_annotations(argument)


def list_fields(part):
    """Yield the path of each field that has none below it. A workflow travels whole, and counts as one field."""
    for field in part.model_fields.values():
        classes = [each for each in list_annotations(field.annotation) if isinstance(each, type)]
        inner = next((each for each in classes if issubclass(each, Part) and not issubclass(each, Workflow)), None)
        if inner is None:
            yield field.alias
        else:
            yield from (f"{field.alias}.{path}" for path in list_fields(inner))


def vary(part, path):
    """Yield copies of a part, not validated, in which only the field at a path differs."""
    if isinstance(part, tuple):
        for at, entry in enumerate(part):
            yield from ((*part[:at], other, *part[at + 1 :]) for other in vary(entry, path))
    elif part is not None:
        alias, _, rest = path.partition(".")
        name, field = next(item for item in type(part).model_fields.items() if item[1].alias == alias)
        value = getattr(part, name)
        others = vary(value, rest) if rest else list_other_values(value, field.annotation)
        yield from (part.model_copy(update={name: other}) for other in others)


def list_other_values(value, annotation):
    annotations = list(list_annotations(annotation))
    choices = [choice for each in annotations if get_origin(each) is Literal for choice in get_args(each)]
    if isinstance(value, Workflow):
        return [value.model_copy(update={"rounds": value.rounds + 1})]
    if isinstance(value, tuple):
        return [(*value, entry) for entry in choices or value]
    if isinstance(value, dict):
        return [{}]
    if choices:
        return choices
    if bool in annotations:
        return [True, False]
    if isinstance(value, str):
        return [f"{value}x"]
    return [] if value is None else [value * 2 or 1]


def is_below(path, entry):
    return f"{path}.".startswith(f"{entry}.")


def find_dropped(samples, derive, declared):
    """Return the fields, other than the declared ones, whose value changes the result of `derive` for no sample."""
    paths = list(list_fields(type(samples[0])))
    assert [entry for entry in declared if not any(is_below(path, entry) for path in paths)] == [], "no such fields"
    return [
        path
        for path in paths
        if not any(is_below(path, entry) for entry in declared)
        and all(derive(other) == derive(sample) for sample in samples for other in vary(sample, path))
    ]


def request_all(spec):
    return [requested(spec, site.name, DEFAULT_IMAGE) for site in spec.sites]


def configure(assignment):
    return text(build_site_config(assignment, None, PLACEMENT))


def test_each_field_of_a_job_reaches_the_assignment_or_is_declared_as_not_needed():
    dropped = find_dropped([job.spec for job in JOBS], request_all, NOT_IN_ASSIGNMENT)
    assert not dropped, (
        f"no assignment has spec.{', spec.'.join(dropped)}; set it in full.yaml, and add it to SiteJobSpec under the "
        "same name, or to NOT_IN_ASSIGNMENT"
    )


def test_each_field_of_an_assignment_reaches_the_client_or_is_declared_as_not_needed():
    with_evaluator = list_assignments()[0].model_copy(update={"evaluators": ("c",)})
    dropped = find_dropped([*list_assignments(), with_evaluator], configure, NOT_IN_CONFIG)
    assert not dropped, (
        f"no client gets the assignment's {', '.join(dropped)}; add it to SiteConfig under the same name, or to "
        "NOT_IN_CONFIG"
    )


def test_the_builder_sets_each_field_of_the_configuration():
    with_evaluator = list_assignments()[0].model_copy(update={"evaluators": ("c",)})
    configs = [build_site_config(each, None, PLACEMENT) for each in (*list_assignments(), with_evaluator)]
    with_threshold = PolicySpec.model_validate({"limits": {"exchange": {"minCount": 5}}})
    configs.append(build_site_config(with_evaluator, with_threshold, PLACEMENT))
    assert configs[-1].min_count == 5
    unset = set(SiteConfig.model_fields).difference(*(config.model_fields_set for config in configs))
    assert unset == {"version", "privacy_folder"}  # `text` and `read_site` set these


def test_a_forgotten_field_is_named():
    assert find_dropped([job.spec for job in JOBS], request_all, NOT_IN_ASSIGNMENT - {"model.best"}) == [
        "model.best.metric",
        "model.best.goal",
    ]


def test_no_two_parts_of_a_job_compete_for_a_field_of_the_assignment():
    """Fields are copied by name, so one value would replace the other."""
    spec = JOBS[0].spec
    parts = (JobSpec, type(spec.model), type(spec.failure_policy), type(spec.sites[0]))
    shared = [name for part in parts for name in part.model_fields if name in SiteJobSpec.model_fields]
    assert sorted(shared) == sorted(set(shared))


@pytest.mark.parametrize("job", JOBS, ids=lambda job: job.metadata.name)
def test_a_local_assignment_is_that_of_a_hub_with_another_server(job):
    for site in job.spec.sites:
        local = assign_locally(job, site.name, uid="unknown", attempt=1, trust_domain=DEFAULT_HUB)
        previewed = imagined(job, site.name, job.metadata.namespace, DEFAULT_HUB, DEFAULT_IMAGE)
        own = {"server", "submitter"}
        assert local.model_dump(exclude=own) == previewed.model_dump(exclude=own)


_NEEDED = {
    "Custom": {"file": "mine.py", "customOptions": {"unset": None, "stopWhen": {"metric": None}}},
    "CustomAggregator": {"file": "mine.py"},
    "Statistics": {"options": {"features": [{"name": "age", "low": 0, "high": 120}]}},
    "Regression": {"options": {"family": "Linear", "outcome": "y", "predictors": [{"name": "age"}]}},
    "Split": {"options": {"top": "a"}},
    "FedAvg": {"stopWhen": {"metric": "loss", "value": 0.5}},
}


@pytest.mark.parametrize("kind", CLASSES)
def test_a_script_gets_back_every_key_that_its_configuration_omits(kind):
    workflow = CLASSES[kind].model_validate({"rounds": 1, **_NEEDED.get(kind, {})})
    assignment = list_assignments()[0].model_copy(update={"workflow": workflow})
    written = json.loads(configure(assignment))["workflow"]
    assert "quorum" not in written
    assert json.dumps(restore_unset_fields(written)) == json.dumps(workflow.model_dump(mode="json"))


def test_a_script_also_gets_the_fields_and_workflows_of_a_later_release():
    restored = restore_unset_fields({"type": "FedAvg", "rounds": 1, "later": 1, "options": {"later": [2]}})
    assert (restored["later"], restored["options"], restored["stopWhen"]) == (1, {"later": [2]}, None)
    assert restore_unset_fields({"type": "Later", "rounds": 1})["maxExamples"] is None


def test_a_script_that_changes_its_copy_of_the_workflow_does_not_change_the_client():
    seen = []

    def script():
        fedjob.init()
        fedjob.get_config()["workflow"]["options"].clear()
        seen.append(fedjob.get_config()["workflow"])
        while fedjob.is_running():
            fedjob.send(fedjob.FLModel(params=fedjob.receive().params))

    testing.run(FedAvg(rounds=1), {"w": np.zeros(2)}, {"Any Name": testing.Script(script)})
    assert seen == [FedAvg(rounds=1).model_dump(mode="json")]
