"""What one site, or the server of one job, may cost the hub.

A site over a limit is slowed down rather than refused: its operator takes any error for a lost connection.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field

from fedjob.api import limits

from ..rate import Rate

_BURST_SECONDS = 4  # of each rate, as the reference of the limits says
_TIME_BURST_SECONDS = 10


def _rate(per_second: int, seconds: int = _BURST_SECONDS) -> Rate:
    return Rate(per_second, per_second * seconds)


@dataclass
class Allowance:
    """The rates of one party. milliseconds: of the operator's processor time. syncs: its open requests."""

    requests: Rate = field(default_factory=lambda: _rate(limits.HUB_REQUESTS.value))
    milliseconds: Rate = field(default_factory=lambda: _rate(limits.HUB_TIME.value, _TIME_BURST_SECONDS))
    writes: Rate = field(default_factory=lambda: _rate(limits.HUB_WRITES.value))
    signatures: Rate = field(default_factory=lambda: _rate(limits.HUB_SIGNATURES.value))
    renewals: Rate = field(default_factory=lambda: Rate(limits.HUB_RENEWALS.value / 60, limits.HUB_RENEWALS.value))
    report_bytes: Rate = field(
        default_factory=lambda: Rate(limits.STORED_REPORT_RATE.value, 3 * limits.STORED_REPORT.value)
    )
    syncs: int = 0
    _signed: dict[str, float] = field(default_factory=dict)  # by job: when it had its last free signature

    async def wait_to_sign(self, job: str) -> None:
        """Wait until a site may have a certificate for a job. One a minute is free, so that many jobs start at once."""
        now = time.monotonic()
        self._signed = {uid: since for uid, since in self._signed.items() if now - since < 60}
        if job in self._signed:
            await self.signatures.wait()
        else:
            self._signed[job] = now
