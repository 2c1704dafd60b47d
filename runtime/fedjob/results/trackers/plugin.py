"""Experiment trackers from other packages.

Subclass `Tracker`, and register the class as an entry point in the group `fedjob.trackers`. A job selects it in
`spec.tracking` with `type: Plugin`, and with the entry point's lower-case name as `plugin`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass

from .description import Description
from .marks import Mark, Stream
from .points import Point

__all__ = ["Description", "Mark", "Point", "Settings", "Tracker"]


@dataclass(frozen=True)
class Settings:
    """Where a job's metrics go.

    address: from `--tracker NAME=ADDRESS`, the hub's destination, or TRACKER_ADDRESS; "" if none is set.
    project: from `spec.tracking`, else the job's name. key: identifies this run of the job, also after a restart.
    """

    address: str
    project: str
    key: str


class Tracker(ABC):
    """The writer of one job's metrics. After an exception, fedjob closes it and continues with a new one.

    settings: kept as an attribute. Set the attribute `where` to an address that shows the results.
    """

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.where = settings.address or settings.project

    @abstractmethod
    def write(self, run: str, stream: Stream, points: Sequence[Point], mark: Mark) -> None:
        """Store points together with their mark, under `settings.key`.

        run: a site's name, or "" for the global metrics. stream: "rounds", or "logged" for the values of `fedjob.log`.
        points: the new values. mark: two integers that say how far the stream has been written.
        """

    @abstractmethod
    def mark(self, run: str, stream: Stream) -> Mark:
        """Return the last mark that `write` has stored, or `Mark()`. fedjob writes only the points after it.

        run, stream: as for `write`.
        """

    def describe(self, description: Description) -> None:  # noqa: B027 - optional
        """Store the job's parameters and state, whenever they change.

        description: of the job as it is now.
        """

    def spell(self, name: str) -> str:
        """Return a metric's name as the tracker accepts it.

        name: as the script has given it.
        """
        return name

    def close(self) -> None:  # noqa: B027 - optional
        """Release connections and files."""
