"""Options and traits of regression."""

from collections.abc import Iterator, Sequence
from typing import Final, Literal

from pydantic import Field

from fedjob.api.limits import REGRESSION_PARAMETERS
from fedjob.api.v1alpha1.disclosure import RESULTS, Disclosure
from fedjob.api.v1alpha1.fields import Broken, Part, repeated
from fedjob.api.v1alpha1.traits import Aggregation, Correction, Model, Schedule, Sends, Step, Traits
from fedjob.api.v1alpha1.workflow import FewestSites, Threshold, Workflow
from fedjob.api.v1alpha1.workflows.tabular import Category, ColumnName, ThresholdOptions, is_unset, repeated_categories

Family = Literal["Linear", "Logistic", "Poisson", "Cox"]
LEAST_COUNT: Final = 3  # the sum and the sum of squares of two values reveal both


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


class RegressionOptions(ThresholdOptions):
    """The model to fit."""

    family: Family = Field(
        description="Linear: least squares. Logistic: an outcome of 0 or 1, with odds ratios. Poisson: a count, with "
        "rate ratios. Cox: the time to an event, stratified by site, with hazard ratios."
    )
    outcome: ColumnName = Field(
        description="Name of the column to explain. For Cox: whether the row's time ends with the event."
    )
    outcome_categories: tuple[Category, ...] | None = Field(
        default=None,
        exclude_if=is_unset,
        strict=False,
        min_length=2,
        max_length=2,
        description="The two values of a binary outcome, the event last, such as [alive, dead]. Default: the outcome "
        "is a number, yes or no, or true or false.",
    )
    time: ColumnName | None = Field(
        default=None,
        exclude_if=is_unset,
        description="For Cox: the column with the time until the event or censoring. No time leaves a site.",
    )
    predictors: tuple[Predictor, ...] = Field(
        default=(),
        strict=False,
        max_length=128,
        description="Columns that explain it, besides an intercept. Required without scriptTerms.",
    )
    script_terms: bool | None = Field(
        default=None,
        exclude_if=is_unset,
        description="Whether the script adds columns such as splines and interactions, with the argument terms of "
        "fit_regression. Their names leave the site unmasked. Default: false.",
    )
    exposure: ColumnName | None = Field(
        default=None,
        description="For Poisson: the column with each row's time at risk, such as person-years. Its logarithm is the "
        "offset. Default: none.",
    )
    offset: ColumnName | None = Field(
        default=None,
        exclude_if=is_unset,
        description="A column that is added to the linear predictor, with the coefficient 1. Default: none.",
    )
    weights: ColumnName | None = Field(
        default=None,
        exclude_if=is_unset,
        description="The column with each row's weight, such as an inverse probability of treatment. Default: none.",
    )
    standard_errors: Literal["Model", "Robust"] | None = Field(
        default=None,
        exclude_if=is_unset,
        description="Model: from the information matrix. Robust: the sandwich estimator (HC0), with normal intervals. "
        "Default: Robust with weights and for overdispersed counts, else Model.",
    )
    site_effects: bool = Field(
        default=False,
        description="Whether each site gets a fixed effect. The server then learns each site's number of rows and "
        "column totals, even with secure aggregation.",
    )
    confidence: float = Field(default=0.95, ge=0.5, lt=1, description="Level of the confidence intervals.")
    max_iterations: int = Field(
        default=50,
        ge=2,
        le=200,
        description="Most steps of Newton's method, including those of the estimate within sites.",
    )
    min_count: int | None = Field(
        default=None,
        exclude_if=is_unset,
        ge=LEAST_COUNT,
        le=1_000_000,
        description="Fewest rows that any combination of the model's columns may set apart, checked by leverage. The "
        f"fit needs about as many rows for each coefficient. Default: {LEAST_COUNT}.",
    )
    min_category_rows: int = Field(
        default=3,
        ge=3,
        le=1_000_000,
        description="A site declines if a category, or the rarer value of a binary column, has fewer rows but not 0.",
    )

    @property
    def columns(self) -> tuple[str, ...]:
        """Names of all columns that the model reads."""
        optional = filter(None, (self.time, self.exposure, self.weights, self.offset))
        return self.outcome, *(predictor.name for predictor in self.predictors), *optional

    @property
    def terms(self) -> tuple[str, ...]:
        """Names of the predictors' coefficients."""
        return tuple(term for predictor in self.predictors for term in predictor.terms)

    @property
    def further_columns(self) -> dict[str, str]:
        """Names of the other columns whose products with the terms are summed, by option."""
        outcome = None if self.family == "Cox" else self.outcome
        names = {"outcome": outcome, "exposure": self.exposure, "weights": self.weights, "offset": self.offset}
        return {option: name for option, name in names.items() if name}

    @property
    def has_intercept(self) -> bool:
        """Whether the model has an intercept. In a Cox model, each site's baseline hazard takes its place."""
        return self.family != "Cox"

    @property
    def has_binary_outcome(self) -> bool:
        """Whether the outcome must be 0 or 1."""
        return self.family in ("Logistic", "Cox")

    @property
    def is_robust(self) -> bool:
        """Whether the standard errors are robust."""
        return self.standard_errors == "Robust" if self.standard_errors else self.weights is not None

    @property
    def adapts_errors(self) -> bool:
        """Whether the standard errors become robust if the counts are overdispersed."""
        return self.family == "Poisson" and self.standard_errors is None and self.weights is None

    @property
    def strictest_count(self) -> int:
        """The higher of minCount and minCategoryRows."""
        return max(self.min_count or LEAST_COUNT, self.min_category_rows)

    @property
    def shared_parameters(self) -> int:
        """Number of coefficients, without the script's terms and the effects of sites."""
        return self.has_intercept + len(self.terms)

    def _broken_rules(self) -> Iterator[Broken]:
        names = [predictor.name for predictor in self.predictors]
        yield from repeated(names, ("predictors",), "predictor")
        if self.outcome in names:
            yield Broken(("outcome",), self.outcome, "a column that is not among the predictors")
        if self.exposure is not None and self.family != "Poisson":
            yield Broken(("exposure",), self.exposure, "a value only with the family Poisson")
        if not (names or self.script_terms):
            yield Broken(("predictors",), None, "at least one predictor, or scriptTerms: true")
        for rule in repeated_categories(self.outcome_categories or ()):
            yield Broken(("outcomeCategories",), rule.given, rule.allowed)
        if self.site_effects and self.is_pooled:
            yield Broken(("siteEffects",), True, "false with thresholds: Pooled, which allows no results by site")
        yield from self._broken_cox_rules(names)

    def _broken_cox_rules(self, predictors: Sequence[str]) -> Iterator[Broken]:
        if self.family != "Cox":
            if self.time is not None:
                yield Broken(("time",), self.time, "a value only with the family Cox")
            return
        if self.time is None:
            yield Broken(("time",), None, "the column with the follow-up time, for the family Cox")
        elif self.time in (self.outcome, self.weights, self.offset, *predictors):
            yield Broken(("time",), self.time, "a column that the model does not use otherwise")
        if self.site_effects:
            yield Broken(("siteEffects",), True, "false with the family Cox, which is stratified by site")


