"""States, protections and audit entries in words for people who neither program nor know Kubernetes.  PURE"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal

from fedjob.api.v1alpha1.reasons import BACKS_OFF
from fedjob.base.text.formatting import bytes_text, plural
from fedjob.trust.approvals.history import BY_A_PERSON, Record
from fedjob.trust.approvals.review import Summary
from fedjob.trust.approvals.sent import Amount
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
    "SiteSuspended": ("Site suspended", "An administrator has suspended this site, so no job may run."),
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
    if state.must_stop:
        return _describe_stop(job, stop_remedy)
    if state.reason == DENIED:
        return _describe_denial(state)
    if state.has_ended and not state.is_running:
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
    if record.decision == "Expired":
        return Standing("Expired", "soft", f"Expired on {record.time:%Y-%m-%d at %H:%M} UTC.")
    tone: Tone = "good" if record.decision in ("Approved", "Allowed") else "bad"
    who = record.by or ("an unnamed person" if record.decision in BY_A_PERSON else "the site's policy")
    reason = f" Reason: {record.reason}" if record.reason else ""
    outcome = record.outcome
    return Standing(outcome, tone, f"{outcome} by {who} on {record.time:%Y-%m-%d at %H:%M} UTC.{reason}")


def describe_stopping(stop_remedy: str | None, outage: str | None, *, is_applied: bool) -> Standing:
    """Return the state of a program that is no longer allowed, and is not known to have ended.

    stop_remedy: see `enforce_denial`. outage: see `StoredPolicy`. is_applied: the operator has begun to stop it.
    """
    danger = "The program may still run and send results, because the site does not respond."
    if stop_remedy:
        return Standing("Still running", "bad", f"{danger} Ask the site's administrator now to {stop_remedy}")
    if stop_remedy is not None:
        done = "The site does not respond, so the console has stopped the program itself."
        return Standing(
            "Stopping", "bad", f"{done} That takes up to a minute, and the site confirms it when it is back."
        )
    if is_applied:
        return Standing("Stopping", "bad", "The site is ending the program, and has not confirmed its end yet.")
    if outage:
        return Standing("Still running", "bad", f"{danger} Tell the site's administrator now.", outage)
    return Standing("Still running", "bad", "The site has not applied this yet, so the program may still send results.")


def _describe_stop(job: Summary, stop_remedy: str | None) -> Standing:
    state = job.state
    cause = "The job is no longer allowed here."
    if state.reason == DENIED:
        cause = _name_denial(state)
    elif state.is_revoked or state.study_ended:
        cause = "The approval of its study has ended."
    stopping = describe_stopping(stop_remedy, job.outage, is_applied=state.is_stopping)
    return Standing(stopping.label, stopping.tone, f"{cause} {stopping.text}", stopping.detail)


def _describe_denial(state: State) -> Standing:
    if not state.is_confirmed:
        return Standing("Denial recorded", "warn", f"The site has not confirmed this yet. {_name_denial(state)}")
    return Standing("Denied", "bad", _name_denial(state))


def _name_denial(state: State) -> str:
    decided = state.decided
    text = f"Denied by {decided.by}." if decided and decided.by else "Denied."
    if decided and decided.reason:
        text += f" Reason: {decided.reason.rstrip('.')}."
    return text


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
    if job.state.reason == ACCEPTED:
        return Standing("Ended", "soft", f"The hub has ended the job. {_describe_permission(job.state)}")
    return Standing("Ended", "soft", "The hub has ended the job. It needs no decision.")


def _describe_run(job: Summary) -> Standing:
    state, activity = job.state, job.activity
    permission = _describe_permission(state)
    if job.outage and state.is_confirmed:
        last = "running" if state.is_running else "not running"
        text = f"The site does not respond. By its last report, the study's program was {last}."
        return Standing("Unknown", "warn", f"{permission} {text}", job.outage)
    if state.is_running:
        return Standing("Running", "busy", f"{permission} The study's program is running at this site.")
    label = "Approved" if state.decided and state.decided.is_current else "Allowed"
    if not state.is_confirmed:
        return Standing(label, "good", f"{permission} The site has not confirmed this yet.")
    if activity.reason == "Suspended":
        text = "It is not running: the hub is waiting for other sites, has paused the study, or has ended it."
        return Standing(label, "good", f"{permission} {text}")
    if activity.reason == "Querying":
        return Standing("Starting", "busy", f"{permission} The site is selecting the study's records in its database.")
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


# --------------------------------------------------------------------------------------------------- the audit log

_ENDS: Final = {"Succeeded": "The study's program finished.", "Failed": "The study's program failed."}
_SNAPSHOTS: Final = {
    "Taken": "The study's records were copied from the database.",
    "Deleted": "The copy of the study's records was deleted.",
}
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
    "Status": "a report on the program's state",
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
            return _describe_study(facts)
        case "operator", "snapshot":
            return _SNAPSHOTS.get(str(facts.get("reason")), entry.event)
        case "operator", "charge":
            return f"ε {facts.get('cost')} was charged to the privacy budget {facts.get('budget')}."
        case "operator", "release":
            return f"Reported to the hub: {facts.get('message')}"
        case "client", "release":
            return _describe_release(facts)
    return _EVENTS.get((entry.writer, entry.event), entry.event)


def describe_amount(amount: Amount) -> str:
    """Return what the transfers of one purpose have sent."""
    what = _PURPOSES.get(amount.purpose, amount.purpose)
    return f"{what[:1].upper()}{what[1:]}: {plural(amount.count, 'transfer')}, {bytes_text(amount.size_bytes)}"


def _describe_study(facts: Mapping[str, Any]) -> str:
    decision = str(facts.get("reason")).lower()
    text = f"The study “{facts.get('title')}” was {decision} by {facts.get('approver') or 'a person'}"
    if "until" in facts:
        return f"{text}, for up to {facts.get('maxJobs')} jobs until {str(facts['until'])[:10]}."
    return f"{text}. Reason: {facts.get('message')}"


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
    if reason == NEEDS_APPROVAL and "studyEnded" in facts:
        return "The approval of its study had ended, so the job began to wait for a new one."
    if reason == NEEDS_APPROVAL:
        return "The job began to wait for an approval."
    return f"The site refused the job ({reason})."
