"""The SitePolicy in a site's store: that of its settings, and the suspension by a command."""

from __future__ import annotations

from typing import Any

from fedjob.api import POLICY_NAME, PolicySpec
from fedjob_operator import names
from fedjob_operator.resources.observed import Raw
from fedjob_operator.resources.plan import Manifest

from .home import NAMESPACE
from .store.database import Database

_SETTINGS_MANAGER = f"{names.GROUP}/settings"
_SUSPENSION_MANAGER = f"{names.GROUP}/suspension"


def read(database: Database) -> Raw | None:
    """Return the policy, None before the first is stored."""
    return database.get(names.SITE_POLICY.name, NAMESPACE, POLICY_NAME)


def store(database: Database, policy: PolicySpec) -> None:
    """Store the policy of the settings. A suspension by a command stays."""
    spec = policy.model_dump(mode="json", by_alias=True, exclude_unset=True)
    if not policy.suspend:
        spec.pop("suspend", None)
    database.apply(_describe(spec), manager=_SETTINGS_MANAGER)


def suspend(database: Database, *, is_suspended: bool) -> Raw:
    """Suspend the site or lift that, and return the policy. A suspension in the settings stays."""
    return database.apply(_describe({"suspend": True} if is_suspended else {}), manager=_SUSPENSION_MANAGER)


def _describe(spec: dict[str, Any]) -> Manifest:
    metadata = {"name": POLICY_NAME, "namespace": NAMESPACE}
    return {"apiVersion": names.API_VERSION, "kind": names.SITE_POLICY.name, "metadata": metadata, "spec": spec}
