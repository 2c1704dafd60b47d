"""What is left of a message when a site withholds its words or its metrics.  PURE

Only what is listed here passes. A script can write any text, also one that looks like fedjob's, so nothing is taken
from a text. Of a `Failure` there remain at most the name of a site and a reason from a fixed set.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any

from ...base.failure import Failure
from ...model.task_kinds import ADDED, AT_REST, TaskKind
from ...telemetry.warnings import OPTIMIZER_RESET, REJECTION_CAUSES, STATE_NOT_RESTORED, TRAINED_AGAIN
from ...workflows.decentralized import leader
from ...workflows.decentralized.lockstep import BAD_BATCH, INTERRUPTED
from ...workflows.updates import STATE_LOST
from .private_training import MISSING

TEXT = "the site's policy keeps the text in its log (limits.exchange.lastWords)"
NO_MODEL = "the script offers no model: call fedjob.init(model.state_dict()), or set spec.model.initial"
UNDER_NOISE = "the text stays in the site's log, as it is outside epsilon (spec.privacy.metrics)"
NO_OFFER = "a model that a site offers could depend on its data; with differential privacy, set spec.model.initial"
NO_OPTIMIZER = "under differential privacy an update has only params; omit optimizer_params, or send them as keep"
NOT_ANSWERED = (
    "the loop keeps getting the same task; answer every task, evaluations too, with fedjob.send or fedjob.skip inside "
    "the loop (a patched trainer answers in fit() or train())"
)
RESET = (
    "an optimizer, a schedule or personal layers have started afresh, so the model differs from that of an undisturbed "
    "job: the script has restarted and does not send that state as keep, or a trainer's saved state no longer fits"
)
UNSAVED_CALLBACK = (
    "a callback of the trainer starts afresh in a new process, as its state cannot be saved; return only plain values "
    "and tensors from it"
)
LOST_KEEP = "the site has lost the state that its script kept (keep, or a trainer's optimizer and personal layers)"
LOST_WORKFLOW_STATE = "the site has lost its state of the workflow (the correction of SCAFFOLD or FedDyn)"
LOST_RESIDUAL = "the site has lost the state of Int8Diff (the residual of its last update)"
LOST_ESTIMATE = "the site has lost the state of overlap (its estimate of the global model)"
NOT_ALLOWED = "NotAllowed"
SCRIPT_WARNING = "ScriptWarning"
WARNINGS = REJECTION_CAUSES | frozenset({
    "ValuesDropped",
    "ScoresIncomplete",
    OPTIMIZER_RESET, STATE_NOT_RESTORED,
    "TooManyWarnings", "TrainedAgain",
    "TaskNotAnswered",
    "ReferenceUnchecked",
    "VolumeTooSmall",
})  # fmt: skip
"""Reasons of the warnings that fedjob itself gives at a site."""
_FIXED_WARNINGS = {
    "TaskNotAnswered": NOT_ANSWERED,
    OPTIMIZER_RESET: RESET,
    STATE_NOT_RESTORED: UNSAVED_CALLBACK,
}
_FIXED_DEFECTS = (LOST_KEEP, LOST_WORKFLOW_STATE, LOST_RESIDUAL, LOST_ESTIMATE)
WARNINGS_UNDER_NOISE = dict.fromkeys(REJECTION_CAUSES, UNDER_NOISE) | {
    TRAINED_AGAIN: "the site has trained a round twice, or with other noise; its epsilon may not last for all rounds",
    **_FIXED_WARNINGS,
}
"""Those of them that no data can cause, each with the text that leaves."""
_REASONS = REJECTION_CAUSES | frozenset({
    BAD_BATCH, INTERRUPTED, leader.LOST, NOT_ALLOWED, "DeadlineExceeded", "Declined", "Malformed", "NoParams", "NotFinite",
    "PastRound", "PeerLost", "TooLarge", "WrongShape", "AlreadyOpened", "BadRoster", "DataChanged", "JobOver",
})  # fmt: skip
_REASONS_UNDER_NOISE = REJECTION_CAUSES | {"AlreadyOpened", "BadRoster"}


def declined(why: Failure | str, sites: Collection[str]) -> Failure | str:
    """Return why a task is declined, without its words. Split learning needs the site and the reason."""
    if isinstance(why, Failure) and why.site in sites and why.reason in _REASONS:
        return Failure(why.reason, TEXT, why.site)
    return NO_MODEL if why == NO_MODEL else TEXT


def declined_under_noise(why: Failure | str, site: str) -> Failure | str:
    """Return why a task is declined under differential privacy: what fedjob says of a wrong setup, key or roster."""
    if isinstance(why, Failure) and why.site == site and why.reason in _REASONS_UNDER_NOISE:
        return Failure(why.reason, UNDER_NOISE, site)
    return under_noise(str(why))


def under_noise(text: str) -> str:
    """Return what is left of a text under differential privacy: at most a fixed sentence about a wrong setup."""
    for fixed in (MISSING, NO_OFFER, NO_OPTIMIZER):
        if text.endswith(fixed):  # a script's error begins with its type, and perhaps its rank
            return fixed
    return UNDER_NOISE


def warning_reason(reason: str) -> str:
    """Return the reason under which a warning leaves."""
    return reason if reason in WARNINGS else SCRIPT_WARNING


def warning_text(reason: str) -> str:
    """Return the fixed text that replaces the message of a warning."""
    return _FIXED_WARNINGS.get(reason, TEXT)


def defect_text(text: str) -> str:
    """Return the fixed sentence with which the message of a defect begins; "" if it has none."""
    return next((fixed for fixed in _FIXED_DEFECTS if text.startswith(fixed)), "")


def refusals(header: str) -> str:
    """Return the header of a leader's result without the messages of its refusals."""
    fields = json.loads(header)
    refused = {}
    for site, why in leader.read_refusals(fields["meta"]).items():
        reason = why.reason if why.reason in _REASONS else leader.REFUSED
        refused[site] = Failure(reason, TEXT)
    return json.dumps({**fields, "meta": leader.write_refusals(refused)}, ensure_ascii=False)


def field(header: str, name: str) -> Any:
    """Return a field of a header that this site has written, even of one that is too large for `read_header`."""
    return json.loads(header or "{}").get(name)


def without_metrics(header: str, kind: TaskKind, parts: Collection[str]) -> str:
    """Return the header of a script's result without metrics, scores, the clip's report, and unneeded meta."""
    fields = json.loads(header)
    fields.pop("clipped", None)
    fields.pop("scores", None)
    fields |= {"metrics": {}, "meta": _needed(fields["meta"], kind, parts)}
    return json.dumps(fields, ensure_ascii=False)


def _needed(meta: Mapping[str, Any], kind: TaskKind, parts: Collection[str]) -> dict[str, Any]:
    """Return the entries that the client itself has written over the script's; see `local_rule.report`."""
    numbers = {name: meta[name] for name in kind.reports if type(meta.get(name)) in (int, float)}
    flags = {name: True for name in (STATE_LOST, AT_REST) if kind.reports and meta.get(name) is True}
    return numbers | flags | ({ADDED: meta[ADDED]} if ADDED in parts else {})
