"""The operator's role has no unused permissions. The other tests, which run before, show that it has all it needs."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import yaml

from harness.kubernetes.control_plane import is_denied, requests_of

ROOT = Path(__file__).parents[3]

# Permissions that the audit log does not show: a patch that creates an object needs create, and owner references with
# blockOwnerDeletion need the finalizers where OwnerReferencesPermissionEnforcement is on.
APPLIED = {
    "configmaps", "networkpolicies", "persistentvolumeclaims", "poddisruptionbudgets", "secrets", "services", "sitejobs",
    "jobreports", "sitecatalogs",
}  # fmt: skip
SILENT = {
    ("update", "federatedjobs/finalizers"),
    ("update", "sitejobs/finalizers"),
    *(("create", kind) for kind in APPLIED),
}


@pytest.mark.security
def test_the_role_has_no_unused_permissions() -> None:
    if "FEDJOB_AUDIT" not in os.environ or os.environ.get("ONLY"):
        pytest.skip("reads the audit logs of all the operator's tests, which `make e2e` keeps")
    logs = list(Path(os.environ["FEDJOB_AUDIT"]).iterdir())
    operator, limited = ([e for log in logs for e in requests_of(user, log)] for user in ("operator", "limited"))
    granted = set()
    for role in yaml.safe_load_all((ROOT / "operator" / "role.yaml").read_text()):
        for rule in role["rules"]:
            granted |= {(verb, resource) for verb in rule["verbs"] for resource in rule["resources"]}
    used = set()
    for event in (*operator, *limited):
        there = event.get("objectRef") or {}
        if "resource" in there:
            sub = f"/{there['subresource']}" if there.get("subresource") else ""
            used.add((event["verb"], there["resource"] + sub))
    assert "*" not in str(granted)
    assert granted - used - SILENT == set()
    refused = {e["requestURI"] for e in operator if is_denied(e)}
    assert refused == set()
