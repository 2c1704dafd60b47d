"""The admission policy on submitters, from the hub's chart, for an operator that runs as a process."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from fedjob_operator import names
from fedjob_operator.kube.submitters import ENFORCED_AFTER
from fedjob_operator.names import Kind
from harness.kubernetes.helm import Helm, one
from harness.kubernetes.kube import Kube, RefusedError, until

NAME = "fedjob-submitter.fedjob-system"
OPTION = f"--submitter-policy={NAME}"
_RBAC = [
    Kind(name, "rbac.authorization.k8s.io", "v1", f"{name.lower()}s") for name in ("ClusterRole", "ClusterRoleBinding")
]
_KINDS = (*_RBAC, names.ADMISSION_POLICY, names.ADMISSION_BINDING)


@contextlib.contextmanager
def installed(admin: Kube, helm: Helm, namespace: str) -> Iterator[None]:
    """Install the policy for the jobs of one namespace. The block begins once an operator relies on it."""
    shown = ("--show-only", "templates/submitter.yaml", "--show-only", "templates/deployment.yaml")
    rendered = helm.template("fedjob", *shown)
    assert OPTION in one(rendered, "Deployment")["spec"]["template"]["spec"]["containers"][0]["args"]
    one(rendered, "ClusterRoleBinding")["subjects"] = [{"kind": "User", "name": "operator"}]
    here: Any = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}
    one(rendered, names.ADMISSION_BINDING.name)["spec"]["matchResources"] = here
    try:
        made = [admin.call("POST", kind.path(""), one(rendered, kind.name)) for kind in _KINDS]
        since = datetime.fromisoformat(made[-1]["metadata"]["creationTimestamp"])
        until("the policy to take effect", lambda: datetime.now(UTC) >= since + ENFORCED_AFTER)
        yield
    finally:
        for kind in _KINDS:
            with contextlib.suppress(RefusedError):  # the test has deleted it
                admin.delete(kind, "", NAME)
