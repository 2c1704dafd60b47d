"""The scope that lets a site approve all jobs of a series at once.  PURE"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from ...api import FederatedJob, SiteJobSpec
from ...api.v1alpha1.study import MOST_VALUE_CHARACTERS, MOST_VALUES, MOST_VARIATIONS
from ...base.text.formatting import names_text
from ...trust.approvals import scope
from ...trust.policy.assignment import DEFAULT_HUB, DEFAULT_IMAGE, imagined


def declare_scope(jobs: Sequence[FederatedJob]) -> dict[str, Any]:
    """Return spec.study.scope with the values in which the assignments of any one site differ."""
    varied: dict[str, dict[str, None]] = defaultdict(dict)  # values as keys, which keeps their order
    for assignments in _assign(jobs, DEFAULT_IMAGE):
        found: dict[str, dict[str, None]] = defaultdict(dict)
        for assignment in assignments:
            for field, value in scope.read_values(assignment).items():
                found[field][str(value)] = None
        for field, values in found.items():
            if len(values) > 1:
                varied[field] |= values

    vary = [{"field": field, "values": list(values)} for field, values in sorted(varied.items()) if _fits(list(values))]
    has_baseline = len({job.spec.workflow.traits.has_global_model for job in jobs}) > 1
    declared = {"maxJobs": len(jobs), "vary": vary[:MOST_VARIATIONS], "baseline": has_baseline}
    return {name: value for name, value in declared.items() if value}


def count_approvals(jobs: Sequence[FederatedJob], default_image: str) -> int:
    """Return the most approvals that these jobs need at one site, under a rule with default settings."""
    return max(map(_count_at_site, _assign(jobs, default_image)))


def list_outliers(jobs: Sequence[FederatedJob]) -> list[tuple[str, str]]:
    """Return the job and the field of each value that the job's own scope does not allow."""
    assignments = (each for of_site in _assign(jobs, DEFAULT_IMAGE) for each in of_site)
    return sorted({(each.job.name, field) for each in assignments for field in scope.list_undeclared(each)})


def explain_uncovered_types(job: FederatedJob) -> str:
    """Return a warning about the workflows that a job's scope lists, but that no approval of it covers; "" if none."""
    assignment = imagined(job, job.spec.sites[0].name, "default", DEFAULT_HUB, DEFAULT_IMAGE)
    types = scope.list_uncovered_types(assignment)
    if not types:
        return ""
    return (
        f"spec.study.scope.vary: an approval of this job does not cover the workflow {names_text(types)}, which sends "
        "other data; for one approval of several steps, put their jobs in one file"
    )


def _count_at_site(assignments: Sequence[SiteJobSpec]) -> int:
    waiting = list(assignments)
    approvals = 0
    while waiting:
        first = waiting.pop(0)
        approvals += 1
        if first.scope and not (scope.explain_exclusion(first) or scope.allows_differencing(first)):
            covered = [each.job.name for each in waiting if scope.covers(first, each)][: first.scope.max_jobs - 1]
            waiting = [each for each in waiting if each.job.name not in covered]
    return approvals


def _assign(jobs: Sequence[FederatedJob], default_image: str) -> list[list[SiteJobSpec]]:
    """Return the assignments of each site. One site stands for all that have the same settings."""
    entries: dict[str, set[str]] = defaultdict(set)
    for job in jobs:
        for site in job.spec.sites:
            entries[site.name].add(site.model_dump_json(exclude={"name"}))
    sites = {frozenset(found): name for name, found in entries.items()}.values()
    return [
        [imagined(job, site, "default", DEFAULT_HUB, default_image) for job in jobs if _has_site(job, site)]
        for site in sites
    ]


def _has_site(job: FederatedJob, name: str) -> bool:
    return any(site.name == name for site in job.spec.sites)


def _fits(values: Sequence[str]) -> bool:
    return len(values) <= MOST_VALUES and all(len(each) <= MOST_VALUE_CHARACTERS for each in values)
