"""Which of a command's permissions the user lacks, according to the API server."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from ..client import Connection
from ..errors import ApiFailure, Unreachable, explained
from .rights import Denial, Right

_REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
_AT_ONCE = 16


async def explain(cluster: Connection, failure: ApiFailure, needed: Sequence[Right]) -> str:
    """Return an error as one line. After a denial, its remedy has all of the needed permissions that the user lacks."""
    lacking = await find_lacking(cluster, failure.denial, needed) if failure.denial else []
    return explained(failure, cluster.server, lacking)


async def find_lacking(cluster: Connection, denial: Denial, needed: Sequence[Right]) -> list[Right]:
    """Return those of the needed permissions that the user lacks, by default in the namespace of a denial."""
    lacking = []
    for at in range(0, len(needed), _AT_ONCE):
        batch = needed[at : at + _AT_ONCE]
        answers = await asyncio.gather(*(_is_allowed(cluster, right.within(denial.namespace)) for right in batch))
        lacking += [right for right, allowed in zip(batch, answers, strict=True) if not allowed]
    return lacking


async def _is_allowed(cluster: Connection, right: Right) -> bool:
    """Return whether the user has a permission; False if the API server does not tell."""
    qualified, _, subresource = right.resource.partition("/")
    resource, _, group = qualified.partition(".")
    attributes = {
        "namespace": right.namespace,
        "verb": right.verb,
        "group": group,
        "resource": resource,
        "subresource": subresource,
        "name": right.name,
    }
    review = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    }
    try:
        _, answer = await cluster.call("POST", _REVIEWS, "review your permissions", body=review)
    except ApiFailure, Unreachable:
        return False
    return bool(answer["status"]["allowed"])
