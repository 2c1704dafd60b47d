"""The model card of an export: README.md in the format of the Hugging Face Hub.  PURE

The card names only the sites that the lineage does, and attributes no score or count to any of them. It has no time, so
that a run always gives the same text.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import yaml

from ...api import JobSpec
from ...api.v1alpha1.defects import KINDS
from ...api.v1alpha1.workflows.overlap import overlaps
from ...base.text.formatting import plural
from ...base.text.sanitize import one_line
from ...jobfile import synthetic_data
from ...jobfile.delta import find_large_deltas
from ...telemetry import missing_sites
from ...telemetry.privacy import UNVERIFIED
from ...telemetry.records import PrivacyStatus, RoundRecord, Status
from ...telemetry.warnings import RESETS
from ..report.summary import join_records
from .card_scores import describe_scores
from .lineage import Lineage
from .markdown import escape, render_list, render_table

_SYNTHETIC = (
    "**All sites used synthetic data from a template, so neither the model nor its scores describe real data.**"
)

CARD_FILE = "README.md"

_UNITS = {"Record": "Record (one training record)", "Site": "Site (all data of one site)"}
# The job's warnings that weaken a protection which the card states. Their own texts name sites and their sizes.
_CAVEATS = {
    "ParticipantsChanged": "The sites or their weights differed between rounds, so comparing the rounds may reveal a "
    "single site's update despite secure aggregation.",
    "CoarseUpdates": "Updates had 16 bits or fewer and unequal weights, so the server may have been able to recover "
    "them despite secure aggregation.",
    "NotPrivate": "The script was written for differential privacy, but the job added no noise.",
}
_TO_FILL_IN = {
    "Intended use": "the task, the intended users, and uses that are out of scope",
    "Training data": "the population, the inclusion criteria, the period and the preprocessing",
    "Bias, risks and limitations": "groups and settings in which the model is untested or performs worse",
    "License and contact": "the terms of use, and who is responsible for the model",
}


@dataclass(frozen=True)
class Run:
    """The records of a complete run, and the lineage of the model to export.

    is_best: whether that is the best model. has_privacy_history: whether the status covers the privacy settings of
    all attempts; that of fedjob 0.3.0 has only those of the last.
    """

    lineage: Lineage
    spec: JobSpec
    status: Status
    history: Sequence[RoundRecord]
    is_best: bool
    has_privacy_history: bool

    def find_missing_sites(self) -> list[missing_sites.MissingSite]:
        """Return the training sites that the rounds up to this model lack."""
        rounds = [record for record in self.history if record.round < self.lineage.rounds]
        missing = missing_sites.find_in_records(self.status, rounds)
        return [site for site in missing if site.name not in self.spec.evaluators]


def render_card(run: Run) -> str:
    """Return the text of a model's card."""
    title = run.spec.study.title if run.spec.study else run.lineage.job.name
    blocks = [
        _render_front_matter(title, run.lineage),
        f"# {escape(title)}",
        "fedjob generated this card from the records of a federated learning job. The card is not a certification, "
        "and makes no claim of compliance with any law or standard.",
        *([_SYNTHETIC] if _has_synthetic_data(run.spec) else ()),
        *_describe_study(run.spec),
        *_describe_lineage(run),
        *(() if run.spec.workflow.only_evaluates else _describe_sites(run.lineage)),
        *_describe_missing_sites(run),
        *_describe_resets(run.status),
        *_describe_accepted_defects(run.spec),
        *_describe_evaluation(run),
        *_describe_protections(run),
    ]
    for heading, prompt in _TO_FILL_IN.items():
        blocks += [f"## {heading}", f"*To be completed by the model's authors: {prompt}.*"]
    return "\n\n".join(blocks) + "\n"


def is_card_of(card: bytes, lineage: Lineage) -> bool:
    """Return whether a card, which a person may have edited, belongs to this model."""
    return lineage.model.digest.encode() in card


def _render_front_matter(title: str, lineage: Lineage) -> str:
    metadata = {
        "model_name": one_line(title),
        "tags": ["federated-learning", "fedjob"],
        "fedjob": {"job": lineage.job.name, "model_digest": lineage.model.digest},
    }
    base = lineage.base_model
    if base and base.name:
        metadata["base_model"] = base.name
    if base and base.relation:
        metadata["library_name"] = "peft" if base.relation == "adapter" else "transformers"
    return f"---\n{yaml.safe_dump(metadata, allow_unicode=True, sort_keys=False)}---"


def _has_synthetic_data(spec: JobSpec) -> bool:
    return synthetic_data.is_requested(spec) and not synthetic_data.is_overridden(spec)


def _describe_study(spec: JobSpec) -> Iterator[str]:
    if spec.study is None:
        return
    yield "## Study"
    yield render_list(
        {
            "Purpose": spec.study.purpose or "not stated",
            "Ethics reference (not verified)": spec.study.ethics_reference or "not stated",
        }
    )


def _describe_accepted_defects(spec: JobSpec) -> Iterator[str]:
    if not spec.accept:
        return
    yield "## Accepted defects"
    yield "The job's author declared these defects as intended. Without that, each would fail the job if it occurs."
    yield "\n".join(f"- {escape(str(entry))}: {entry.kind.meaning}" for entry in spec.accept)


