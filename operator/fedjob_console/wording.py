"""States, protections and audit entries in words for people who neither program nor know Kubernetes.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal

from fedjob.api.v1alpha1.reasons import BACKS_OFF
from fedjob.base.text.formatting import bytes_text, metric_text
from fedjob.cluster.status.job_view import Obstacle, Score, SiteView
from fedjob.trust.approvals.history import BY_A_PERSON, Record
from fedjob.trust.approvals.review import Summary
from fedjob.trust.approvals.state import ACCEPTED, DENIED, NEEDS_APPROVAL, UNKNOWN, State
from fedjob.trust.audit.chain import Entry

Tone = Literal["good", "busy", "warn", "bad", "soft"]


@dataclass(frozen=True)
class Standing:
    """A state. label: a few words. text: what it means, and what happens next. detail: for an administrator."""

    label: str
    tone: Tone
    text: str = ""
    detail: str = ""


# ------------------------------------------------------------------------------------------------------- at a site

_ASK_ADMINISTRATOR: Final = "An approval cannot change this. Ask the site's administrator if the job should run."
_NOT_ALLOWED: Final = ("Not allowed", "The site's policy does not allow this job.")
_BLOCKED: Final = {
    "SiteSuspended": ("Site suspended", "An administrator has suspended this site, so no job runs."),
    "DataNotFound": ("Data not found", "This site does not offer the data that the job asks for."),
    "LedgerNotReady": ("Budget unknown", "The site cannot tell how much of its privacy budget is spent."),
    "NoPolicy": ("No policy", "This site has no policy yet, so no job may run."),
}
OUTBOUND_LABELS: Final = {
    "Results": "What is sent",
    "Reveals": "What that reveals",
    "Recipients": "Who gets the result",
    "Server": "The hub's server",
    "Other sites": "The other sites",
    "Noise": "Protective noise",
    "Clipping": "Size limit",
    "Initial model": "Starting model",
    "Metrics": "Scores, such as accuracy",
    "Errors": "Error messages",
    "Script log": "The program's printed output",
    "Total ε": "Greatest total ε",
    "Differencing": "Comparing its jobs",
}

_TERMS: Final = {
    "model update": "a list of numbers that the program has learned from the data",
    "round": "one exchange with the hub",
    "script": "the study's program",
    "secure aggregation": "a method that hides a single site's results from the hub",
}


def explain_terms(texts: Iterable[str]) -> dict[str, str]:
    """Return the meaning of each technical term that occurs in some texts."""
    words = " ".join(texts).casefold().replace("(", " ")
    return {term: meaning for term, meaning in _TERMS.items() if f" {term}" in f" {words}"}


def describe_job_at_site(job: Summary, stop_remedy: str | None = None) -> Standing:
    """Return where a job stands at a site. stop_remedy: see `enforce_denial`."""
    state = job.state
    if state.is_stopping:
        return Standing("Stopping", "bad", "The job may no longer run here, and the site is ending its program.")
    if state.reason == DENIED:
        return _describe_denial(state, stop_remedy)
    if state.has_ended:
        return _describe_end(job)
    if state.reason == NEEDS_APPROVAL:
        return Standing("Waiting for a decision", "warn", "Nothing runs, and no data is read, until it is approved.")
    if state.reason == UNKNOWN:
        return Standing("Not checked yet", "warn", "The site has not yet compared this job with its policy.")
    if state.reason != ACCEPTED:
        label, text = _BLOCKED.get(state.reason, _NOT_ALLOWED)
        return Standing(label, "bad", f"{text} {_ASK_ADMINISTRATOR}", state.message)
    return _describe_run(job)


def describe_record(record: Record) -> Standing:
    """Return a decision in the site's history."""
    tone: Tone = "good" if record.decision in ("Approved", "Allowed") else "bad"
    who = record.by or ("an unnamed person" if record.decision in BY_A_PERSON else "the site's policy")
    reason = f" Reason: {record.reason}" if record.reason else ""
    return Standing(
        record.decision, tone, f"{record.decision} by {who} on {record.time:%Y-%m-%d at %H:%M} UTC.{reason}"
    )


def _describe_denial(state: State, stop_remedy: str | None) -> Standing:
    decided = state.decided
    text = f"Denied by {decided.by}." if decided and decided.by else "Denied."
    if decided and decided.reason:
        text += f" Reason: {decided.reason}"
    if stop_remedy:
        danger = "The job still runs and can send results, because the site does not respond."
        return Standing("Still running", "bad", f"{danger} {text} Ask the site's administrator now to {stop_remedy}")
    if stop_remedy is not None:
        done = "The site does not respond, so the console has stopped the program itself. It ends within a minute."
        return Standing("Stopped", "bad", f"{done} {text}")
    if not state.is_confirmed:
        waiting = "The site has not confirmed this yet, so the job may still be running."
        return Standing("Denial recorded", "warn", f"{waiting} {text}")
    return Standing("Denied", "bad", text)


