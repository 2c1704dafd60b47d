"""Whether a site has persistent volumes for an assignment: claims that its policy names, or the job's own.  PURE"""

from __future__ import annotations

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.policy import DataVolume


def gets_own_claims(policy: PolicySpec, spec: SiteJobSpec) -> bool:
    """Return whether the operator creates claims for this job, in place of those that the policy does not name."""
    return policy.storage is not None and _find_obstacle(policy, spec) is None


def explain_missing_state_volume(policy: PolicySpec, spec: SiteJobSpec) -> str | None:
    """Return what the site must set so that the job's state outlives its pods, None if it does."""
    if policy.pods.state_claim is not None:
        return None
    if policy.storage is None:
        return "the site's administrator sets storage or pods.stateClaim in the SitePolicy"
    return _find_obstacle(policy, spec)


def identify_privacy_volume(policy: PolicySpec, spec: SiteJobSpec) -> str | None:
    """Return a text that changes with the claim on which a job's clients count their rounds; None without one."""
    if policy.pods.state_claim is not None or not gets_own_claims(policy, spec):
        return policy.pods.state_claim
    # The name of the job's own claim depends on the job's name, which the hub chooses.
    return policy.audit.claim or f"records of {spec.job.name}"


def must_forgo_fs_group(policy: PolicySpec, data: DataVolume | None) -> bool:
    """Return whether an fsGroup would change the files of a dataset. data: the policy's entry that the job uses.

    The kubelet gives every file of a writable volume to the pod's fsGroup, whatever its subPath. A pod that can write
    to a claim with data has only an fsGroup that the site has set for that data.
    """
    writable = {policy.pods.state_claim}
    with_data = {entry.claim for entry in policy.data if entry.claim}
    if data is not None and data.claim is not None:
        with_data.add(data.claim)
        if not data.read_only:
            writable.add(data.claim)
        if data.fs_group is not None:
            with_data.remove(data.claim)
    return bool(writable & with_data)


def _find_obstacle(policy: PolicySpec, spec: SiteJobSpec) -> str | None:
    """Return why the job's pods could not use claims from spec.storage, with the fix."""
    assert policy.storage is not None
    if spec.trainer.nodes > 1 and policy.storage.access_mode != "ReadWriteMany":
        return "for several trainer.nodes, the site's administrator sets storage.accessMode: ReadWriteMany"
    data = next((entry for entry in policy.data if entry.name == spec.data), None)
    if must_forgo_fs_group(policy, data):  # root owns a new volume
        return "with writable data, the site's administrator sets data[].fsGroup"
    return None
