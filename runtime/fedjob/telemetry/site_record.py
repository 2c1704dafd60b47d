"""A site's own record of a job: its rounds, its bytes, and its final model or why it has none.  PURE

The client keeps it in the job's folder, and gives it to the site's operator. A script can forge it, so readers take
only bounded numbers, a digest and one of `REASONS`.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, replace
from typing import Any, Final

MODEL_FILE: Final = "model.safetensors"
RECORD_FILE: Final = "record.json"
STATE_RECORD_FILE: Final = "site-record.json"  # beside the state, if the site has no folder for outputs
SCRIPT_FOLDER: Final = "script"  # FEDJOB_OUTPUT; apart, as trainers write a model.safetensors of their own
OUTPUTS_FOLDER: Final = "outputs"  # on the claim
RECORD_BYTES: Final = 16_384  # that a reader takes of a record, a termination message or a scrape

REASONS: Final = {
    "NotComplete": "the job has not completed",
    "JobFailed": "the job has failed",
    "Forbidden": "the job gives sites no final model (spec.model.deliver)",
    "NoModel": "the job's workflow has no model",
    "Late": "the client connected after the job had completed",
    "TimedOut": "the server stopped waiting for the download (twice spec.workflow.roundTimeoutSeconds)",
    "Unavailable": "neither the server nor another site could provide the model",
    "NoRecord": "the client has left no record",
    "ScriptEnded": "the script ended before the job",
    "DiskFull": "the site's outputs.claim has no room for the model",
    "Unwritable": "the client cannot write to the site's outputs.claim",
}
"""Why a site has no final model."""

_COUNTS: Final = {"rounds": "rounds", "bytesSent": "bytes_sent", "bytesReceived": "bytes_received"}
_MOST: Final = 2**53
_DIGEST = re.compile("[0-9a-f]{64}")
_LINE = re.compile(r'\{"siteRecord":(\{[^{}\n]*\})\}')
_SERIES = re.compile(
    r'^fedjob_client_job_(?:(rounds)_total\{|bytes_total\{direction="(up|down)",)[^\n]*\} (\S+)\n', re.MULTILINE
)


@dataclass(frozen=True, slots=True)
class SiteRecord:
    """Totals over all processes of a site. next_round: the one after the last that is counted, from 0.

    missing_sites: how many training sites the job's result lacks, in some or all rounds.
    """

    rounds: int = 0
    bytes_sent: int = 0
    bytes_received: int = 0
    next_round: int = 0
    model_digest: str = ""
    reason: str = ""
    missing_sites: int = 0

    def at_least(self, other: SiteRecord | None) -> SiteRecord:
        """Return this record with the higher of each count."""
        higher: dict[str, Any] = {name: max(getattr(self, name), getattr(other, name, 0)) for name in _COUNTS.values()}
        return replace(self, **higher)

    def counts(self) -> dict[str, int]:
        """Return the counts as the status of a SiteJob has them."""
        return {key: getattr(self, name) for key, name in _COUNTS.items()}

    def to_dict(self) -> dict[str, Any]:
        """Return what `of_dict` reads."""
        model = {"modelDigest": self.model_digest or None, "reason": self.reason or None}
        missing = {"missingSites": self.missing_sites} if self.missing_sites else {}
        return {**self.counts(), "nextRound": self.next_round, **model, **missing}

    def line(self) -> str:
        """Return the record for a termination message or a log."""
        return json.dumps({"siteRecord": self.to_dict()}, separators=(",", ":")) + "\n"


def of_dict(found: Any) -> SiteRecord | None:
    """Return the valid fields of a record; None if it is no object."""
    if not isinstance(found, dict):
        return None
    digest, reason = found.get("modelDigest"), found.get("reason")
    return SiteRecord(
        **{name: _count(found.get(key)) for key, name in _COUNTS.items()},
        missing_sites=_count(found.get("missingSites")),
        next_round=_count(found.get("nextRound")),
        model_digest=digest if isinstance(digest, str) and _DIGEST.fullmatch(digest) else "",
        reason=reason if isinstance(reason, str) and reason in REASONS else "",
    )


def of_json(text: str | bytes) -> SiteRecord | None:
    """Parse a record's file; None if it is damaged."""
    try:
        return of_dict(json.loads(text[:RECORD_BYTES]))
    except ValueError, RecursionError:
        return None


def of_message(text: str) -> SiteRecord | None:
    """Return the last record in a termination message, which may be the end of a log; None without one."""
    lines = _LINE.findall(text[-RECORD_BYTES:])
    return of_json(lines[-1]) if lines else None


def of_scrape(text: str) -> SiteRecord | None:
    """Return the counts in the metrics of a client; None if it has none."""
    keys, found = {"rounds": "rounds", "up": "bytesSent", "down": "bytesReceived"}, {}
    for rounds, direction, value in _SERIES.findall(text[:RECORD_BYTES]):
        try:
            found[keys[rounds or direction]] = int(float(value))
        except ValueError, OverflowError:
            return None
    return of_dict(found) if found else None


def _count(value: Any) -> int:
    return value if type(value) is int and 0 <= value <= _MOST else 0
