"""User and groups of a client's pod: access to the site's data without changing its ownership.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fedjob.api import PolicySpec
from fedjob.api.v1alpha1.policy import DataVolume


def for_data(security: Mapping[str, Any], policy: PolicySpec, data: DataVolume | None) -> dict[str, Any]:
    """Return the pod's securityContext, given that of the installation. data: the policy's entry that the job uses.

    The kubelet gives every file of a writable volume to the pod's fsGroup, whatever its subPath. A pod that can write
    to a claim with data has only an fsGroup that the site has set for that data.
    """
    found = dict(security)
    if data is not None:
        found |= data.model_dump(by_alias=True, include={"run_as_user", "run_as_group", "fs_group"}, exclude_none=True)
        if data.supplemental_groups:
            found["supplementalGroups"] = list(data.supplemental_groups)
    chosen = data if data is not None and data.fs_group is not None else None
    writable = {policy.pods.state_claim, data.claim if data is not None and not data.read_only else None}
    with_data = {entry.claim for entry in (*policy.data, data) if entry is not None}
    if (writable & with_data) - {chosen.claim if chosen else None} and (group := found.pop("fsGroup", None)):
        # The pod stays in the group, which may own what earlier pods have written.
        found["supplementalGroups"] = list(dict.fromkeys([*found.get("supplementalGroups", ()), group]))
    return found
