"""The option `overlap`, and the settings that it excludes."""

import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken
from fedjob.api.v1alpha1.traits import Traits
from fedjob.api.v1alpha1.workflow import Options, Workflow

_KEPT_ROUNDS: Final = 3  # the newest, and the two to which a restarted server may go back
_LARGEST_GAIN: Final = 2.0  # of the mean change in the server's step; see `client.overlap.estimate`
_WITH_OVERLAP: Final = "with workflow.options.overlap"
_NO_TRUE_SCORES: Final = f"no value {_WITH_OVERLAP}, as its rounds score each site's estimate of the global model"


class OverlapOptions(Options):
    """Options of a workflow whose sites can estimate its next model."""

    overlap: bool = Field(
        default=False,
        exclude_if=lambda value: not value,  # jobs without it keep their digests
        description="Whether a site trains its next round while its last update travels. It then starts from its own "
        "estimate of the global model, so the result differs, and only the final evaluation scores the global model.",
    )


def overlaps(workflow: Workflow) -> bool:
    """Return whether the sites of a workflow train while their updates travel."""
    options = getattr(workflow, "options", None)
    return isinstance(options, OverlapOptions) and options.overlap


def count_site_models(traits: Traits) -> int:
    """Return the most files of the model's size that overlap needs at a site, besides the global model."""
    in_each_round = 3 if traits.keeps_momentum else 2  # the estimate, the drift, and the server's momentum
    return _KEPT_ROUNDS * in_each_round + 3  # a partial estimate, and the script's result in up to twice the size


def broken_overlap_rules(workflow: Workflow, best_metric: str | None, *, has_noise: bool) -> Iterator[Broken]:
    """Yield the settings of a job that do not work with overlap. best_metric: of spec.model.best."""
    if not overlaps(workflow):
        return
    if workflow.stop_when:
        yield Broken(("workflow", "stopWhen"), workflow.stop_when.metric, _NO_TRUE_SCORES)
    if best_metric is not None:
        yield Broken(("model", "best"), best_metric, _NO_TRUE_SCORES)
    if workflow.clients_per_round:
        why = "a site starts a round before the server has sampled it"
        yield Broken(("workflow", "clientsPerRound"), workflow.clients_per_round, f"0 {_WITH_OVERLAP}, as {why}")
    if workflow.close != "Deadline":
        why = "a site that is late once could never catch up with those that train ahead"
        yield Broken(("workflow", "close"), workflow.close, f"Deadline {_WITH_OVERLAP}, as {why}")
    yield from _broken_step_rules(workflow.model_dump()["options"])
    if has_noise:
        why = "a site's next round would start from its own change without noise"
        yield Broken(("workflow", "options", "overlap"), True, f"false with differential privacy, as {why}")


def find_gain_factor(options: Mapping[str, Any]) -> float:
    """Return the factor of the mean change in the server's step, at a learning rate of 1. options: as in the job file."""
    factor: float = 1 + options["momentum"] if options.get("nesterov") else 1.0
    return factor


def _broken_step_rules(options: Mapping[str, Any]) -> Iterator[Broken]:
    rate = options.get("serverLearningRate", 1.0)
    largest = _LARGEST_GAIN / find_gain_factor(options)
    if rate > largest:
        allowed = f"at most {math.floor(100 * largest) / 100:g} {_WITH_OVERLAP}, as the sites' estimates could diverge"
        yield Broken(("workflow", "options", "serverLearningRate"), rate, allowed)


def why_overlap_is_fixed(workflow: Workflow, field: str) -> str:
    """Return why a started run cannot turn overlap on; "" for any other change."""
    is_turned_on = field == "workflow.options.overlap" and overlaps(workflow)
    return "the sites have no estimates from earlier rounds; start a new run from its model" if is_turned_on else ""
