"""The states of a job and its sites at the hub, in words for a study's lead.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from fedjob.base.text.formatting import metric_text
from fedjob.cluster.status.job_view import Obstacle, Score, SiteView
from fedjob.trust.approvals.state import DENIED, NEEDS_APPROVAL

from .wording import Standing, Tone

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
    "WaitingForPods": ("Waiting for computers", "busy"),
    "WaitingForUpload": ("Waiting for its starting model", "warn"),
    "WaitingForJob": ("Waiting for another study", "warn"),
    "Denied": ("Denied", "bad"),
    "Refused": ("Refused", "bad"),
    "Lost": ("Connection lost", "bad"),
}
_SITE_MEANINGS: Final = {
    "NeedsApproval": "A person at this site has to approve the study. Remind your contact there.",
    "Denied": "A person at this site has denied or stopped the job.",
    "Refused": "This site's policy does not allow the study as it is. Show the details to your data scientist.",
    "SiteSuspended": "This site has suspended all jobs. Ask your contact there.",
    "DataNotFound": "This site does not offer the data that the study asks for.",
    "Suspended": "This site is ready, and waits for the study to start or to continue.",
    "Pending": "The study's program is starting at this site.",
    "Querying": "This site is selecting the study's records in its database.",
    "DatabaseUnavailable": "This site cannot use its database. If this lasts, ask your contact there.",
    "QueryFailed": "The study's query has failed at this site. Show the details to your data scientist.",
    "FetchingBase": "This site is fetching the study's pretrained model.",
    "NoRoomForBase": "This site has no room for the study's pretrained model yet. Ask your contact there.",
    "GpuUnusable": "The study's program cannot use this site's GPU. Show the details to your contact there.",
    "Restarting": "The study's program has failed at this site, and is started again.",
    "RestartBudgetExhausted": "The study's program keeps failing at this site. Show the details to your data scientist.",
    "WaitingForQueue": "This site's computers are busy with other work.",
    "Unschedulable": "This site has no free computer for the study.",
    "WaitingForNode": "This site is starting a computer for the study.",
    "HubUnreachable": "This site is not connected to the hub. Ask your contact there.",
    "RoundsMissed": "This site's results do not arrive in time, or are not accepted.",
    "SiteNotApproved": "The hub's administrator has excluded this site.",
    "JobEnded": "The study ended before this site had finished.",
}
_LAST_WAITS: Final = {
    "NeedsApproval": "The study ended while it waited for an approval at this site.",
    "Suspended": "The study ended while this site was waiting for it.",
    "Pending": "The study ended while its program was starting at this site.",
    "Querying": "The study ended while this site was selecting its records.",
    "DatabaseUnavailable": "The study ended while this site could not use its database.",
    "FetchingBase": "The study ended while this site was fetching its pretrained model.",
    "NoRoomForBase": "The study ended while this site had no room for its pretrained model.",
    "GpuUnusable": "The study ended while its program could not use this site's GPU.",
    "Restarting": "The study's program failed at this site, and the study ended before it ran again.",
    "WaitingForQueue": "The study ended while this site's computers were busy with other work.",
    "Unschedulable": "The study ended while this site had no free computer for it.",
    "WaitingForNode": "The study ended while this site was starting a computer for it.",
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
    "NoScores": "The study has failed, as sites did not score the model.",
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
    if site.has_withdrawn:
        return Standing("Withdrawn", "bad", f"This site has withdrawn from the study. It reports: {site.message}")
    if job_state in ENDED_STATES and site.reason == DENIED:
        past = f"When the study ended, this site reported: {site.message}"
        return Standing("Was denied", "bad", f"{past}. The hub learns of a later decision only on a resume.")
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