class Regression(Workflow):
    """Linear, logistic, Poisson and Cox regression, with the estimates and standard errors of the pooled rows."""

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
    rounds: int = Field(default=1, ge=1, le=1, description="Always 1: all iterations of the fit are in one round.")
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

    def find_threshold(self) -> Threshold:
        """See `Workflow.find_threshold`."""
        return Threshold(self.options.min_count or LEAST_COUNT, self.options.is_pooled)

    def is_part_of_sums(self, field: str) -> bool:
        """See `Workflow.is_part_of_sums`."""
        option = field.removeprefix("workflow.options.")
        if option in ("minCount", "minCategoryRows"):  # otherwise, each site checks its rows before the first sum
            return self.options.is_pooled
        return super().is_part_of_sums(field) and option not in ("confidence", "maxIterations", "standardErrors")

    def describe_disclosure(self) -> Disclosure:
        """See `Workflow.describe_disclosure`."""
        options = self.options
        site_effects = "the effects of the sites still reveal this site's number of rows and column totals"
        when = f"in each of up to {options.max_iterations} iterations of a regression"
        results = f"{when}, {RESULTS[Sends.CROSS_PRODUCTS]}"
        if options.family == "Cox":
            results += "; the number of events, but none of their times"
        if options.is_robust or options.adapts_errors:
            results += "; the same products, weighted by the squared residuals"
        if options.script_terms:
            results += "; the script adds further columns, whose names are never masked"
        return Disclosure(
            results=results,
            product="the coefficients, their covariance and the job's report",
            reveals="the sums include cross-tabulations of the categories, in which a cell can count a single person; "
            "a dishonest server can also concentrate a sum on a few records",
            despite_masks=site_effects if options.site_effects else "",
            columns=options.columns,
        )
