"""A job at the hub as data, for the terminal and the web console: progress, sites, and problems with remedies.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from ...api.v1alpha1.defects import Acceptance
from ...api.v1alpha1.reasons import DERIVED, JOB_CONDITIONS, SITE_JOB_CONDITIONS, SITE_REASONS, UNAVAILABLE, Condition
from ...api.v1alpha1.workflows import read_rounds
from ...base.text.formatting import plural, warning_text
from ...base.text.sanitize import one_line
from ...telemetry import contribution, metric_basis, missing_sites, privacy
from ...telemetry.missing_sites import MissingSite
from ...telemetry.records import Basis, Contribution, InitialModel, PrivacyStatus, from_json
from ...telemetry.warnings import RESETS
from ...trust.approvals.study import Description, describe_study
from .repetition import Shown

Raw = Mapping[str, Any]

_BAD_WHEN_TRUE: Final = frozenset({"Degraded", "Failed"})
# Not a problem in itself: a stage that is still to come, or a consequence of another condition.
_QUIET: Final = frozenset({
    "NotAccepted", "NotStarted", "NotFinished", "Waiting", "Finished", "Issuing", "Pending", "AllSites",
    "Complete", "Failed", "CopyingModel", "Resuming", "Queued", "WaitingForPods",
})  # fmt: skip


@dataclass(frozen=True)
class Obstacle:
    """A condition that blocks or has ended the job. remedy: what to do about it, "" if nothing."""

    kind: str
    reason: str
    message: str
    remedy: str

    @property
    def text(self) -> str:
        """Type, reason and message in one line."""
        return ": ".join(part for part in (self.kind, self.reason, self.message) if part)


@dataclass(frozen=True)
class SiteView:
    """A site in a job.

    state: in the round if its script runs, else that of its pods. reason, message: why it does not train; either may be
    "". trouble: the reason of a site that does not run, also if it is not worth showing. remedy: for that reason.
    has_withdrawn: it has withdrawn its approval of the study, and the message says why.
    """

    name: str
    state: str
    reason: str
    message: str
    trouble: str
    remedy: str
    examples: int
    restarts: int
    contribution: Contribution
    has_withdrawn: bool

    @property
    def why(self) -> str:
        """Reason and message in one line."""
        return ": ".join(part for part in (self.reason, self.message) if part)


@dataclass(frozen=True)
class Score:
    """A metric. value: as text. basis: which sites, rows and model it rests on, in words."""

    name: str
    value: str
    basis: str


@dataclass(frozen=True)
class ExternalResult:
    """The first metrics of a model at an external site. title: names both. reason: why there are no metrics."""

    title: str
    metrics: tuple[Score, ...]
    reason: str


@dataclass(frozen=True)
class Headline:
    """A job in a list. site_summary: such as 2/3, "" if unknown. missing_sites: of a complete job."""

    name: str
    namespace: str
    study: Description | None
    state: str
    completed_rounds: int
    total_rounds: int
    eta_seconds: int
    site_summary: str
    metrics: tuple[Score, ...]
    course: tuple[str, ...]
    missing_sites: tuple[MissingSite, ...]

    @property
    def shortfall(self) -> str:
        """A sentence on the sites that the result lacks, "" if there are none."""
        return f"{missing_sites.describe(self.missing_sites, 'The result')}." if self.missing_sites else ""


@dataclass(frozen=True)
class JobView(Headline):
    """A job in full.

    privacy: lines on its protections. obstacles: without what `sites` states. warnings: as lines, by reason and
    message. ending: why it completed without all its rounds. accepted: the entries of `spec.accept`.
    """

    attempt: int
    server_restarts: int
    last_round_seconds: float
    bytes_in: int
    bytes_out: int
    initial_model: InitialModel | None
    sites: tuple[SiteView, ...]
    privacy: tuple[str, ...]
    obstacles: tuple[Obstacle, ...]
    warnings: Mapping[tuple[str, str], str]
    ending: Obstacle | None
    external: tuple[ExternalResult, ...]
    accepted: tuple[str, ...]


def summarize(job: Raw) -> Headline:
    """Return the summary of a FederatedJob, as the API server returns it."""
    status, progress = job.get("status") or {}, _progress(job)
    metadata = job.get("metadata") or {}
    study = (job.get("spec") or {}).get("study")
    return Headline(
        name=metadata.get("name", ""),
        namespace=metadata.get("namespace", ""),
        study=describe_study(study["title"], study.get("purpose"), study.get("ethicsReference")) if study else None,
        state=str(status.get("state") or "Pending"),
        completed_rounds=progress.get("completedRounds") or 0,
        total_rounds=progress.get("totalRounds") or read_rounds(job["spec"]["workflow"]),
        eta_seconds=progress.get("etaSeconds") or 0,
        site_summary=(status.get("siteSummary") or {}).get("text") or "",
        metrics=tuple(_describe_metric(metric) for metric in status.get("metrics") or ()),
        course=tuple(
            contribution.course(progress.get("leader", ""), progress.get("term", 0), progress.get("order", ()))
        ),
        missing_sites=tuple(missing_sites.find_in_resource(job)) if status.get("state") == "Complete" else (),
    )


def describe(job: Raw, *, remedies: bool = True) -> JobView:
    """Return the whole view of a FederatedJob. remedies: the caller shows those too."""
    status, progress = job.get("status") or {}, _progress(job)
    accepted = (job.get("spec") or {}).get("accept") or ()
    return JobView(
        **vars(summarize(job)),
        attempt=status.get("attempt") or 1,
        server_restarts=(status.get("server") or {}).get("restarts") or 0,
        last_round_seconds=float(progress.get("lastRoundSeconds") or 0),
        bytes_in=progress.get("bytesIn") or 0,
        bytes_out=progress.get("bytesOut") or 0,
        initial_model=_initial_model(job),
        sites=tuple(_describe_site(job, site) for site in _sites(job)),
        privacy=tuple(map(one_line, describe_privacy(job))),
        obstacles=tuple(_obstacles_below_sites(job, remedies=remedies)),
        warnings=_warnings(job),
        ending=_ending(job),
        external=tuple(_describe_external(result) for result in progress.get("external") or ()),
        accepted=tuple(one_line(str(Acceptance.model_construct(**each))) for each in accepted),
    )


def _describe_site(job: Raw, site: Raw) -> SiteView:
    reason, message = _cause(site)
    trouble = _trouble(site)
    needs_remedy = trouble and not _waits_for_its_turn(job)
    return SiteView(
        name=site["name"],
        state=_state(site),
        reason=reason,
        message=message,
        trouble=trouble,
        remedy=_site_remedy(trouble, ended=_has_ended(job)) if needs_remedy else "",
        examples=site.get("examples") or 0,
        restarts=site.get("restarts") or 0,
        contribution=from_json(Contribution, site),
        has_withdrawn=bool(site.get("withdrawn")),
    )


def _trouble(site: Raw) -> str:
    return "" if site.get("state") == "Running" else site.get("reason") or ""


def obstacles(job: Raw) -> list[Obstacle]:
    """Return the conditions that block the job, in the order of its stages."""
    found: list[Obstacle] = []
    for condition in (job.get("status") or {}).get("conditions") or ():
        kind, reason = condition["type"], condition["reason"]
        bad = "True" if kind in _BAD_WHEN_TRUE else "False"
        if kind in DERIVED | {"Complete"} or condition["status"] != bad or reason in _QUIET:
            continue
        if reason == "WaitingForSites" and not _ready(job):
            continue  # sites cannot connect before the server is ready
        if reason == "WaitingForSites" and job["status"].get("state") == UNAVAILABLE:
            continue  # the condition Progressing names the sites, with a deadline and a remedy
        is_held = any(obstacle.reason in ("WaitingForDecisions", "WaitingForTurn") for obstacle in found)
        if reason == "NoSiteYet" and (is_held or _waits_for_its_turn(job)):
            continue
        todo = remedy(kind, reason, ended=_has_ended(job))
        found.append(Obstacle(kind, reason, one_line(condition.get("message") or ""), todo))
    said = {obstacle.message for obstacle in found}
    return found + [obstacle for obstacle in _list_server_obstacles(job) if obstacle.message not in said]


def _list_server_obstacles(job: Raw) -> list[Obstacle]:
    """Return the conditions that the job's running server reports."""
    progress = _progress(job)
    if progress.get("state") != "Running":
        return []
    conditions = progress.get("conditions") or ()
    return [
        Obstacle(each["type"], each.get("reason") or "", one_line(each.get("message") or ""), "") for each in conditions
    ]


