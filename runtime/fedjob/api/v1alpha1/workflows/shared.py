"""Options and rules that several workflows have."""

from collections.abc import Iterator, Sequence
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, TensorPattern
from fedjob.api.v1alpha1.workflow import FewestSites, Options, Workflow, least_results


class DriftOptions(Options):
    """Options of a workflow that needs no distances of updates itself."""

    drift: bool = Field(
        default=False,
        description="Whether to record the distance of each update from the global model. The server then reads "
        "all updates once more.",
    )


class WeightingOptions(DriftOptions):
    """Options of a workflow that starts from the mean of FedAvg."""

    weighting: Literal["Examples", "Uniform"] = Field(
        default="Examples",
        description="Weight of a site's update in the mean. Examples: its number of examples. Uniform: the "
        "same for every site.",
    )


class BufferOptions(Options):
    """Options of a workflow whose step may go beyond the updates."""

    buffers: tuple[TensorPattern, ...] = Field(
        default=("*running_mean", "*running_var"),
        strict=False,
        max_length=64,
        description="Glob patterns for tensors that no gradient trains. They add to the buffers that fedjob "
        "recognizes, as model.exchange.buffers does in every workflow.",
    )


def too_few_results(workflow: Workflow, sites: Sequence[str], attackers: int, least: int) -> Iterator[Broken]:
    """Yield a broken rule if a round could count with fewer than `least` results, which `attackers` require."""
    if (asked := workflow.clients_per_round or len(sites)) < least:
        allowed = f"a lower number or more sites: it takes {least} results a round, and {asked} sites are sampled"
        yield Broken(("options", "attackers"), attackers, allowed)
    elif least_results(workflow, len(sites), 0) < least:
        yield Broken(("quorum",), workflow.quorum, f"at least {least}, because options.attackers is {attackers}")


def left_after_trimming(results: int, attackers: int) -> FewestSites:
    """Return how many of a round's results are left once `attackers` values are dropped at each end."""
    left = max(results - 2 * attackers, 1)
    return FewestSites(left, f"workflow.quorum: trimming leaves {left} of {results} updates")
