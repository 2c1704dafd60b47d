"""Policies in a local run: what of them can be applied without a cluster, and that --resume keeps them."""

from __future__ import annotations

import hashlib
import logging
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from ..api import FederatedJob, PolicySpec
from ..api.v1alpha1.policy import AllowedImage, Check, Origin, Rule
from ..errors import ConfigError
from ..trust.policy.allow_list import repository_of
from ..trust.policy.assignment import DEFAULT_HUB, DEFAULT_IMAGE, imagined

_READS_SUBMITTER = re.compile(r"\bsubmitter\s*[.\[]")
log = logging.getLogger("fedjob.local")


@dataclass(frozen=True)
class PolicyFile:
    """A site's policy, and the file that it is from."""

    path: Path
    spec: PolicySpec

    @property
    def record(self) -> dict[str, str]:
        """What a run folder keeps of it."""
        digest = hashlib.sha256(self.spec.model_dump_json(exclude_defaults=True).encode()).hexdigest()
        return {"file": str(self.path.absolute()), "digest": digest}


def admit(job: FederatedJob, policies: Mapping[str, PolicyFile]) -> None:
    """Raise ConfigError if the policy of a site refuses the job."""
    from ..trust.policy.decision import decide  # slow to import, and most runs have no policy

    refusals: dict[tuple[Path, str], list[str]] = {}
    for site, policy in policies.items():
        local = policy.spec.model_copy(update={"rules": tuple(_applicable(each, job) for each in policy.spec.rules)})
        assignment = imagined(job, site, job.metadata.namespace, DEFAULT_HUB, DEFAULT_IMAGE)
        verdict = decide(local, assignment, datetime.now(UTC)).verdict
        if verdict.status == "False":
            refusals.setdefault((policy.path, verdict.message), []).append(site)
    if refusals:
        lines = [f"{path} refuses the job at {', '.join(sites)}: {why}" for (path, why), sites in refusals.items()]
        raise ConfigError("\n".join([*lines, "`fedjob policy check` explains each rule"]))


def _applicable(rule: Rule, job: FederatedJob) -> Rule:
    """Return a rule without the conditions on what a local run does not have."""
    unnamed = (AllowedImage(repository=repository_of(DEFAULT_IMAGE)),)
    passing = Check(expression="true", message="not applied")
    applicable = {
        "from_": Origin(namespaces=rule.from_.namespaces if _has_namespace(job) else None),
        "images": rule.images if job.spec.trainer.image else unnamed,
        "checks": tuple(passing if _READS_SUBMITTER.search(each.expression) else each for each in rule.checks),
    }
    return rule.model_copy(update=applicable)


def _has_namespace(job: FederatedJob) -> bool:
    return "namespace" in job.metadata.model_fields_set


def not_applied(policy: PolicySpec, job: FederatedJob, *, as_site: bool = False) -> Iterator[str]:
    """Yield the parts of a policy that a local run cannot apply."""
    rules = policy.rules
    if not as_site:
        yield "images (scripts run from the job's folder, not from an image)"
    elif job.spec.trainer.image is None:
        yield "images (the job names none)"
    if any(rule.from_.hubs for rule in rules):
        yield "from.hubs"
    if any(rule.from_.namespaces for rule in rules) and not _has_namespace(job):
        yield "from.namespaces (the job has no metadata.namespace)"
    if any(rule.from_.issuers or rule.from_.submitters for rule in rules):
        yield "from.issuers and from.submitters"
    if any(_READS_SUBMITTER.search(check.expression) for rule in rules for check in rule.checks):
        yield "checks that read submitter"
    if any(rule.approval == "Manual" for rule in rules):
        yield "manual approval"
    if policy.peers.keys:
        yield "the fingerprints of peers.keys (local sites have no site keys)"
    if policy.budgets:
        yield "the ledger of budgets (the job is judged as if nothing were spent, and is not charged)"
    if policy.pods.model_dump(exclude_defaults=True):
        yield "pods, except env and imageMirrors" if as_site else "pods"


def check_kept(before: Mapping[str, Mapping[str, str]], policies: Mapping[str, PolicyFile], job: FederatedJob) -> None:
    """Raise ConfigError if a site has lost the policy of the previous attempt; log a change. before: their records."""
    present = [site.name for site in job.spec.sites if site.name in before]
    if dropped := [f"--policy {site}={before[site]['file']}" for site in present if site not in policies]:
        raise ConfigError(f"this run has policies; add {' '.join(dropped)}, or start a new run without --resume")
    if changed := [site for site in present if before[site]["digest"] != policies[site].record["digest"]]:
        log.warning("changed since the previous attempt: the policy of %s", ", ".join(changed))
