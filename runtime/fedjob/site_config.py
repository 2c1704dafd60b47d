"""The one builder of a client's configuration, for a pod, a local run and `fedjob.testing`.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from .api import PolicySpec, SiteJobSpec
from .api.config import Charged, LogFormat, SiteConfig, exchanged, restrictions
from .api.v1alpha1.privacy import has_keys
from .api.v1alpha1.workflows.custom import code_in
from .privacy.settings import protections
from .trust.policy.assignment import copy_same_named


@dataclass(frozen=True)
class Placement:
    """What depends on where a client runs. The fields up to `log` are those of `SiteConfig`."""

    server: str
    tls: Path
    work: Path
    relay: Path | None = None
    peer_port: int | None = None
    metrics: str | None = None
    log: LogFormat = "text"
    # The files of a custom workflow, where they are not mounted from the assignment's trainer.files.
    workflow_code: str = ""
    workflow_siblings: Mapping[str, str] = field(default_factory=dict)
    has_site_keys: bool = True  # whether the sites have the keys that a policy pins in peers.keys


def build_site_config(
    assignment: SiteJobSpec, policy: PolicySpec | None, placement: Placement, charged: Charged | None = None
) -> SiteConfig:
    """Return the configuration of a site's client.

    A field of the assignment is copied to the field of the same name, unless a step below replaces it.
    policy: None for a site without limits. charged: what the site's ledger covers of the job.
    """
    workflow = assignment.workflow
    privacy = assignment.privacy
    fields = copy_same_named(SiteConfig, assignment)

    # 1. The job. `fedjob.get_config` restores the workflow's unset fields.
    fields |= {
        "job": assignment.job.name,
        "uid": assignment.job.uid,
        "attempt": assignment.job.attempt,
        "sites": assignment.all_sites,
        "server_name": assignment.server.name,
        "workflow": workflow.model_dump(mode="json", exclude_none=True),
        # A pod never takes it from the image, as the policy's inlineCode covers it.
        "workflow_code": placement.workflow_code or code_in(assignment.trainer.files, workflow),
        "workflow_siblings": placement.workflow_siblings,
    }

    # 2. What leaves the site, and how it is protected.
    fields |= exchanged(assignment.exchange, privacy)
    fields |= protections(privacy, workflow, len(assignment.sites), assignment.examples, charged)
    fields |= restrictions(workflow, privacy, policy)
    fields["require_encryption"] = has_keys(workflow, privacy)  # not a restriction, which would restart running scripts
    if not placement.has_site_keys:
        fields["peer_keys"] = ()

    # 3. Addresses and paths.
    fields |= {
        "server": placement.server,
        "relay": placement.relay,
        "tls": placement.tls,
        "work": placement.work,
        "peer_port": placement.peer_port,
        "metrics": placement.metrics,
        "log": placement.log,
    }
    return SiteConfig(**fields)
