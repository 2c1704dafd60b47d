"""The rejection of sites that lack a disclosure check.  PURE"""

from __future__ import annotations

from collections.abc import Iterable

from ...base.text.formatting import names_text
from ...errors import JobFailed
from ...workflows.peers import Message
from .summaries import CHECKS_DOMINANCE


def require_checks(results: Iterable[Message]) -> None:
    """Raise JobFailed if a site cannot keep a dominant value from being published. A result may be a stored one."""
    if older := sorted(each.sender for each in results if each.meta.get(CHECKS_DOMINANCE) is not True):
        what = f"the statistics began at {names_text(older, 8)} with a fedjob before 0.6, which lacks disclosure checks"
        remedy = "rebuild the training image, or upgrade fedjob in the script's environment, and start a new job"
        raise JobFailed("UnsupportedVersion", f"{what}; {remedy}")