def _obstacles_below_sites(job: Raw, *, remedies: bool) -> list[Obstacle]:
    """Return the obstacles without what the sites or earlier obstacles state. remedies: the view shows those too."""
    shown = Shown()
    for site in _sites(job):
        shown.add(*_cause(site))
    for reason in filter(None, map(_trouble, _sites(job))) if remedies else ():
        shown.add(reason, "", _site_remedy(reason, ended=_has_ended(job)))
    found = []
    for obstacle in obstacles(job):
        todo = "" if shown.has_remedy(obstacle.remedy) else obstacle.remedy
        found.append(replace(obstacle, message=shown.shorten(obstacle.message), remedy=todo))
        shown.add(obstacle.reason, obstacle.message, obstacle.remedy if remedies else "")
    return found


def remedy(kind: str, reason: str, conditions: Mapping[str, Condition] = JOB_CONDITIONS, *, ended: bool = False) -> str:
    """Return the remedy for a condition's reason; "" if there is none or a newer version added the reason."""
    found = conditions[kind].reasons.get(reason) if kind in conditions else None
    return found.remedy(ended=ended) if found else ""


def _has_ended(job: Raw) -> bool:
    return (job.get("status") or {}).get("state") in ("Complete", "Failed")


def _waits_for_its_turn(job: Raw) -> bool:
    """Return whether other jobs keep the job from its sites, where it then has nothing to correct."""
    return (job.get("status") or {}).get("state") == "WaitingForSite"


