"""The public surface of this checkout. `make surface` adds it to the snapshot."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

from . import programs, python_api, schemas, snapshot

ROOT = Path(__file__).parents[3]


def entries(root: Path = ROOT) -> Iterator[snapshot.Entry]:
    """Yield everything that users may rely on."""
    yield from python_api.entries()
    yield from schemas.job_file()
    yield from programs.commands()
    yield from programs.exit_codes()
    for part in (schemas.resources, schemas.chart_values, programs.routes, programs.signals, programs.outputs):
        yield from part(root)
    yield from programs.installation(root)
    yield from programs.pod_modules(root)


if __name__ == "__main__":
    offered = dict(entries())
    for line in snapshot.breaks(snapshot.read(), offered):
        sys.stdout.write(f"needs an upgrade step in CHANGELOG.md: {line}\n")
    snapshot.write(offered.items())
