"""The user that a kubeconfig acts as. kubectl honors these fields, but the Kubernetes client ignores them.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from urllib.parse import quote


def build_headers(user: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the headers for every request of a kubeconfig's user. Raises ValueError."""
    name, uid = user.get("as"), user.get("as-uid")
    groups, extra = user.get("as-groups") or [], user.get("as-user-extra") or {}
    if not name:
        if uid or groups or extra:
            raise ValueError("as-uid, as-groups and as-user-extra need the name of a user in `as`")
        return []
    if not isinstance(extra, dict) or not all(isinstance(values, list) for values in (groups, *extra.values())):
        raise ValueError("as-groups must be a list, and as-user-extra a mapping of lists")

    headers = [("Impersonate-User", str(name))]
    if uid:
        headers.append(("Impersonate-Uid", str(uid)))
    headers += [("Impersonate-Group", str(group)) for group in groups]
    for key, values in extra.items():
        headers += [(f"Impersonate-Extra-{quote(str(key), safe='')}", str(value)) for value in values]
    return headers
