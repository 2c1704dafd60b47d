"""What a site demands of masks and noise, whatever its policy: it does not trust the hub to validate a job.  PURE"""

from __future__ import annotations

from collections.abc import Iterator

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.fields import Broken
from fedjob.api.v1alpha1.privacy import (
    broken_mask_rules,
    broken_noise_rules,
    broken_privacy_rules,
    broken_threshold_rules,
)
from fedjob.api.v1alpha1.workflows.overlap import broken_overlap_rules
from fedjob.privacy.differential_privacy.settings import noise_of, shortfall
from fedjob.trust.policy.verdict import Objection

_IN_AN_ASSIGNMENT = {"sites.0.examples": "examples", "model.exchange.params": "exchange.params"}


def objections(spec: SiteJobSpec) -> Iterator[Objection]:
    """Yield the rules of `spec.privacy` that an assignment breaks. Without any, its client's settings can be derived."""
    for rule in _broken(spec):
        path = ".".join(map(str, rule.path))
        yield Objection(f"{_IN_AN_ASSIGNMENT.get(path, path)}: expected {rule.allowed}")


def _broken(spec: SiteJobSpec) -> Iterator[Broken]:
    privacy, workflow = spec.privacy, spec.workflow
    if spec.evaluators and not workflow.traits.allows_evaluators:
        yield Broken(("evaluators",), spec.evaluators, f"none in the workflow {workflow.type}")
    if spec.evaluators and set(spec.evaluators) & set(spec.sites):
        yield Broken(("evaluators",), spec.evaluators, "no site that also trains")
    if not spec.sites and not workflow.only_evaluates:
        yield Broken(("sites",), spec.sites, "at least one site that trains")
    yield from broken_threshold_rules(privacy, workflow)
    yield from broken_overlap_rules(workflow, None, has_noise=privacy.differential is not None)
    if not privacy.masks and privacy.differential is None:
        return
    yield from broken_privacy_rules(privacy, workflow, keeps_best=False)
    yield from broken_mask_rules(privacy, workflow, len(spec.sites), spec.exchange.params)
    yield from broken_noise_rules(privacy, workflow, {0: spec.examples}, has_initial=True)  # the client offers no model
    if len(set(spec.sites)) < len(spec.sites):
        yield Broken(("sites",), spec.sites, "each name once")
    if workflow.clients_per_round > len(spec.sites):
        yield Broken(("workflow", "clientsPerRound"), workflow.clients_per_round, "at most the number of sites")
    if workflow.only_evaluates:  # it has no rounds for which to set the noise
        return
    try:
        noise_of(privacy, workflow.rounds, spec.examples)
    except ValueError as e:
        yield Broken(("privacy", "differential", "epsilon"), None, f"a larger value, or fewer steps: {e}")
    else:
        if needed := shortfall(privacy, workflow.rounds, [spec.examples]):
            yield Broken(("privacy", "differential", "epsilon"), None, needed)
