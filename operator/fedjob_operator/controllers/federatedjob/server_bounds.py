"""The hub's limits on a job's server, and on the code that creates its initial model.  PURE

No site's policy covers what runs at the hub. Priorities affect other workloads, tolerations and node labels
select nodes that are not meant for jobs, and controllers act on annotations of a Service. Each must be
listed to be allowed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fedjob.api import JobSpec
from fedjob.api.globs import fits_path
from fedjob.api.quantity import number
from fedjob.api.v1alpha1.workflows.custom import file_of
from fedjob.trust.policy.allow_list import covers, image_fits, taint

from ...bounds import ServerBounds

_PLAIN = frozenset({"cpu", "memory", "ephemeral-storage"})  # every container uses them: unbounded by default


def objections(spec: JobSpec, bounds: ServerBounds, runtime_image: str) -> Iterator[str]:
    """Yield the violations of a job, each with its field and the value of the hub's chart to change."""
    yield from _amounts(spec, bounds)
    yield from _placement(spec, bounds)
    for key in spec.server.exposure.annotations:
        if not any(fits_path(pattern, key) for pattern in bounds.service_annotations):
            yield _unlisted("exposure.annotations", key, bounds.service_annotations, "serviceAnnotations")
    yield from _first_model(spec, bounds, runtime_image)
    if file_of(spec.workflow) and bounds.custom_workflow == "Deny":
        yield "spec.workflow.file runs in the server: denied by server.allowed.customWorkflow of the hub's chart"


def _amounts(spec: JobSpec, bounds: ServerBounds) -> Iterator[str]:
    asked = spec.server.resources
    for kind, amounts in (("limits", asked.limits), ("requests", asked.requests)):
        for name, amount in amounts.items():
            most = bounds.max.get(name, None if name in _PLAIN else "0")
            if most is not None and number(amount) > number(most):
                yield _too_much(f"resources.{kind}[{name}]", amount, most, f"max[{name}]")
    size, most = spec.server.storage.size, bounds.max_storage
    if most is not None and number(size) > number(most):
        yield _too_much("storage.size", size, most, "maxStorage")
    if spec.server.aggregators > bounds.max_aggregators:
        yield _too_much("aggregators", str(spec.server.aggregators), str(bounds.max_aggregators), "maxAggregators")


def _placement(spec: JobSpec, bounds: ServerBounds) -> Iterator[str]:
    asked = spec.server.scheduling
    if asked.priority_class_name not in (None, *bounds.priority_class_names):
        listed = bounds.priority_class_names
        yield _unlisted("scheduling.priorityClassName", str(asked.priority_class_name), listed, "priorityClassNames")
    for toleration in asked.tolerations:
        if not any(covers(entry, toleration) for entry in bounds.tolerations):
            allowed = map(taint, bounds.tolerations)
            yield _unlisted("scheduling.tolerations", taint(toleration), allowed, "tolerations")
    for label, value in asked.node_selector.items():
        patterns = bounds.node_labels.get(label, ())
        if not any(fits_path(pattern, value) for pattern in patterns):
            yield _unlisted(f"scheduling.nodeSelector[{label}]", value, patterns, f"nodeLabels[{label}]")


def _first_model(spec: JobSpec, bounds: ServerBounds, runtime_image: str) -> Iterator[str]:
    initial, trainer = spec.model.initial, spec.trainer
    if initial is None or initial.object is None:
        return
    field = "spec.model.initial.object runs at the hub"
    remedy = "without this field, a site offers the initial model"
    if spec.privacy.differential is not None:
        remedy = "privacy.differential needs this field, so ask the hub's administrator"
    images = bounds.initial_model.images
    image = trainer.image
    if image not in (None, runtime_image) and not any(image_fits(entry, image) for entry in images):
        yield (
            f"{field}: image {trainer.image} is not in server.allowed.initialModel.images of the hub's chart; {remedy}"
        )
    if trainer.files and bounds.initial_model.inline_code == "Deny":
        yield f"{field}: trainer.files is denied by server.allowed.initialModel.inlineCode of the hub's chart; {remedy}"
    # With arguments, any image runs code of the job: os:system('…').
    if "(" in initial.object and bounds.initial_model.inline_code == "Deny":
        yield f"{field}: its arguments are denied by server.allowed.initialModel.inlineCode of the hub's chart; {remedy}"


def _too_much(field: str, asked: str, most: str, value: str) -> str:
    return f"spec.server.{field}: {asked} exceeds {most} (server.allowed.{value} of the hub's chart)"


def _unlisted(field: str, asked: str, listed: Iterable[str], value: str) -> str:
    names = ", ".join(listed) or "none"
    return f"spec.server.{field}: {asked} is not allowed (server.allowed.{value} of the hub's chart: {names})"
