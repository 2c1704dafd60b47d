"""Anonymous memory of the server and of clients, by model size and number of clients."""

from __future__ import annotations

from typing import Any

import ours
from figure import GIB, MIB, Figure, Settings, mib, size_text
from processes import MeasureError

GOAL_SERVER_BYTES = GIB // 2
GOAL_CLIENT_BYTES = 100 * MIB
# Of the model, beyond which a client may have GOAL_CLIENT_BYTES.
GOAL_CLIENT_FACTORS = {"copied": 3.1, "dropped": 2.1, "into": 1.1}


def measure(settings: Settings) -> Figure:
    """Return the peaks of servers, and of clients that run the README's loop. Skip jobs that the machine cannot hold."""
    rows, skipped = [], {}
    for size, clients in settings.grid:
        try:
            run = ours.large_run(settings, size, clients)
        except MeasureError as e:
            skipped[f"{size_text(size)} × {clients}"] = str(e)
        else:
            peak = mib(run.usage.peak("server"))
            rows.append({"size": size_text(size), "clients": clients, "server_peak_mib": peak})
    if not rows:
        raise MeasureError(f"no combination fits on this machine: {skipped}")
    loops = [_loop(settings, how) for how in GOAL_CLIENT_FACTORS]
    server = max(row["server_peak_mib"] for row in rows)
    factors = ", ".join(f"{factor:g} × model ({how})" for how, factor in GOAL_CLIENT_FACTORS.items())
    return Figure(
        title=f"peak anonymous memory of the server, {len(rows)} of {len(settings.grid)} combinations",
        value=server,
        unit="MiB",
        goal=f"≤ {mib(GOAL_SERVER_BYTES):g} MiB; a client ≤ {factors} + {mib(GOAL_CLIENT_BYTES):g} MiB",
        met=server <= mib(GOAL_SERVER_BYTES) and all(loop["met"] for loop in loops),
        detail={"combinations": rows, "clients": loops, "skipped": skipped},
    )


def _loop(settings: Settings, how: str) -> dict[str, Any]:
    """Return the peak of clients that run the README's loop, above what they had after their imports."""
    size = settings.client_model
    run = ours.run(settings.folder / f"loop-{how}", ours.readme_loop(size, how))
    base = run.marks.of("interpreter")
    peak = max(run.usage.peak(f"client/{each.site}") - each.value for each in base)
    return {
        "weights": how,
        "size": size_text(size),
        "peak_mib": mib(peak),
        "factor": round(peak / size, 2),
        "met": peak <= GOAL_CLIENT_FACTORS[how] * size + GOAL_CLIENT_BYTES,
    }
