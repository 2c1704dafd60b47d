"""Options and traits of federated statistics."""

from collections.abc import Iterator
from typing import Annotated, Literal

from pydantic import Field

from fedjob.api.limits import TABLE_ONE_CELLS
from fedjob.api.v1alpha1.disclosure import Disclosure
from fedjob.api.v1alpha1.fields import Broken, Part, repeated
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import FewestSites, Threshold, Workflow
from fedjob.api.v1alpha1.workflows.tabular import Category, ColumnName, ThresholdOptions, is_unset, repeated_categories
from fedjob.base.text.formatting import plural

LARGEST = 1e18  # of the magnitude of a value, so that no sum of squares overflows
_MEDIAN_CELLS = 21  # the room that a site's quantiles take in its answer, for each group


class Feature(Part):
    """A column of the sites' data."""

    name: ColumnName = Field(description="Name of the column that the script passes to send_statistics.")
    low: float | None = Field(
        default=None,
        description="Lower end of the histogram. Default: three standard deviations below the mean of all sites.",
    )
    high: float | None = Field(
        default=None,
        description="Upper end of the histogram. Default: three standard deviations above the mean of all sites.",
    )
    categories: tuple[Category, ...] | None = Field(
        default=None,
        strict=False,
        min_length=2,
        max_length=64,
        description='All values of a categorical column, such as ["never", "former", "current"] or ["0", "1"]. Table 1 '
        "has their counts. Default: the column has numbers, dates or durations.",
    )
    median: bool | None = Field(
        default=None,
        exclude_if=is_unset,
        description='Whether Table 1 also has the row "median [Q1, Q3]" for this numeric column. It is exact with '
        "pooled thresholds, and otherwise estimated from each site's quantiles. Default: false.",
    )
    max_difference: float | None = Field(
        default=None,
        gt=0,
        le=LARGEST,
        exclude_if=is_unset,
        description="Largest difference between two sites' means. If they exceed it beyond chance, the job fails with "
        "the defect SitesDiffer. Default: only known mistakes, such as another unit, fail the job.",
    )
    max_ratio: float | None = Field(
        default=None,
        gt=1,
        le=LARGEST,
        exclude_if=is_unset,
        description="Like maxDifference, for the ratio of two sites' means. Means of opposite signs exceed any ratio.",
    )

    @property
    def is_bounded(self) -> bool:
        """Whether the job declares how far the sites' means may differ."""
        return bool(self.max_difference or self.max_ratio)

    def _broken_rules(self) -> Iterator[Broken]:
        yield from repeated_categories(self.categories or ())
        if self.categories and self.is_bounded:
            yield Broken(("categories",), self.categories, "no value together with maxDifference or maxRatio")
        if self.categories and self.median:
            yield Broken(("median",), self.median, "no value together with categories")
        if self.categories and (self.low, self.high) != (None, None):
            yield Broken(("categories",), self.categories, "no value together with low or high")
        elif (self.low is None) != (self.high is None):
            yield Broken(("high",), self.high, "both low and high, or neither")
        elif self.low is not None and self.high is not None and not -LARGEST <= self.low < self.high <= LARGEST:
            yield Broken(("high",), self.high, f"more than low, {self.low:g}, and both within ±{LARGEST:g}")


class GroupBy(Part):
    """A categorical column that divides the rows into groups."""

    name: ColumnName = Field(description="Name of the column. Rows without a value are left out of all statistics.")
    categories: tuple[Category, ...] = Field(
        strict=False, min_length=2, max_length=16, description='All values of the column, such as ["placebo", "drug"].'
    )

    def _broken_rules(self) -> Iterator[Broken]:
        yield from repeated_categories(self.categories)


