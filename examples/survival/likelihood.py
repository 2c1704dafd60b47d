"""Cox's partial likelihood of one stratum, with Efron's approximation for ties (Efron, JASA 72, 1977).

A set of patients is summarized as the logarithm of its total risk, and the mean and covariance of its covariates,
weighted by risk. Unlike plain sums of exp(x @ beta), these neither overflow nor cancel.
"""

import numpy as np


def derivatives(time, event, x, beta):
    """Return the log likelihood, its gradient and its negative Hessian. time, event: [n]; x: [n, p]; beta: [p]."""
    likelihood, score, information = 0.0, np.zeros(len(beta)), np.zeros((len(beta), len(beta)))
    if not event.any():
        return likelihood, score, information
    order = np.lexsort((event, -time))  # the latest first, and at each time its events last
    order = order[: np.flatnonzero(event[order])[-1] + 1]  # the others are never at risk
    time, event, x = -time[order], event[order], x[order]  # negated, to ascend
    x = x - np.median(x, axis=0)  # changes no result, and makes a constant exactly 0
    eta = x @ beta

    at_risk, done = (-np.inf, 0.0, 0.0), 0
    for when, deaths in zip(*np.unique(time[event], return_counts=True), strict=True):
        stop = np.searchsorted(time, when, side="right")
        start = stop - deaths
        if done < start:
            at_risk = union(at_risk, summary(x[done:start], eta[done:start]))
        dying = summary(x[start:stop], eta[start:stop])
        likelihood += eta[start:stop].sum()
        score += x[start:stop].sum(axis=0)
        for remaining in range(1, deaths + 1):
            log_risk, mean, covariance = both = union(at_risk, (dying[0] + np.log(remaining / deaths), *dying[1:]))
            likelihood -= log_risk
            score -= mean
            information += covariance
        at_risk, done = both, stop
    return likelihood, score, information


def summary(x, eta):
    log_risk = np.logaddexp.reduce(eta)
    weights = np.exp(eta - log_risk)
    mean = weights @ x
    return log_risk, mean, (x - mean).T * weights @ (x - mean)


def union(a, b):
    log_risk = np.logaddexp(a[0], b[0])
    share_a, share_b, gap = np.exp(a[0] - log_risk), np.exp(b[0] - log_risk), b[1] - a[1]
    covariance = share_a * a[2] + share_b * b[2] + share_a * share_b * np.outer(gap, gap)
    return log_risk, share_a * a[1] + share_b * b[1], covariance
