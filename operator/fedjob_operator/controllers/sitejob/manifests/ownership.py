"""User and groups of a client's pod: access to the site's data without changing its ownership.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fedjob.api import PolicySpec
from fedjob.api.v1alpha1.policy import DataVolume
from fedjob.trust.policy.storage import must_forgo_fs_group


def for_data(security: Mapping[str, Any], policy: PolicySpec, data: DataVolume | None) -> dict[str, Any]:
    """Return the pod's securityContext, given that of the installation. data: the policy's entry that the job uses."""
    found = dict(security)
    if data is not None:
        found |= data.model_dump(by_alias=True, include={"run_as_user", "run_as_group", "fs_group"}, exclude_none=True)
        if data.supplemental_groups:
            found["supplementalGroups"] = list(data.supplemental_groups)
    if must_forgo_fs_group(policy, data) and (group := found.pop("fsGroup", None)):
        # The pod stays in the group, which may own what earlier pods have written.
        found["supplementalGroups"] = list(dict.fromkeys([*found.get("supplementalGroups", ()), group]))
    return found
