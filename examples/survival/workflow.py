"""The server's part: Kaplan-Meier curves and a log-rank test from summed counts, a Cox model from summed derivatives.

With a stratum for each site, the log partial likelihood is the sum of the sites' own. So Newton's method on the sums
gives the fit of the pooled rows.
"""

from dataclasses import dataclass, replace
from math import erfc, exp, inf, lgamma, log, sqrt
from statistics import NormalDist

import numpy as np
from pydantic import BaseModel, Field, model_validator

from fedjob import JobFailed
from fedjob.model.task_kinds import SUMMARIZE, table
from fedjob.telemetry.records import Details, Table
from fedjob.tensors.tree import Tree, in_memory
from fedjob.workflows import site_differences
from fedjob.workflows.peers import Message
from fedjob.workflows.profiles import Profile, from_counts

TASK_KINDS = table(SUMMARIZE)  # a task for the script, whose result is its meta
Z = NormalDist().inv_cdf(0.975)
CLEAR_MARGIN = 0.1  # from one half, beyond which a site's share of events shows which code is the frequent one


class Options(BaseModel):
    """The job's `customOptions`. Each site applies its own copy, whatever the server asks."""

    time: str
    event: str
    event_value: float | str = 1.0
    censored_value: float | str = 0.0
    covariates: list[str] = Field(min_length=1, max_length=40)  # their information matrix must fit a result's meta
    group: str | None = None
    levels: list[float | str] = []
    interval: float = Field(ge=0, allow_inf_nan=False)  # no default, as it has a unit; 0 sends exact times
    min_patients: int = Field(default=10, ge=1)  # a site with fewer sends nothing
    schema_file: str | None = None  # a Table Schema that the sites' own tables must satisfy
    max_steps: int = Field(default=50, ge=1)

    @model_validator(mode="after")
    def consistent(self):
        if len({self.time, self.event, *self.covariates}) < 2 + len(self.covariates):
            raise ValueError("time, event and covariates name a column twice")
        if self.event_value == self.censored_value:
            raise ValueError("event_value and censored_value are the same")
        if (self.group is None) != (not self.levels) or len(set(self.levels)) < len(self.levels):
            raise ValueError("expected group together with its distinct levels, or neither")
        return self


@dataclass(frozen=True)
class State:
    round: int
    model: Tree | None


def start(_):
    return State(0, None)


def server(peers, state, workflow, options):
    for t in range(state.round, workflow.rounds):
        tables, comparison = analyze(peers, t, options)
        peers.describe(Details(tables=tables, comparison=comparison))
        yield State(t + 1, in_memory({"coefficients": np.array(tables[0].columns["coef"])}))


def analyze(peers, t, options):
    """Return the tables of the results, the Cox model first, and the comparison of the sites."""
    settings, digests = options.model_dump(), {}

    def ask(**question):
        """Return the answers of all sites: a sum without one of them would belong to another model."""
        task = Message(SUMMARIZE.name, t, meta=question)
        results = peers.ask_all(peers.clients, task, quorum=len(peers.clients)).all()
        answers = dict(sorted((result.sender, result.meta) for result in results))
        for site, answer in answers.items():
            if answer["options"] != settings or digests.setdefault(site, answer["digest"]) != answer["digest"]:
                raise JobFailed("DataChanged", f"the rows or options of {site} have changed; start a new run")
        return answers

    def derivatives(beta):
        return summed(ask(beta=beta.tolist()))

    sites = ask()
    check(peers, sites, options)
    at_zero = ask(beta=[0.0] * len(options.covariates))
    comparison = site_differences.publish(peers, list(differences(sites, at_zero, options)))
    beta, covariance = fit(derivatives, summed(at_zero), options)
    patients = {name: [site[name] for site in sites.values()] for name in ("patients", "events", "incomplete")}
    groups = counts_by_group(sites, options)
    curves = {name: kaplan_meier(name, counts, options) for name, counts in groups.items()}
    tables = [cox(beta, covariance, options), *curves.values(), median_survival(curves, options)]
    if test := log_rank(groups, options):
        tables.append(test)
    elif options.group:
        peers.warn("NoLogRankTest", f"the events allow no comparison of two levels of {options.group}")
    return (*tables, Table("Patients", patients, rows=tuple(sites))), comparison


def summed(answers):
    """Return the log likelihood, its gradient and the information of all sites together."""
    names = "likelihood", "score", "information"
    return [sum(np.array(answer[name]) for answer in answers.values()) for name in names]


