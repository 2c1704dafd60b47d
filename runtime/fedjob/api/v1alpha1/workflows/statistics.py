"""Options and traits of federated statistics."""

from collections.abc import Iterator
from typing import Annotated, Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, Part, repeated
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import FewestSites, Workflow

LARGEST = 1e18  # of the magnitude of a value, so that no sum of squares overflows
ColumnName = Annotated[
    str, Field(min_length=1, max_length=128, pattern=r"^[^\x00\t\n\r]+$", title="a column name on one line")
]


class Feature(Part):
    """A numeric column of the sites' data."""

    name: ColumnName = Field(description="Name of the column that the script passes to send_statistics.")
    low: float | None = Field(
        default=None,
        description="Lower end of the histogram. Default: three standard deviations below the mean of all sites.",
    )
    high: float | None = Field(
        default=None,
        description="Upper end of the histogram. Default: three standard deviations above the mean of all sites.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if (self.low is None) != (self.high is None):
            yield Broken(("high",), self.high, "both low and high, or neither")
        elif self.low is not None and self.high is not None and not -LARGEST <= self.low < self.high <= LARGEST:
            yield Broken(("high",), self.high, f"more than low, {self.low:g}, and both within ±{LARGEST:g}")


class StatisticsOptions(Part):
    """What to compute, and what stays at a site. The largest result fits in the header of a message."""

    features: tuple[Feature, ...] = Field(
        strict=False, min_length=1, max_length=64, description="Columns to summarize. No other leaves a site."
    )
    bins: int = Field(default=16, ge=2, le=64, description="Number of bins of each histogram, of equal width.")
    min_count: int = Field(
        default=10,
        ge=3,  # mean and variance of two values reveal both
        le=1_000_000,
        description="Fewest values behind any number that a site sends. It suppresses smaller features and bins.",
    )
    quantiles: tuple[Annotated[float, Field(gt=0, lt=1)], ...] = Field(
        default=(0.25, 0.5, 0.75), strict=False, max_length=16, description="Quantiles to estimate from each histogram."
    )

    def _broken_rules(self) -> Iterator[Broken]:
        yield from repeated([feature.name for feature in self.features], ("features",), "feature")


class Statistics(Workflow):
    """Counts, means, variances, histograms and quantiles of the sites' data, without a model."""

    traits = Traits(
        model=Model.NONE,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.STATISTICS,
        aggregation=Aggregation.OTHER,
        step=Step.NO_WEIGHTS,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,  # see `fewest_sites_in_aggregate`
        encrypted_variant=None,
    )

    type: Literal["Statistics"] = Field(default="Statistics", description="Algorithm of the workflow.")
    rounds: int = Field(ge=1, le=2, description="1: counts, means and variances. 2: also histograms and quantiles.")
    options: StatisticsOptions = Field(description="Options of the workflow.")

    def _broken_rules(self) -> Iterator[Broken]:
        if self.clients_per_round:
            yield Broken(("clientsPerRound",), self.clients_per_round, "0: statistics are of all sites")
        if self.stop_when is not None:
            yield Broken(("stopWhen",), self.stop_when.metric, "no value: statistics have no metrics")

    def fewest_sites_in_aggregate(self, results: FewestSites, sites: int) -> FewestSites:  # noqa: ARG002
        """See `Workflow.fewest_sites_in_aggregate`."""
        sends_range = self.rounds > 1 and any(feature.low is None for feature in self.options.features)
        if sends_range:
            cause = "workflow.options.features: without low and high, sites get a range that can be one site's"
            return FewestSites(1, cause)
        return results