def _describe_end(job: Summary) -> Standing:
    activity = job.activity
    if activity.outcome == "Succeeded":
        return Standing("Finished", "good", f"This site has done its part. {_describe_permission(job.state)}")
    if activity.outcome or activity.reason == BACKS_OFF:
        return Standing("Failed", "bad", "The study's program has failed at this site.", activity.message)
    if activity.reason == "ScriptCutOff":
        text = "The study is complete, but its program was stopped here before it had finished."
        return Standing("Cut off", "warn", text, activity.message)
    if job.state.reason not in (ACCEPTED, NEEDS_APPROVAL, UNKNOWN):
        label, text = _BLOCKED.get(job.state.reason, _NOT_ALLOWED)
        return Standing(label, "soft", f"{text} The hub has ended the job.", job.state.message)
    return Standing("Ended", "soft", "The hub has ended the job. It needs no decision.")


def _describe_run(job: Summary) -> Standing:
    state, activity = job.state, job.activity
    permission = _describe_permission(state)
    if state.is_running:
        return Standing("Running", "busy", f"{permission} The study's program is running at this site.")
    label = "Approved" if state.decided and state.decided.is_current else "Allowed"
    if not state.is_confirmed:
        return Standing(label, "good", f"{permission} The site has not confirmed this yet.")
    if activity.reason == "Suspended":
        text = "It is not running: the hub is waiting for other sites, has paused the study, or has ended it."
        return Standing(label, "good", f"{permission} {text}")
    if activity.reason == "FetchingBase":
        return Standing("Starting", "busy", f"{permission} The site is fetching the study's pretrained model.")
    if activity.reason in ("", "NotStarted", "Pending", "Finished"):
        return Standing("Starting", "busy", f"{permission} The study's program is starting.")
    text = "The study's program cannot run at the moment. If this lasts, send the details to the site's administrator."
    return Standing("Held up", "warn", f"{permission} {text}", f"{activity.reason}: {activity.message}")


def _describe_permission(state: State) -> str:
    decided = state.decided
    if decided and decided.is_current and decided.decision == "Approved":
        return f"Approved by {decided.by}." if decided.by else "Approved."
    return "The site's policy allows it without an approval."


# ------------------------------------------------------------------------------------------------------ at the hub