def check(peers, sites, options):
    """Refuse data without a result, and warn of what may be a mistake."""

    def warn(reason, applies, message):
        if names := [name for name, site in sites.items() if applies(site)]:
            peers.warn(reason, f"{message}: {', '.join(names)}")

    if 0 < len(sample := [name for name, site in sites.items() if site["sample"]]) < len(sites):
        raise JobFailed("MixedData", f"{sample[0]} has no data set, unlike other sites; set sites[].data for each")
    if not any(site["events"] for site in sites.values()):
        raise JobFailed("NoEvents", f"no site has an event in {options.event}; check event_value")
    warn("IncompleteRows", lambda site: site["incomplete"], "rows with a missing value are left out")
    warn("NoEvents", lambda site: not site["events"], "sites without events count only for the curves")
    warn("NoCensoring", lambda site: site["events"] == site["patients"], f"check {options.event}; all are events at")
    if len({row[0] for site in sites.values() for counts in site["counts"] for row in counts}) < 3:
        peers.warn("CoarseCurves", f"the curves have fewer than 3 times; is interval in the unit of {options.time}?")


def differences(sites, at_zero, options):
    """Yield the columns in which a site differs grossly. at_zero: each site's derivatives at coefficients of 0."""
    times = {name: time_profile(site["counts"], options.interval) for name, site in sites.items()}
    yield from site_differences.compare(options.time, times)
    events = {name: binary_profile(site["events"], site["patients"]) for name, site in sites.items()}
    in_events = site_differences.compare(options.event, {name: own for name, own in events.items() if own.deviation})
    yield from in_events
    miscoded = {name for each in in_events for name in each.sites}  # whose covariates all seem to act otherwise
    for at, covariate in enumerate(options.covariates):
        profiles, effects = {}, {}
        for name, answer in at_zero.items():
            # The information is the sum, over the events, of the covariate's variance among the patients at risk.
            if (count := sites[name]["events"]) and (information := answer["information"][at][at]) >= 0:
                variance = information / count  # of a covariate of 0 and 1, at most the share of the rarer value
                profiles[name] = Profile(count, deviation=sqrt(variance), varied=min(variance, 0.25))
                effects[name] = np.array([answer["score"][at] / sqrt(information) if information else 0])
        effects = {name: own for name, own in effects.items() if name not in miscoded}
        in_spread = site_differences.compare(covariate, profiles)
        yield from in_spread or opposite_effects(covariate, effects, events, options)


def opposite_effects(covariate, effects, events, options):
    """Return where a covariate acts in the opposite way. Reversed event codes can have the same result."""
    found = site_differences.compare_effects(covariate, effects)
    shares = [own.mean for own in events.values()]
    if max(shares) < 0.5 - CLEAR_MARGIN or min(shares) > 0.5 + CLEAR_MARGIN:  # so the event codes agree
        return found
    column = f"{options.event} or {covariate}"
    return [replace(each, column=column, message=f"{options.event!r} or {each.message}") for each in found]


def time_profile(counts, interval):
    """Return the profile of a site's times. Those of an interval count as spread over it."""
    when, died, left = np.array([row for group in counts for row in group], dtype=float).T
    return from_counts([*(when - 0.75 * interval), *(when - 0.25 * interval)], np.tile(died + left, 2) / 2)


def binary_profile(ones, count):
    return Profile(count, ones / count, sqrt(ones * (count - ones)) / count)


def fit(derivatives, at_zero, options):
    """Return the coefficients and their covariance, by Newton's method with step halving from 0."""
    beta = np.zeros(len(options.covariates))
    likelihood, score, information = at_zero
    scale = np.sqrt(information.diagonal())
    if constant := [name for name, spread in zip(options.covariates, scale, strict=True) if not spread]:
        raise JobFailed("ConstantCovariate", f"{', '.join(constant)}: does not vary within any site; remove it")
    scales = np.outer(scale, scale)  # with these divided out, no tolerance depends on a covariate's unit
    if names := undetermined(information / scales, 1e-9, options):
        raise JobFailed("Collinear", f"{names} are collinear within the sites; remove one of them")

    length = 1.0
    for _ in range(options.max_steps):
        covariance = np.linalg.inv(information / scales) / scales
        step = covariance @ score
        if score @ step < 1e-18:  # the step is below 1e-9 standard errors
            return beta, covariance
        tried = derivatives(beta + length * step)
        if tried[0] >= likelihood - 1e-12 * abs(likelihood):
            beta, (likelihood, score, information), length = beta + length * step, tried, 1.0
        else:
            length /= 2
        if names := undetermined(information / scales, 1e-10, options):
            why = "the likelihood has no maximum, as when a group has no events, or there is an extreme outlier"
            raise JobFailed("Separation", f"{names}: {why}; remove the covariate, merge its levels or correct it")
    raise JobFailed("NotConverged", f"the Cox model has not converged in {options.max_steps} steps; raise max_steps")


def undetermined(information, least, options):
    """Return the covariates of a direction with too little information, or ""."""
    values, vectors = np.linalg.eigh(information)
    involved = zip(options.covariates, abs(vectors[:, 0]) > 0.01, strict=True)
    return ", ".join(name for name, counts in involved if counts) if values[0] < least else ""