def _ready(job: Raw) -> bool:
    conditions = (job.get("status") or {}).get("conditions") or ()
    return any(c["type"] == "ServerReady" and c["status"] == "True" for c in conditions)


def describe_resets(job: Raw) -> list[str]:
    """Return the lines of the warnings that a site has trained on without some of its state."""
    return [line for (reason, _), line in _warnings(job).items() if reason in RESETS]


def _warnings(job: Raw) -> dict[tuple[str, str], str]:
    """Return the lines of the job's warnings, by reason and message."""
    return {
        (w["reason"], w.get("message", "")): one_line(
            warning_text(w["reason"], w.get("message", ""), w.get("sites") or (), w.get("siteCount") or 0)
        )
        for w in _progress(job).get("warnings") or ()
    }


def _initial_model(job: Raw) -> InitialModel | None:
    """Return the model of spec.model.initial.path or fromJob."""
    asked = (job.get("spec", {}).get("model") or {}).get("initial") or {}
    digest = ((job.get("status") or {}).get("initialModel") or {}).get("digest", "")
    found = InitialModel(digest, asked.get("path", ""), asked.get("fromJob", ""))
    return found if found.source else None


def describe_privacy(job: Raw) -> list[str]:
    """Return the lines on differential privacy and masks."""
    if not (told := _progress(job).get("privacy")):
        return []
    # A server that has died may have run more rounds than it has reported.
    unreported = job["status"].get("state") == "Failed" and _progress(job).get("state") != "Failed"
    sites = {each["site"]: {"epsilon": (told if unreported else each)["epsilon"]} for each in told.get("spent") or ()}
    found = from_json(PrivacyStatus, {**told, "sites": sites})
    return privacy.notes(found) + privacy.spent(found)


def _ending(job: Raw) -> Obstacle | None:
    """Return why a job completed without all its rounds; None if it did not."""
    conditions = (job.get("status") or {}).get("conditions") or ()
    complete: Raw = next((c for c in conditions if c["type"] == "Complete" and c["status"] == "True"), {})
    reason, message = complete.get("reason", ""), one_line(complete.get("message") or "")
    if reason in ("", "RoundsCompleted"):
        return None
    return Obstacle("Complete", reason, message, remedy("Complete", reason))


def _site_remedy(reason: str, *, ended: bool) -> str:
    """Return the remedy for a reason of a SiteJob, or for one that the hub gives a site."""
    of_hub = SITE_REASONS[reason].remedy(ended=ended) if reason in SITE_REASONS else ""
    of_site = (remedy(kind, reason, SITE_JOB_CONDITIONS, ended=ended) for kind in SITE_JOB_CONDITIONS)
    return next(filter(None, of_site), of_hub)


def _state(site: Raw) -> str:
    """Return the site's state in the round if its script runs, else the state of its pods."""
    state = str(site.get("state") or "Pending")
    return str(site.get("training") or state) if state == "Running" else state


def _cause(site: Raw) -> tuple[str, str]:
    """Return the reason and the message to show for a site; either may be ""."""
    if site.get("state") == "Running":
        is_current = site.get("training") == "Lost" or site.get("reason") == "BatchJobs"  # else of a past failure
        return "", one_line(site.get("trainingMessage") or (site.get("message") if is_current else "") or "")
    reason = site.get("reason") or ""
    if reason in ("", "NotStarted", "Pending", "Suspended", "Succeeded") and not site.get("message"):
        return "", ""
    return one_line(reason), one_line(site.get("message") or "")


def _progress(job: Raw) -> Raw:
    return (job.get("status") or {}).get("progress") or {}


def _describe_metric(metric: Raw) -> Score:
    basis = from_json(Basis, metric.get("basis") or {"sites": metric.get("sites") or 0})
    return _create_score(metric, metric_basis.describe(basis))


def _describe_external(result: Raw) -> ExternalResult:
    metrics = result.get("metrics") or ()
    bases = [from_json(Basis, metric.get("basis") or {}) for metric in metrics]
    basis = bases[0] if bases else from_json(Basis, {"model": result["model"]})
    facts = [f"external site {result['site']}" if "site" in result else "external sites together"]
    if "examples" in result and any(each.rows is None for each in bases):
        facts.append(plural(result["examples"], "example"))
    facts.append(metric_basis.describe_model(basis, is_external=True))
    if result.get("mayHaveTrained"):
        facts.append("possibly fine-tuned")
    scores = map(_create_score, metrics, map(metric_basis.describe_combination, bases), strict=True)
    return ExternalResult(one_line(", ".join(facts)), tuple(scores), one_line(result.get("reason") or ""))


def _create_score(metric: Raw, basis: str) -> Score:
    return Score(one_line(metric["name"]), one_line(metric.get("value") or ""), basis)


def _sites(job: Raw) -> list[Raw]:
    return list((job.get("status") or {}).get("sites") or ())
