"""The checkpoints that earlier releases wrote for statistics and boosted trees, in today's form.  PURE"""

from __future__ import annotations

from typing import Any

from ..api.v1alpha1.workflows.statistics import Statistics
from ..workflows.encodings import opaque
from .statistics.summaries import SUPPRESSED


def upgrade_statistics(stored: dict[str, Any], w: Statistics) -> dict[str, Any]:
    """Return the fields of a state of statistics.

    fedjob 0.2 stored only the moments. 0.5.0 stored a site's facts after its remarks, and earlier releases stored none.
    """
    if "facts" in stored:
        return stored
    remarks = {}
    facts = {}
    for site, rows in stored["moments"].items():
        said = stored.get("remarks", {}).get(site, [{}] * len(rows))
        pairs = zip(rows, said, strict=False)
        remarks[site] = [own if any(row) else {"withheld": SUPPRESSED, **own} for row, own in pairs]
        if len(said) > len(rows):
            facts[site] = said[-1]
        else:
            examples = max((row[0] for row in rows), default=0)
            facts[site] = {"examples": examples, "min_count": w.options.min_count, "table": {}}
    absent = {
        site: {"site": site, "reason": reason, "message": message}
        for site, (reason, message) in stored.get("absent", {}).items()
    }
    features = stored.get("features") or [feature.name for feature in w.options.numeric_features]
    return {**stored, "features": features, "remarks": remarks, "facts": facts, "absent": absent}


def upgrade_trees(stored: dict[str, Any], _: object) -> dict[str, Any]:
    """Return the fields of a state of boosted trees. Of its survey, fedjob 0.3 stored only the checksums."""
    if stored.get("binned") is not None:
        return stored
    return {**stored, "survey": opaque(b"{}"), "binned": stored["checksums"]}
