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
