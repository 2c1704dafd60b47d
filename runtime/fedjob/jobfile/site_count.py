"""`--sites N`: a job's sites, replaced by a number of sites with the same settings.  PURE"""

from collections.abc import Mapping
from typing import Any

from fedjob.api.v1alpha1.job import MAX_SITES
from fedjob.jobfile.errors import JobFileError, Problem, Spot, shown
from fedjob.jobfile.schema import FieldPath

ORIGIN = "--sites"
_SITES = ("spec", "sites")
_NOT_COPIED = ("name", "token", "resources", "gpuType")  # the last three have no effect in a local run


def with_sites(
    document: dict[str, Any], spots: Mapping[FieldPath, Spot], count: int
) -> tuple[dict[str, Any], Mapping[FieldPath, Spot]]:
    """Return the document with `count` sites, and the positions of its values. Raises JobFileError.

    A job that lists so many keeps its own. Else they are site-001, site-002 and so on, whatever their number, so that
    runs of different sizes have the same names.
    """
    if isinstance(count, bool) or not hasattr(count, "__index__") or not 1 <= count <= MAX_SITES:
        raise JobFileError(ORIGIN, [Problem(f"got {shown(count)}, expected an integer from 1 to {MAX_SITES}")])
    spec = document.get("spec")
    listed = (spec.get("sites") or []) if isinstance(spec, dict) else None
    if not isinstance(listed, list) or not all(isinstance(site, dict) for site in listed) or len(listed) == count:
        return document, spots  # validation says what is wrong
    common = _common(listed, count)
    sites = [{"name": f"site-{number:03}", **common} for number in range(1, count + 1)]
    others = {path: spot for path, spot in spots.items() if path[:2] != _SITES}
    return {**document, "spec": {**document["spec"], "sites": sites}}, {**others, _SITES: Spot(None, source=ORIGIN)}


def _common(listed: list[dict[str, Any]], count: int) -> dict[str, Any]:
    """Return the settings of the listed sites. If they differ, copies would train on the same data unnoticed."""
    settings = [{k: v for k, v in site.items() if k not in _NOT_COPIED and v not in (None, [])} for site in listed]
    fields = sorted({str(field) for site in settings for field in site})
    if differing := [field for field in fields if any(site.get(field) != settings[0].get(field) for site in settings)]:
        why = f"the listed sites differ in {', '.join(differing)}, so they cannot stand for {count} sites"
        fix = f"use --sites {len(listed)}, or give all the same settings and split the data with fedjob.partition"
        raise JobFileError(ORIGIN, [Problem(f"{why}; {fix}", _SITES)])
    return settings[0] if settings else {}