class StatisticsOptions(ThresholdOptions):
    """What to compute, and what stays at a site. The largest result fits in the header of a message."""

    features: tuple[Feature, ...] = Field(
        strict=False, min_length=1, max_length=64, description="Columns to summarize. No other leaves a site."
    )
    bins: int = Field(default=16, ge=2, le=64, description="Number of bins of each histogram, of equal width.")
    min_count: int = Field(
        default=10,
        ge=3,  # mean and variance of two values reveal both
        le=1_000_000,
        description="Fewest rows behind any published figure. Smaller features, cells and bins are suppressed.",
    )
    quantiles: tuple[Annotated[float, Field(gt=0, lt=1)], ...] = Field(
        default=(0.25, 0.5, 0.75), strict=False, max_length=16, description="Quantiles of each numeric column."
    )
    group_by: GroupBy | None = Field(
        default=None, description="Column whose groups Table 1 compares. Default: it compares the sites."
    )
    table_one: bool | None = Field(
        default=None,
        description="Whether to compute Table 1, the baseline characteristics. Default: if groupBy is set or a feature "
        "has categories or median.",
    )

    @property
    def numeric_features(self) -> tuple[Feature, ...]:
        """The features without categories."""
        return tuple(feature for feature in self.features if not feature.categories)

    @property
    def groups(self) -> tuple[str, ...]:
        """The categories of `group_by`, if any."""
        return self.group_by.categories if self.group_by else ()

    @property
    def has_table_one(self) -> bool:
        """Whether the job computes Table 1."""
        return bool(self.table_one or self.group_by or any(each.categories or each.median for each in self.features))

    def _broken_rules(self) -> Iterator[Broken]:
        names = [feature.name for feature in self.features]
        yield from repeated(names, ("features",), "feature")
        if self.group_by and self.group_by.name in names:
            yield Broken(("groupBy", "name"), self.group_by.name, "a column that is not among the features")
        if self.is_pooled and any(feature.is_bounded for feature in self.features):
            yield Broken(
                ("thresholds",), self.thresholds, "PerSite, as maxDifference and maxRatio need each site's mean"
            )
        if self.table_one is False and self.has_table_one:
            yield Broken(
                ("tableOne",), False, "true or no value, as groupBy, categories and median apply only to Table 1"
            )
        per_group = sum(1 + len(feature.categories) if feature.categories else 3 for feature in self.features)
        if not self.is_pooled:
            per_group += sum(_MEDIAN_CELLS for feature in self.features if feature.median)
        if (cells := per_group * (len(self.groups) + 1)) > TABLE_ONE_CELLS.value:
            allowed = f"at most {TABLE_ONE_CELLS.value} numbers in Table 1; use fewer features, categories or groups"
            yield Broken(("features",), cells, allowed)


class Statistics(Workflow):
    """Counts, means, variances, histograms, quantiles and Table 1 of the sites' data, without a model."""

    traits = Traits(
        model=Model.NONE,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.STATISTICS,
        aggregation=Aggregation.OWN_SUMS,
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
        sends_range = self.rounds > 1 and any(feature.low is None for feature in self.options.numeric_features)
        if sends_range and not self.options.is_pooled:
            cause = "workflow.options.features: without low and high, sites get a range that can be one site's"
            return FewestSites(1, cause)
        return results

    def find_threshold(self) -> Threshold:
        """See `Workflow.find_threshold`."""
        return Threshold(self.options.min_count, self.options.is_pooled)

    def why_masks_need_pooling(self) -> str:
        """See `Workflow.why_masks_need_pooling`."""
        return "a masked sum cannot show which cells a site has suppressed"

    def describe_disclosure(self) -> Disclosure:
        """See `Workflow.describe_disclosure`."""
        named = (*self.options.features, self.options.group_by)
        columns = tuple(column.name for column in named if column)
        whose = "all sites together" if self.options.is_pooled else "each site and of all together"
        return Disclosure(_describe_statistics(self), f"the statistics of {whose}", columns=columns)


def _describe_statistics(workflow: Statistics) -> str:
    options = workflow.options
    sent = []
    if numeric := len(options.numeric_features):
        figures = "counts, means and variances" if workflow.rounds == 1 else "counts, means, variances and histograms"
        sent.append(f"{figures} of {plural(numeric, 'column')}")
    if categorical := len(options.features) - numeric:
        sent.append(f"counts of the categories that the job lists for {plural(categorical, 'column')}")
    medians = sum(bool(feature.median) for feature in options.features)
    has_quantiles = workflow.rounds > 1 and bool(options.quantiles)
    if ranked := numeric if has_quantiles else medians:
        grid = f"3 to {23 if has_quantiles else 15} quantiles"
        figures = "counts that locate the quantiles" if options.is_pooled else grid
        sent.append(f"{figures} of {plural(ranked, 'column')}, which can be single rows' values")
    text = ", and ".join(sent)
    if options.groups:
        figures = "means, variances and quantiles" if medians else "means and variances"
        text += f"; the counts and any {figures} also for each of {len(options.groups)} groups"
    if numeric:
        text += "; whether a column has a frequent marker for missing values, such as -999"
    if options.is_pooled:
        return f"{text}; also counts of hashed values, to find nearly constant columns" if numeric else text
    text += f"; each figure covers at least {options.min_count} values"
    return f"{text}; the server can subtract a count from the rows, but publishes no smaller number of missing values"
