"""Which of a command's permissions the user lacks, according to the API server."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from .client import Connection
from .errors import ApiFailure, Unreachable
from .rights import Denial, Right

_REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"


async def find_lacking(cluster: Connection, denial: Denial, needed: Sequence[Right]) -> list[Right]:
    """Return those of the needed permissions that the user lacks in the namespace of a denial."""
    answers = await asyncio.gather(*(_is_allowed(cluster, denial.namespace, right) for right in needed))
    return [right for right, allowed in zip(needed, answers, strict=True) if not allowed]


async def _is_allowed(cluster: Connection, namespace: str, right: Right) -> bool:
    """Return whether the user has a permission; False if the API server does not tell."""
    qualified, _, subresource = right.resource.partition("/")
    resource, _, group = qualified.partition(".")
    attributes = {
        "namespace": namespace,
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
    except (ApiFailure, Unreachable):
        return False
    return bool(answer["status"]["allowed"])
