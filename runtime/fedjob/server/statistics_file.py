"""statistics.json: the result of federated statistics."""

from __future__ import annotations

import json
from pathlib import Path

from ..base.files import atomic_write
from ..telemetry.events import Emit, Event, RoundCompleted
from ..telemetry.records import to_json


def statistics_file(path: Path) -> Emit:
    """Return the projection that writes the statistics of each round that has some. It raises OSError."""

    def project(event: Event) -> None:
        if isinstance(event, RoundCompleted) and (features := event.record.details.statistics):
            atomic_write(path, json.dumps({each.name: to_json(each) for each in features}, indent=1).encode())

    return project
