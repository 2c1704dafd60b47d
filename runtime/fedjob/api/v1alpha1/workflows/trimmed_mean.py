"""Options and traits of TrimmedMean."""

from collections.abc import Iterator, Sequence
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import FewestSites, Workflow
from fedjob.api.v1alpha1.workflows.shared import DriftOptions, left_after_trimming, too_few_results


class TrimmedMeanOptions(DriftOptions):
    """Options of TrimmedMean."""

    attackers: int = Field(default=1, ge=0, le=510, description="Number of hostile updates to withstand in a round.")


class TrimmedMean(Workflow):
    """The mean of each element without its extremes: Yin et al., 2018."""

    traits = Traits(
        model=Model.AT_SERVER,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.UPDATE,
        aggregation=Aggregation.OTHER,
        step=Step.REPLACE,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,  # see `fewest_sites_in_aggregate`
        encrypted_variant=None,
    )

    type: Literal["TrimmedMean"] = Field(default="TrimmedMean", description="Algorithm of the workflow.")
    options: TrimmedMeanOptions = Field(default_factory=TrimmedMeanOptions, description="Options of the workflow.")

    @property
    def fewest_updates(self) -> int:
        """Number of updates of which trimming leaves one."""
        return 2 * self.options.attackers + 1

    def broken_site_rules(self, sites: Sequence[str]) -> Iterator[Broken]:
        """See `Workflow.broken_site_rules`."""
        yield from too_few_results(self, sites, self.options.attackers, self.fewest_updates)

    def fewest_sites_in_aggregate(self, results: FewestSites, sites: int) -> FewestSites:
        """See `Workflow.fewest_sites_in_aggregate`."""
        updates = max(results.sites, min(self.fewest_updates, sites))
        return left_after_trimming(updates, self.options.attackers)
