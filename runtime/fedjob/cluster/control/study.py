"""Completing spec.study.scope of the jobs to submit: what varies in a series, and the digest of its image."""

from __future__ import annotations

import asyncio
import copy
import re
from collections.abc import Sequence
from importlib.util import find_spec
from typing import Any

from ...api.v1alpha1.study import find_step
from ...base.text.formatting import plural
from ...errors import ConfigError, ExportError
from ...jobfile import validate
from ...trust.approvals.scope import is_pinned
from ...trust.policy.assignment import DEFAULT_IMAGE
from ..client import Connection
from ..events import notify
from ..jobs import Raw, has_failed, verdict
from ..runtime_image import find_runtime_image
from .study_scope import count_approvals, declare_scope, list_outliers

Document = dict[str, Any]
_IN_A_REGISTRY = re.compile(r"(?P<host>[^/]*[.:][^/]*)/(?P<repository>[^:@]+)(:(?P<tag>[^:@/]+))?")
_LOOPBACK = re.compile(r"(localhost|127\.0\.0\.1):[0-9]+")


async def complete_studies(cluster: Connection, jobs: Sequence[tuple[Document, Raw | None]], series: str) -> None:
    """Write the scope into each document. jobs: each with the job of its name on the cluster. series: its name."""
    documents = [document for document, _ in jobs]
    new = [document for document, before in jobs if before is None]
    pinned_by_author = [document for document in documents if "pinnedImage" in _read_scope(document)]
    for document, before in jobs:
        if before is not None:
            _keep_scope(document, before)
    steps = [[each for each in documents if _find_step(each) == step] for step in sorted({*map(_find_step, new)})]
    for variants in steps if len(jobs) > 1 else ():
        _add_scope(variants, [each for each in variants if each in new], series)

    # A job that stands still may continue with a corrected image.
    stopped = [document for document, before in jobs if before and is_stopped(before)]
    scoped = list(filter(_read_scope, [*new, *stopped]))
    needs_default = any("image" not in each["spec"]["trainer"] for each in scoped)
    default_image = await find_runtime_image(cluster) if needs_default else ""
    await _pin_images([each for each in scoped if each not in pinned_by_author], default_image)
    for name, field in list_outliers([validate(each) for each in scoped]):
        notify(f"study   {name} has a {field} outside spec.study.scope, so it needs its own approval")
    if len(new) > 1 and scoped:
        by_step = [[validate(each) for each in variants if each in new] for variants in steps]
        approvals = max(count_approvals(variants, default_image or DEFAULT_IMAGE) for variants in by_step)
        notify(f"study   {plural(approvals, 'approval')} for {len(new)} jobs, at each site that approves studies")
        if any(len(variants) > 1 and variants[0].spec.workflow.find_threshold() for variants in by_step):
            notify("study   comparing their results can single out a record, so sites by default review each job")


def is_stopped(job: Raw) -> bool:
    """Return whether a job is suspended or has failed."""
    is_suspended = verdict(job) is None and bool(job["spec"].get("suspend"))
    return is_suspended or has_failed(job)


def _read_scope(job: Raw) -> dict[str, Any]:
    return (job["spec"].get("study") or {}).get("scope") or {}


def _find_step(job: Raw) -> int:
    return find_step((job["spec"].get("study") or {}).get("steps") or (), job["metadata"]["name"])


def _keep_scope(document: Document, before: Raw) -> None:
    """Keep what an earlier command has filled in, as any change would end the job's approvals."""
    earlier = _read_scope(before)
    if not earlier:
        return
    study = document["spec"].setdefault("study", {"title": before["spec"]["study"]["title"]})
    declared = study.setdefault("scope", dict(earlier))
    if "pinnedImage" in earlier:
        declared.setdefault("pinnedImage", earlier["pinnedImage"])


def _add_scope(documents: Sequence[Document], new: Sequence[Document], title: str) -> None:
    if _read_scope(new[0]):
        return
    declared = declare_scope([validate(each) for each in documents])
    for document in new:
        spec = document["spec"]
        spec["study"] = {"title": title, **spec.get("study", {}), "scope": copy.deepcopy(declared)}


async def _pin_images(documents: Sequence[Document], default_image: str) -> None:
    pinned: dict[str, str] = {}
    for document in documents:
        image = document["spec"]["trainer"].get("image", default_image)
        if is_pinned(image):
            continue
        if image not in pinned:
            is_needed = any(_read_scope(each)["maxJobs"] > 1 for each in documents)
            pinned[image] = await asyncio.to_thread(_pin, image, is_needed=is_needed)
        if pinned[image]:
            _read_scope(document)["pinnedImage"] = pinned[image]


def _pin(image: str, *, is_needed: bool) -> str:
    """Return an image with the digest of its tag; "" if that is unknown. is_needed: report why, as sites require it."""
    try:
        return f"{image}@{_find_digest(image)}"
    except (ConfigError, ExportError) as e:
        if not is_needed:
            return ""
        remedy = "add @sha256:DIGEST to spec.trainer.image, or have the hub set runtimeImage.digest"
        if _IN_A_REGISTRY.fullmatch(image):
            remedy = f"for a private registry, install fedjob[oci] and run `docker login`; or {remedy}"
        notify(f"study   a site can approve a study only with the digest of {image or 'its image'}: {e}; {remedy}")
        return ""


def _find_digest(image: str) -> str:
    """Ask an image's registry. Raises ConfigError and ExportError."""
    from ...results.export.oci_client import ImageRepository  # loads requests
    from ...results.export.target import OciTarget

    parts = _IN_A_REGISTRY.fullmatch(image)
    if parts is None:
        raise ExportError("it names no registry" if image else "the hub's default image is unknown")
    target = OciTarget(parts["host"], parts["repository"], parts["tag"] or "latest")
    login = None
    if find_spec("docker"):
        from ...results.export.oci_login import find_login

        login = find_login(target.login_names)
    try:
        return ImageRepository(target, "https", login, notify).find_digest()
    except ExportError:
        if not _LOOPBACK.fullmatch(target.host):  # container engines allow plain HTTP only there
            raise
        return ImageRepository(target, "http", login, notify).find_digest()
