"""The name by which the API server knows the user."""

from __future__ import annotations

from ..client import Connection
from ..errors import ApiFailure

_REVIEWS = "/apis/authentication.k8s.io/v1/selfsubjectreviews"


async def look_up_user(cluster: Connection) -> str | None:
    """Return the user name of this client, None if the API server does not tell."""
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
    try:
        _, answer = await cluster.call("POST", _REVIEWS, "look up your user name", body=review)
    except ApiFailure as e:
        if e.status not in (403, 404):
            raise
        return None
    return answer["status"]["userInfo"].get("username") or None
