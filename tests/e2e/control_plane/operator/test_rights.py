"""The operator's role has no unused permissions. The other tests, which run before, show that it has all it needs."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest
import yaml

ROOT = Path(__file__).parents[4]

# Permissions that the audit log does not show: a patch that creates an object needs create, and owner references with
# blockOwnerDeletion need the finalizers where OwnerReferencesPermissionEnforcement is on.
APPLIED = {
    "configmaps", "networkpolicies", "persistentvolumeclaims", "poddisruptionbudgets", "secrets", "services", "sitejobs",
}  # fmt: skip
SILENT = {
    ("update", "federatedjobs/finalizers"),
    ("update", "sitejobs/finalizers"),
    *(("create", kind) for kind in APPLIED),
}


@pytest.mark.security
def test_the_role_has_no_unused_permissions(request: pytest.FixtureRequest, plane: Any) -> None:
    whole_folder = any(Path(__file__).parent.is_relative_to(Path(path).resolve()) for path in request.config.args)
    if not whole_folder or request.config.option.keyword or os.environ.get("ONLY"):
        pytest.skip("reads the audit log of all tests in this folder")
    granted = set()
    for role in yaml.safe_load_all((ROOT / "operator" / "role.yaml").read_text()):
        for rule in role["rules"]:
            granted |= {(verb, resource) for verb in rule["verbs"] for resource in rule["resources"]}
    used = set()
    for event in (*plane.audit("operator"), *plane.audit("limited")):
        there = event.get("objectRef") or {}
        if "resource" in there:
            sub = f"/{there['subresource']}" if there.get("subresource") else ""
            used.add((event["verb"], there["resource"] + sub))
    assert "*" not in str(granted)
    assert granted - used - SILENT == set()
    refused = {e["requestURI"] for e in plane.audit("operator") if e.get("responseStatus", {}).get("code") == 403}
    assert refused == set()
