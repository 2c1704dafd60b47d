"""Faults that a simulation injects."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


class Killed(BaseException):
    """The server process ends here, as by SIGKILL. A BaseException, so that no handler of the workflow catches it."""


@dataclass(frozen=True)
class Crash:
    """The end of a site's process. away_seconds: until the next one starts. keeps_files: unlike a new pod."""

    site: str
    away_seconds: float = 1.0
    keeps_files: bool = True


@dataclass(frozen=True)
class Faults:
    """Reproducible faults.

    seed: of the order in which results arrive. kill_before: the server is killed before the steps with these
    numbers; writing a journal entry is a step, and so is each message to a site. silent: site -> rounds in
    which it returns nothing. slow: site -> seconds that each of its tasks takes, while the others continue.
    crashes: by the step of the server after which they happen. unreachable: sites to which no other can connect.
    """

    seed: int = 0
    kill_before: frozenset[int] = frozenset()
    silent: Mapping[str, frozenset[int]] = field(default_factory=dict)
    slow: Mapping[str, float] = field(default_factory=dict)
    crashes: Mapping[int, Crash] = field(default_factory=dict)
    unreachable: frozenset[str] = frozenset()