ENDED_STATES: Final = ("Complete", "Failed")
_STATES: Final[Mapping[str, tuple[str, Tone]]] = {
    "Complete": ("Complete", "good"),
    "Failed": ("Failed", "bad"),
    "Training": ("Training", "busy"),
    "Starting": ("Starting", "busy"),
    "Pending": ("Starting", "busy"),
    "Assigning": ("Being asked", "busy"),
    "Assigned": ("Being asked", "busy"),
    "Restarting": ("Restarting", "warn"),
    "Resuming": ("Resuming", "busy"),
    "CopyingModel": ("Copying its starting model", "busy"),
    "Declined": ("Skips this round", "soft"),
    "Left": ("Disconnected", "soft"),
    "Stopped": ("Stopped", "soft"),
    "Running": ("Running", "busy"),
    "Waiting": ("Waiting", "busy"),
    "Downloading": ("Receiving the model", "busy"),
    "Uploading": ("Sending its result", "busy"),
    "Absent": ("Not connected yet", "warn"),
    "Answered": ("Has sent its result", "busy"),
    "Finished": ("Finished", "good"),
    "Accepted": ("Ready", "good"),
    "Suspended": ("Paused", "soft"),
    "Suspending": ("Pausing", "soft"),
    "Removed": ("Removed", "soft"),
    "NeedsApproval": ("Waiting for approval", "warn"),
    "WaitingForDecisions": ("Waiting for its sites", "warn"),
    "Queued": ("Starting", "busy"),
    "SiteUnavailable": ("Waiting for a site", "warn"),
    "WaitingForSite": ("Waiting for its turn", "warn"),
    "WaitingForTurn": ("Waiting for its turn", "warn"),
    "WaitingForQueue": ("Waiting for computers", "warn"),
    "WaitingForUpload": ("Waiting for its starting model", "warn"),
    "WaitingForJob": ("Waiting for another study", "warn"),
    "Denied": ("Denied", "bad"),
    "Refused": ("Refused", "bad"),
    "Lost": ("Connection lost", "bad"),
}
_SITE_MEANINGS: Final = {
    "NeedsApproval": "A person at this site has to approve the study. Remind your contact there.",
    "Denied": "A person at this site has denied or stopped the study.",
    "Refused": "This site's policy does not allow the study as it is. Show the details to your data scientist.",
    "SiteSuspended": "This site has suspended all jobs. Ask your contact there.",
    "DataNotFound": "This site does not offer the data that the study asks for.",
    "Suspended": "This site is ready, and waits for the study to start or to continue.",
    "Pending": "The study's program is starting at this site.",
    "FetchingBase": "This site is fetching the study's pretrained model.",
    "NoRoomForBase": "This site has no room for the study's pretrained model yet. Ask your contact there.",
    "Restarting": "The study's program has failed at this site, and is started again.",
    "RestartBudgetExhausted": "The study's program keeps failing at this site. Show the details to your data scientist.",
    "WaitingForQueue": "This site's computers are busy with other work.",
    "Unschedulable": "This site has no free computer for the study.",
    "HubUnreachable": "This site is not connected to the hub. Ask your contact there.",
    "RoundsMissed": "This site's results do not arrive in time, or are not accepted.",
    "SiteNotApproved": "The hub's administrator has excluded this site.",
    "JobEnded": "The study ended before this site had finished.",
}
_LAST_WAITS: Final = {
    "NeedsApproval": "The study ended while it waited for an approval at this site.",
    "Suspended": "The study ended while this site was waiting for it.",
    "Pending": "The study ended while its program was starting at this site.",
    "FetchingBase": "The study ended while this site was fetching its pretrained model.",
    "NoRoomForBase": "The study ended while this site had no room for its pretrained model.",
    "Restarting": "The study's program failed at this site, and the study ended before it ran again.",
    "WaitingForQueue": "The study ended while this site's computers were busy with other work.",
    "Unschedulable": "The study ended while this site had no free computer for it.",
}
_OTHER_TROUBLE: Final = "The study does not run at this site. Show the details to your data scientist."
_TOO_FEW_SITES: Final = "Too few sites are ready to train. The list below says why for each site."
_OBSTACLES_BY_REASON: Final = {
    "WaitingForDecisions": "The study starts once every site has decided. The list below shows who has not.",
    "NoSiteYet": _TOO_FEW_SITES,
    "WaitingForSites": _TOO_FEW_SITES,
    "Suspended": "The study is paused. Your data scientist can resume it.",
    "Suspending": "The study pauses when its present round is complete.",
    "WaitingForTurn": "Your team has as many running studies as the hub allows. This one starts when it is next.",
    "WaitingForUpload": "The study waits for your data scientist to upload its starting model.",
    "WaitingForJob": "The study waits for an earlier study, whose model it continues.",
    "SiteUnavailable": "The study waits for a site, and continues when that is back. The list below says which.",
    "SiteAbsent": "Not every site takes part at the moment. The list below says why.",
    "SiteFailed": "The study's program has failed at a site. The list below says where.",
    "SiteRefused": "A site does not allow the study. The list below says which.",
    "QuorumUnreachable": "The study has failed, as too few of its sites were left.",
    "QuorumNotMet": "The study has failed, as too few sites sent a result in one round.",
    "StartDeadlineExceeded": "The study has failed, as it could not start in time.",
    "DeadlineExceeded": "The study has failed, as it ran longer than its time limit.",
}
_OBSTACLES_BY_KIND: Final = {
    "Accepted": "The hub does not accept the study as it is.",
    "SitesAvailable": "The sites are busy with other studies. This one continues when it is next.",
    "Progressing": "The rounds are not advancing as they should.",
    "Tracking": "The scores do not reach your team's experiment tracker. Training is not affected.",
    "Failed": "The study has failed. Your data scientist may be able to continue it from its last round.",
}
_OTHER_OBSTACLE: Final = "A technical problem at the hub holds the study up."


def describe_state(word: str) -> Standing:
    """Return the state of a job at the hub, or of a site in it."""
    label, tone = _STATES.get(word, ("Held up", "warn"))
    return Standing(label, tone)


def describe_site(site: SiteView, job_state: str) -> Standing:
    """Return what a site does in a job, and why if it does not train."""
    if job_state in ENDED_STATES and site.reason in _LAST_WAITS:
        return Standing("Ended", "soft", _LAST_WAITS[site.reason], site.why)
    state = describe_state(site.reason if site.reason in (NEEDS_APPROVAL, DENIED) else site.state)
    if site.reason in ("", "Succeeded"):
        return Standing(state.label, state.tone, detail=site.message)
    text = _SITE_MEANINGS.get(site.reason, _OTHER_TROUBLE)
    if site.reason == DENIED:  # the message has the person's reason
        return Standing(state.label, state.tone, f"{text} It reports: {site.message}", site.remedy)
    return Standing(state.label, state.tone, text, f"{site.why}\n{site.remedy}")