def _describe_lineage(run: Run) -> Iterator[str]:
    lineage = run.lineage
    job = lineage.job
    facts = {
        "Model": f"the {'best' if run.is_best else 'final'} model, after {plural(lineage.rounds, 'round')}",
        "Workflow": f"{lineage.workflow} with overlap" if overlaps(run.spec.workflow) else lineage.workflow,
        "Job": f"{job.name} ({job.uid})",
        "Environment": "a cluster" if job.environment == "cluster" else "a local run, with all sites on one machine",
        "Job file digest": job.digest,
        "Model digest": lineage.model.digest,
        "SHA-256 of model.safetensors": lineage.model.sha256,
    }
    if run.spec.workflow.only_evaluates:
        facts["Model"] = "the initial model, which this job evaluated and did not train"
    if base := lineage.base_model:
        stated = {"Base model": base.name, "Base model revision": base.revision, "Base model digest": base.digest}
        facts |= {label: value for label, value in stated.items() if value}
    if lineage.initial_model:
        facts["Initial model"] = lineage.initial_model.text
    for each in lineage.inputs:
        facts[f"Input {each.name}"] = f"the results of job {each.job}, in inputs/ (digest {str(each.digest)[:16]}…)"
    for role, image in job.images.items():
        facts[f"Image of the {role}"] = image
    yield "## Lineage"
    yield render_list(facts)


def _describe_sites(lineage: Lineage) -> Iterator[str]:
    rows = [
        (site.name, str(each.rounds), each.data or "not stated", each.data_version or "not stated")
        for site in lineage.sites
        for each in site.trained_on
    ]
    yield "## Sites"
    yield render_table(("Site", "Rounds", "Data", "Data version"), rows) if rows else "No site has trained this model."


def _describe_missing_sites(run: Run) -> Iterator[str]:
    """Count the missing sites. A card is published, and must not name a site that has declined the study."""
    if missing := run.find_missing_sites():
        extent = "some or all rounds" if any(site.answered for site in missing) else "all rounds"
        sites = plural(len(run.spec.training_sites), "training site")
        yield f"**This model lacks {len(missing)} of the job's {sites} in {extent}.**"


def _describe_resets(status: Status) -> Iterator[str]:
    if reasons := sorted({warning.reason for warning in status.warnings}.intersection(RESETS)):
        yield (
            f"**A site lost training state, such as that of its optimizer, during the job** ({', '.join(reasons)}). "
            "An undisturbed job may give another model."
        )


def _describe_evaluation(run: Run) -> Iterator[str]:
    # A round scores the model with which it begins.
    record = next((each for each in reversed(run.history) if each.round == run.lineage.rounds), None)
    job_sites = (record.job_sites if record else 0) or len(run.spec.training_sites)
    return describe_scores(join_records(run.status, run.history, (), run.spec), job_sites, is_best=run.is_best)


def _describe_protections(run: Run) -> Iterator[str]:
    privacy = run.status.privacy or PrivacyStatus()
    facts = {
        "Secure aggregation": _describe_secure_aggregation(run, privacy),
        **_describe_differential_privacy(run, privacy),
        "Metrics of each site": _describe_site_metrics(run),
    }
    if privacy.outside:
        facts["Not covered by ε" if privacy.unit else "Not covered by secure aggregation"] = "; ".join(privacy.outside)
    yield "## Privacy protections"
    yield render_list(facts)
    if privacy.unit and run.lineage.initial_model:
        yield "ε does not cover what the initial model had already learned from the same data."
    if privacy.unit and run.lineage.base_model:
        yield "ε does not cover what the base model had already learned from the same data."
    warned = {warning.reason for warning in run.status.warnings}
    yield from (caveat for reason, caveat in _CAVEATS.items() if reason in warned)
    if find_large_deltas(run.spec):
        yield KINDS["DeltaTooLarge"].meaning
    if not privacy.unit:
        yield "Without differential privacy, the model may reveal information about its training data."


def _describe_secure_aggregation(run: Run, privacy: PrivacyStatus) -> str:
    if privacy.colluding_sites is None:
        return "not confirmed for every round" if "secureAggregation" in run.status.privacy_changes else "none"
    if not run.has_privacy_history:
        return "in the job's last attempt; not recorded for earlier attempts"
    return f"in every round, tolerating {plural(privacy.colluding_sites, 'site')} colluding with the server"


def _describe_differential_privacy(run: Run, privacy: PrivacyStatus) -> dict[str, str]:
    if not privacy.unit:
        return {"Differential privacy": "none"}
    # Only the largest: the ε of a site can reveal its size.
    spent = max((site.epsilon for site in privacy.sites.values()), default=privacy.epsilon)
    scope = "the whole job, including any rounds after this model" if run.is_best else "the whole job"
    caveat = f" ({UNVERIFIED})" if privacy.unverified else ""
    return {
        "Differential privacy": f"unit {_UNITS.get(privacy.unit, privacy.unit)}",
        "ε spent": f"at most {spent} at each site over {scope}; the limit was {privacy.epsilon}{caveat}",
        "δ": f"{privacy.delta:g}",
    }


def _describe_site_metrics(run: Run) -> str:
    if "metrics" in run.status.privacy_changes:
        return "sent to the server in some rounds, without noise or secure aggregation"
    if not run.spec.privacy.withholds_metrics:
        return "sent to the server without noise or secure aggregation, unless the site's policy withheld them"
    return "withheld" if run.has_privacy_history else "withheld in the job's last attempt"
