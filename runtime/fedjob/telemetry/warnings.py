"""Warnings of a job: problems that its user should see, although the job continues.  PURE"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence

from ..api.limits import WARNING_TEXT
from ..base.text.sanitize import one_line
from .records import JobWarning

REASON = re.compile("[A-Z][A-Za-z0-9]{0,63}")
TOO_MANY = "TooManyWarnings", "further warnings are in the log only"
MESSAGE_REJECTED = "MessageRejected"
TRAINED_AGAIN = "TrainedAgain"  # under differential privacy: the site has spent more than its rounds show
MODEL_NOT_LOADED = "ModelNotLoaded"  # a site's results do not come from the global model
SCORES_INCOMPLETE = "ScoresIncomplete"
VALUES_DROPPED = "ValuesDropped"
DEADLINE_TOO_SHORT = "DeadlineTooShort"
OPTIMIZER_RESET = "OptimizerReset"
STATE_NOT_RESTORED = "StateNotRestored"
RESETS = (OPTIMIZER_RESET, STATE_NOT_RESTORED)
"""A site has trained on without some of its state. Whatever presents the result repeats these warnings."""
REJECTION_CAUSES = frozenset({"Altered", "Misaddressed", "Reordered", "Replayed", "Truncated", "UntrustedKey"})
"""Why a site rejects a message of another site. It warns with the cause, which survives if its words are withheld."""
Text = tuple[str, str]  # reason, message


def checked(reason: str, message: str) -> Text:
    """Return a warning as it is kept. Raises ValueError if the reason is not one CamelCase word."""
    if not isinstance(reason, str) or not REASON.fullmatch(reason):
        raise ValueError(f"warn({reason!r}, …): expected one CamelCase word as the reason, such as 'FewExamples'")
    return reason, one_line(str(message), WARNING_TEXT.value)


def merged(text: Text) -> Text:
    """Return a site's warning as the job shows it: all causes of a rejected message share one reason."""
    reason, message = text
    if reason not in REJECTION_CAUSES:
        return text
    return checked(MESSAGE_REJECTED, f"{reason}: {message}")


def bounded(text: Text, count: int, most: int) -> Text:
    """Return the warning to keep after `count` others. The last of `most` says that there are more."""
    return text if count < most - 1 else TOO_MANY


def varied(warnings: Sequence[JobWarning], most: int) -> tuple[JobWarning, ...]:
    """Return at most so many warnings, in their order. Many with one reason do not displace those with another."""
    seen, ranks = Counter[str](), []
    for at, warning in enumerate(warnings):
        ranks.append((seen[warning.reason], bool(warning.sites), at))
        seen[warning.reason] += 1
    return tuple(warnings[at] for at in sorted(at for *_, at in sorted(ranks)[:most]))