def describe_obstacles(obstacles: Sequence[Obstacle]) -> list[Standing]:
    """Return what blocks a job or has ended it, with each sentence once."""
    found: dict[str, Standing] = {}
    for obstacle in obstacles:
        text = _OBSTACLES_BY_REASON.get(obstacle.reason) or _OBSTACLES_BY_KIND.get(obstacle.kind, _OTHER_OBSTACLE)
        details = found[text].detail if text in found else "", obstacle.text, obstacle.remedy
        tone: Tone = "bad" if obstacle.kind == "Failed" else "warn"
        found[text] = Standing(obstacle.kind, tone, text, "\n".join(filter(None, details)))
    return list(found.values())


def write_score(score: Score) -> str:
    """Return a score with as many digits as the report shows."""
    try:
        return metric_text(float(score.value))
    except ValueError:
        return score.value


# --------------------------------------------------------------------------------------------------- the audit log

_ENDS: Final = {"Succeeded": "The study's program finished.", "Failed": "The study's program failed."}
_PURPOSES: Final = {
    "InitialModel": "a starting model",
    "Update": "a model update",
    "MaskedUpdate": "a masked model update",
    "Shares": "keys with which the hub unmasks a sum",
    "Evaluation": "scores of a model",
    "ModelSettings": "changes to a model's configuration and tokenizer",
    "MaskedScores": "masked scores of a model",
    "LocalModel": "this site's own model",
    "Statistics": "statistics of the data",
    "Histograms": "histograms of the data",
    "PeerModel": "a model or a model update",
    "PublishedModel": "the joint model",
    "LoggedValue": "a value that the program has logged",
    "Warning": "a warning",
    "DeclinedTask": "the reason for skipping a round",
    "Farewell": "a notice that the program has ended",
    "ScriptLog": "the program's printed output",
}
_EVENTS: Final = {
    ("operator", "start"): "The study's program was started.",
    ("operator", "anchor"): "The last entry of the program's own log was recorded.",
    ("operator", "ledger"): "The ledger of privacy budgets was created or reset.",
    ("operator", "archive"): "Older entries were moved to the archive.",
    ("operator", "log"): "The audit log was full, or has room again.",
    ("client", "start"): "The program connected to the hub.",
    ("client", "end"): "The program disconnected from the hub.",
    ("client", "refusal"): "A result was kept at the site, as it broke a limit.",
    ("client", "warning"): "The program gave a warning.",
    ("client", "torn"): "An incomplete entry was dropped after a crash.",
}


def describe_entry(entry: Entry) -> str:
    """Return what an audit entry records, as a sentence. A script can write any value into its own log."""
    facts = entry.facts
    match entry.writer, entry.event:
        case "operator", "decision":
            return _describe_decision(facts)
        case "operator", "end":
            return _ENDS.get(str(facts.get("reason")), "The study's program was stopped.")
        case "operator", "policy":
            return f"The site's policy was {str(facts.get('reason', 'changed')).lower()}."
        case "operator", "study":
            decision = str(facts.get("reason")).lower()
            return f"A whole study was {decision} by {facts.get('approver') or 'a person'}: {facts.get('title')}"
        case "operator", "charge":
            return f"ε {facts.get('cost')} was charged to the privacy budget {facts.get('budget')}."
        case "operator", "release":
            return f"Reported to the hub: {facts.get('message')}"
        case "client", "release":
            return _describe_release(facts)
    return _EVENTS.get((entry.writer, entry.event), entry.event)


def _describe_release(facts: Mapping[str, Any]) -> str:
    purpose, receiver, size = str(facts.get("purpose")), facts.get("receiver"), facts.get("bytes")
    amount = f" ({bytes_text(size)})" if isinstance(size, int) and 0 <= size < 2**63 else ""
    return f"Sent to {'the hub' if receiver == 'server' else receiver}: {_PURPOSES.get(purpose, purpose)}{amount}."


def _describe_decision(facts: Mapping[str, Any]) -> str:
    reason, approver = facts.get("reason"), facts.get("approver")
    if reason == ACCEPTED:
        return f"Approved by {approver}." if approver else "Accepted under the site's policy."
    if reason == DENIED:
        message = str(facts.get("message") or "denied")
        return message[:1].upper() + message[1:]
    if reason == NEEDS_APPROVAL:
        return "The job began to wait for an approval."
    return f"The site refused the job ({reason})."
