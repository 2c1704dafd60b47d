"""What a job keeps from its server, and the keys by which a site knows the others."""

from collections.abc import Iterator
from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import Broken, DnsLabel, Part, Sha256
from fedjob.api.v1alpha1.workflow import Workflow

PeerEncryption = Literal["Preferred", "Required"]
Metrics = Literal["Send", "Withhold"]

ENCRYPTED = ("Swarm", "Gossip", "PeerCyclic", "Split", "PeerCrossSiteEvaluation", "Custom")
"""Workflows whose sites send each other messages that the server cannot read."""
THROUGH_THE_SERVER = {"Cyclic": "PeerCyclic", "CrossSiteEvaluation": "PeerCrossSiteEvaluation"}
"""Workflows whose server reads one site's model and hands it to another, each with its encrypted form."""
SCORING = ("CrossSiteEvaluation", "PeerCrossSiteEvaluation", "Statistics")
"""Workflows whose purpose is what the sites measure."""


class Privacy(Part):
    """What the job keeps from its server. A site's policy can demand more."""

    peer_encryption: PeerEncryption = Field(
        default="Preferred",
        description="End-to-end encryption of messages between sites. Preferred: encrypted unless a site or the server "
        "runs an earlier release, which causes the warning NotEncrypted. Required: never unencrypted.",
    )
    metrics: Metrics = Field(
        default="Send",
        description="Whether sites send metrics, logged values, meta and the report of a clip, or keep them. Withhold "
        "excludes stopWhen, model.best, Statistics and cross-site evaluation.",
    )


def needs_metrics(workflow: Workflow) -> str:
    """Return why a workflow cannot run at a site that withholds its metrics, with the field; "" if it can."""
    if workflow.type in SCORING:
        return f"spec.workflow.type is {workflow.type}, whose result is what the sites measure"
    return "spec.workflow.stopWhen reads a metric of the sites" if workflow.stop_when else ""


def broken_privacy_rules(privacy: Privacy, workflow: Workflow, *, keeps_best: bool) -> Iterator[Broken]:
    """Yield the broken rules between a job's privacy and its workflow; paths start at the job's spec."""
    best = "spec.model.best reads a metric of the sites" if keeps_best else ""
    if privacy.metrics == "Withhold" and (why := needs_metrics(workflow) or best):
        yield Broken(("privacy", "metrics"), "Withhold", f"Send; {why}")
    if privacy.peer_encryption == "Required" and workflow.type not in ENCRYPTED:
        instead = THROUGH_THE_SERVER.get(workflow.type, "Swarm")
        why = f"the server of {workflow.type} reads what each site sends; use {instead}"
        yield Broken(("privacy", "peerEncryption"), "Required", f"Preferred; {why}")


class PeerKey(Part):
    """The site key of another site."""

    site: DnsLabel = Field(description="Name of the site.")
    fingerprint: Sha256 = Field(
        description="Fingerprint of its key, from status.siteKey of its SitePolicy. Get it from that site's "
        "administrator, not through the hub."
    )