def cox(beta, covariance, options):
    error = np.sqrt(covariance.diagonal())
    columns = {
        "coef": beta,
        "se": error,
        "hazard ratio": np.exp(beta),
        "lower": np.exp(beta - Z * error),
        "upper": np.exp(beta + Z * error),
        "p": [erfc(abs(z) / sqrt(2)) for z in beta / error],
    }
    note = "Stratified by site, with Efron's method for ties. 95 % intervals and p-values are Wald's."
    return Table("Cox model", columns, rows=options.covariates, note=note)


def counts_by_group(sites, options):
    """Return, for each group that has patients, the rows of all sites: a time, its events and its censored patients."""
    names = [f"{options.group} = {str(level).removesuffix('.0')}" for level in options.levels] or ["all patients"]
    rows = {name: [row for site in sites.values() for row in site["counts"][at]] for at, name in enumerate(names)}
    return {name: np.array(own, dtype=float) for name, own in rows.items() if own}


def life_table(counts, times):
    """Return the numbers of patients at risk, of events and of censored patients. times: sorted, with all of `counts`."""
    when, died, left = counts.T
    position = np.searchsorted(times, when)
    events = np.bincount(position, died, len(times))
    censored = np.bincount(position, left, len(times))
    return np.cumsum((events + censored)[::-1])[::-1], events, censored


def rounding_note(options):
    return f" Times are rounded up to multiples of {options.interval:g}." if options.interval else ""


def kaplan_meier(name, counts, options):
    """Return the Kaplan-Meier estimate of a group, with Greenwood's variance."""
    times = np.unique(counts[:, 0])
    at_risk, events, censored = life_table(counts, times)
    survival = np.cumprod(1 - events / at_risk)
    with np.errstate(divide="ignore", invalid="ignore"):  # at 0 and 1, the interval is that point
        width = Z * np.sqrt(np.cumsum(events / at_risk / (at_risk - events))) / -np.log(survival)
    width = np.where(np.isfinite(width), width, 0)
    columns = {"time": times, "at risk": at_risk, "events": events, "censored": censored, "survival": survival}
    columns |= {"lower": survival ** np.exp(width), "upper": survival ** np.exp(-width)}
    return Table(f"Kaplan-Meier, {name}", columns, note=f"95 % log-log intervals.{rounding_note(options)}")


def median_survival(curves, options):
    """Return when each curve and its confidence limits first reach one half (Brookmeyer and Crowley, 1982)."""

    def first_time_at_half(curve, column):
        points = zip(curve.columns["time"], curve.columns[column], strict=True)
        return next((time for time, share in points if share <= 0.5 + 1e-12), inf)  # a product may just miss 0.5

    columns = {
        "patients": [curve.columns["at risk"][0] for curve in curves.values()],
        "events": [sum(curve.columns["events"]) for curve in curves.values()],
    }
    for name, column in (("median", "survival"), ("lower", "lower"), ("upper", "upper")):
        columns[name] = [first_time_at_half(curve, column) for curve in curves.values()]
    note = f"95 % intervals; ∞ means not reached.{rounding_note(options)}"
    return Table("Median survival", columns, rows=tuple(curves), note=note)


def log_rank(groups, options):
    """Return the test of whether all groups have the same hazard; None if no two groups can be compared."""
    times = np.unique(np.concatenate([counts[:, 0] for counts in groups.values()]))
    at_risk, events, _ = np.stack([life_table(counts, times) for counts in groups.values()], axis=1)
    all_at_risk = at_risk.sum(axis=0)
    all_events = events.sum(axis=0)
    shares = at_risk / all_at_risk
    excess = events.sum(axis=1) - shares @ all_events  # observed minus expected events
    weights = all_events * (all_at_risk - all_events) / np.maximum(all_at_risk - 1, 1)
    covariance = np.diag(shares @ weights) - (shares * weights) @ shares.T  # hypergeometric

    # A group that is never at risk at an event says nothing, and the first of the others follows from the rest.
    compared = np.flatnonzero(shares @ weights)[1:]
    if not len(compared):
        return None
    statistic = excess[compared] @ np.linalg.solve(covariance[np.ix_(compared, compared)], excess[compared])
    columns = {"chi-square": [statistic], "df": [len(compared)], "p": [chi_square_tail(statistic, len(compared))]}
    note = f"Of all patients together, not stratified by site.{rounding_note(options)}"
    return Table("Log-rank test", columns, rows=(options.group,), note=note)


def chi_square_tail(statistic, freedom):
    """Return the p-value of a chi-square statistic. Each two degrees of freedom add a term."""
    if (half := statistic / 2) <= 0:
        return 1.0
    first = erfc(sqrt(half)) if freedom % 2 else 0.0
    return first + sum(exp(k / 2 * log(half) - half - lgamma(k / 2 + 1)) for k in range(freedom % 2, freedom, 2))
