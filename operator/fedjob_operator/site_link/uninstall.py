"""Whether a site in another cluster is being uninstalled, which its operator tells the hub in its last seconds.

The chart delays the operator's end, so that its open watch still sees the policy go. That needs no hook pod, which
could be refused or hang.
"""

from __future__ import annotations

from .. import names
from ..kube.cache import Store
from ..kube.cluster import ApiError, Cluster


async def is_uninstalled(cluster: Cluster, store: Store, namespace: str, *, ending: bool) -> bool:
    """Return whether the site's namespace is being deleted, or both its policy and the operator's Role are gone.

    Either of the two alone may be a passing change. ending: the operator was told to stop.
    """
    without_policy = store.has_lost_policy(namespace)
    if not (without_policy or ending):
        return False
    try:
        space = await cluster.get(names.NAMESPACE, "", namespace)
    except ApiError as e:
        return without_policy and e.refused
    return space is None or "deletionTimestamp" in space["metadata"]
