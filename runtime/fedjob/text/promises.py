"""Remedies for a job that has ended, where nothing starts or is retried any more.  PURE"""

from __future__ import annotations

import re

_SENTENCES = re.compile(r"(?<=\.) (?=[A-Z`])")
_PROMISE = re.compile(r"\bautomatically\b|\bthen takes part\b")


def without_promises(remedy: str) -> str:
    """Return a remedy without the sentences that say how the job will go on."""
    return " ".join(sentence for sentence in _SENTENCES.split(remedy) if not _PROMISE.search(sentence))
