"""Whether the sites of a run fit in memory, from what its first sites use.  PURE"""

from __future__ import annotations

from dataclasses import dataclass

from ..base.text.formatting import bytes_text
from ..errors import ConfigError

_TRAINING_COPIES = 3  # of the model: gradients, and two moments of an optimizer such as Adam
IN_PROCESS_ADVICE = "with --debug, all sites share one process and need less memory"


class NoMemory(ConfigError):  # noqa: N818
    """The sites of a run do not fit in memory."""


@dataclass(frozen=True)
class MemoryNeed:
    """sites: of the run. started: those among them that have their memory. site_bytes: of a site that has not trained.

    model_bytes: 0 if unknown. available_bytes: now.
    """

    sites: int
    started: int
    site_bytes: int
    model_bytes: int
    available_bytes: int

    @property
    def refusal(self) -> str:
        """Why the sites cannot even start; "" if they can."""
        left = self.sites - self.started
        if left * self.site_bytes <= self.available_bytes:
            return ""
        need = f"each takes {bytes_text(self.site_bytes)} before it trains, {bytes_text(self.sites * self.site_bytes)} in all"
        fewer = f"use --sites {self._fitting} or fewer"
        fix = f"{fewer}, or let each site hold less, such as only its own part of the data; {IN_PROCESS_ADVICE}"
        return f"--sites {self.sites}: not enough memory: {need}, and {bytes_text(self._room)} is available; {fix}"

    @property
    def warning(self) -> str:
        """Why the sites may run out of memory once they train; "" if that is unlikely."""
        if self._fitting >= self.sites:
            return ""
        need = (
            f"with gradients and an optimizer's state, they take about {bytes_text(self.sites * self._trained_bytes)}"
        )
        fix = f"--sites {self._fitting} would fit; {IN_PROCESS_ADVICE}"
        return f"{self.sites} sites may run out of memory: {need}, and {bytes_text(self._room)} is available; {fix}"

    @property
    def _room(self) -> int:
        return self.available_bytes + self.started * self.site_bytes

    @property
    def _trained_bytes(self) -> int:
        return max(self.site_bytes + _TRAINING_COPIES * self.model_bytes, 1)

    @property
    def _fitting(self) -> int:
        return max(self._room // self._trained_bytes, 1)
