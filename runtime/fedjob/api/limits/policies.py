"""Limits on the checks of a SitePolicy."""

from typing import Final

from .limit import Limit

_CHECKS: Final = "Checks of a SitePolicy"
CHECKS_TEXT: Final = Limit(
    _CHECKS,
    "Length of all expressions of a policy together",
    8192,
    "characters",
    "The operator parses them between the reconciles of other sites",
    "No check can be evaluated; the policy's condition `ChecksValid` is false",
)
CHECK_DEPTH: Final = Limit(
    _CHECKS,
    "Depth of an expression's syntax tree",
    64,
    "levels",
    "Enough for some 50 terms joined by `&&`",
    "The check cannot be evaluated; the policy's condition `ChecksValid` is false",
)
CHECK_STEPS: Final = Limit(
    _CHECKS,
    "Work of all checks in one decision",
    25_000,
    "steps",
    "Enough for several passes over 256 sites; 0.1 to 0.6 s of the operator's time",
    "The check and all later ones cannot be evaluated",
)
CHECK_PATTERN: Final = Limit(
    _CHECKS,
    "Length of a regular expression",
    256,
    "characters",
    "Its compilation cannot be interrupted",
    "The check cannot be evaluated",
)

_APPROVALS: Final = "Approvals"
DENIAL_REASON: Final = Limit(
    _APPROVALS,
    "Reason for a denial",
    500,
    "bytes",
    "It becomes part of a condition's message",
    "`fedjob deny` rejects it; the operator shortens one that was set otherwise",
)
REVIEWED_COPY: Final = Limit(
    _APPROVALS,
    "Compressed copy of an approved or denied assignment",
    128 * 2**10,
    "bytes",
    "It is an annotation, and all annotations of an object may have 256 KiB",
    "The decision is stored without it, and `fedjob approvals` compares with the site's history",
)
COMPARED_LINES: Final = Limit(
    _APPROVALS,
    "Lines that `fedjob approvals` compares, in both versions of all changed files",
    4000,
    "lines",
    "The time of a comparison grows faster than its length",
    "Further files are listed as changed, without their differences",
)
HISTORY_RECORDS: Final = Limit(
    _APPROVALS,
    "Decisions in a site's history",
    5000,
    "records",
    "Each is an object in the site's store, and a hub can assign jobs at will",
    "Nothing is deleted. New jobs start only under a Manual rule. Refusals are not kept once a quarter is used",
)
HISTORY_BYTES: Final = Limit(
    _APPROVALS,
    "Size of a site's history, compressed",
    256 * 2**20,
    "bytes",
    "It takes space in etcd",
    "As for the number of decisions",
)
