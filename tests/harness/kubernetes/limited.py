"""Deleted namespaces, for an operator with permissions per namespace: the user `limited`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from fedjob_operator import names

from .kube import Kube, until

RBAC = "/apis/rbac.authorization.k8s.io/v1"


@contextlib.contextmanager
def reading_namespaces(admin: Kube) -> Iterator[None]:
    """Let the user get Namespaces, as the hub's chart does."""
    metadata, group = {"name": "limited-namespaces"}, "rbac.authorization.k8s.io"
    rules = [{"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"]}]
    binding = {
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", **metadata},
        "subjects": [{"apiGroup": group, "kind": "User", "name": "limited"}],
    }
    admin.call("POST", f"{RBAC}/clusterroles", {"metadata": metadata, "rules": rules})
    admin.call("POST", f"{RBAC}/clusterrolebindings", {"metadata": metadata, **binding})
    try:
        yield
    finally:
        for kind in ("clusterrolebindings", "clusterroles"):
            admin.call("DELETE", f"{RBAC}/{kind}/{metadata['name']}")


def delete_namespace(admin: Kube, kubelet: Any, *, again: bool = False) -> None:
    """Delete the namespace of a fake kubelet, and wait until it is gone. again: create one of the same name."""
    admin.call("DELETE", names.NAMESPACE.path("", kubelet.namespace))

    def is_gone() -> bool:
        for pod in (*kubelet.live(names.SERVER), *kubelet.live(names.CLIENT)):
            kubelet.end(pod, 143)  # the Job controller's finalizer holds a pod until it has ended
        kubelet.bury()
        return admin.get(names.NAMESPACE, "", kubelet.namespace) is None

    until("the namespace to go", is_gone, 120.0)
    if again:
        admin.call("POST", names.NAMESPACE.path(""), {"metadata": {"name": kubelet.namespace}})
