"""Options and traits of regression."""

from collections.abc import Iterator, Sequence
from typing import Literal

from pydantic import Field

from fedjob.api.limits import REGRESSION_PARAMETERS
from fedjob.api.v1alpha1.disclosure import RESULTS, Disclosure
from fedjob.api.v1alpha1.fields import Broken, Part, repeated
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import FewestSites, Workflow
from fedjob.api.v1alpha1.workflows.tabular import Category, ColumnName, repeated_categories

Family = Literal["Linear", "Logistic", "Poisson"]


class Predictor(Part):
    """A column that explains the outcome."""

    name: ColumnName = Field(description="Name of the column in the table that the script passes to fit_regression.")
    categories: tuple[Category, ...] | None = Field(
        default=None,
        strict=False,
        min_length=2,
        max_length=64,
        description='All values of a categorical column, such as ["never", "former", "current"] or ["1", "2"]. The '
        "first is the reference. Default: the column is a number.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        yield from repeated_categories(self.categories or ())

    @property
    def terms(self) -> tuple[str, ...]:
        """Names of its coefficients: one for a number, else one for each category but the first."""
        if self.categories is None:
            return (self.name,)
        return tuple(f"{self.name}={category}" for category in self.categories[1:])


class RegressionOptions(Part):
    """The model to fit."""

    family: Family = Field(
        description="Linear: least squares. Logistic: an outcome of 0 or 1, with odds ratios. Poisson: a count, with "
        "rate ratios."
    )
    outcome: ColumnName = Field(description="Name of the column to explain.")
    predictors: tuple[Predictor, ...] = Field(
        strict=False, min_length=1, max_length=128, description="Columns that explain it, besides an intercept."
    )
    exposure: ColumnName | None = Field(
        default=None,
        description="For Poisson: the column with each row's time at risk, such as person-years. Its logarithm is the "
        "offset. Default: none.",
    )
    site_effects: bool = Field(
        default=False,
        description="Whether each site gets a fixed effect. The server then learns each site's number of rows and "
        "column totals, even with secure aggregation.",
    )
    confidence: float = Field(default=0.95, ge=0.5, lt=1, description="Level of the confidence intervals.")
    max_iterations: int = Field(default=50, ge=2, le=200, description="Most steps of Newton's method.")
    min_category_rows: int = Field(
        default=3,
        ge=3,
        le=1_000_000,
        description="A site declines if a category, or the rarer value of a binary column, has fewer rows but not 0.",
    )

    @property
    def columns(self) -> tuple[str, ...]:
        """Names of all columns that the model reads."""
        exposure = (self.exposure,) if self.exposure else ()
        return self.outcome, *(predictor.name for predictor in self.predictors), *exposure

    @property
    def shared_parameters(self) -> int:
        """Number of coefficients, without the effects of sites."""
        return 1 + sum(len(predictor.terms) for predictor in self.predictors)

    def _broken_rules(self) -> Iterator[Broken]:
        names = [predictor.name for predictor in self.predictors]
        yield from repeated(names, ("predictors",), "predictor")
        if self.outcome in names:
            yield Broken(("outcome",), self.outcome, "a column that is not among the predictors")
        if self.exposure is not None and self.family != "Poisson":
            yield Broken(("exposure",), self.exposure, "a value only with the family Poisson")


class Regression(Workflow):
    """Linear, logistic and Poisson regression, with the estimates and standard errors of the pooled rows."""

    traits = Traits(
        model=Model.NONE,
        schedule=Schedule.SYNCHRONOUS,
        sites_send=Sends.CROSS_PRODUCTS,
        aggregation=Aggregation.OWN_SUMS,
        step=Step.NO_WEIGHTS,
        correction=Correction.NONE,
        accepts_new_tensors=False,
        reveals_one_site=None,  # see `fewest_sites_in_aggregate`
        encrypted_variant=None,
    )

    type: Literal["Regression"] = Field(default="Regression", description="Algorithm of the workflow.")
    rounds: int = Field(ge=1, le=1, description="Always 1: all iterations of the fit are in one round.")
    options: RegressionOptions = Field(description="Options of the workflow.")

    def _broken_rules(self) -> Iterator[Broken]:
        if self.clients_per_round:
            yield Broken(("clientsPerRound",), self.clients_per_round, "0: a regression is fitted to all sites")
        if self.close != "Deadline":
            yield Broken(("close",), self.close, "Deadline: all iterations need the same sites")
        if self.max_examples is not None:
            yield Broken(("maxExamples",), self.max_examples, "no value: a regression weights every row equally")
        if self.stop_when is not None:
            yield Broken(("stopWhen",), self.stop_when.metric, "no value: a regression stops when it has converged")

    def broken_site_rules(self, sites: Sequence[str]) -> Iterator[Broken]:
        """See `Workflow.broken_site_rules`."""
        count = self.options.shared_parameters + (len(sites) - 1 if self.options.site_effects else 0)
        if count > REGRESSION_PARAMETERS.value:
            allowed = f"at most {REGRESSION_PARAMETERS.value}, with those of categories and of sites"
            yield Broken(("options", "predictors"), f"{count} coefficients", allowed)

    def fewest_sites_in_aggregate(self, results: FewestSites, sites: int) -> FewestSites:  # noqa: ARG002
        """See `Workflow.fewest_sites_in_aggregate`."""
        if self.options.site_effects:
            return FewestSites(1, "workflow.options.siteEffects: sites get a coefficient that describes one site")
        return results

    def describe_disclosure(self) -> Disclosure:
        """See `Workflow.describe_disclosure`."""
        options = self.options
        site_effects = "the effects of the sites still reveal this site's number of rows and column totals"
        return Disclosure(
            results=f"in each of up to {options.max_iterations} iterations of a regression, {RESULTS[Sends.CROSS_PRODUCTS]}",
            product="the coefficients and the job's report",
            reveals="the sums include cross-tabulations of the categories, in which a cell can count a single person; "
            "a dishonest server can also concentrate a sum on a few records",
            despite_masks=site_effects if options.site_effects else "",
            columns=options.columns,
        )
