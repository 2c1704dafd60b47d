"""Whether a site takes the base model and the inputs of a job, and where it keeps the model.  PURE"""

from __future__ import annotations

from collections.abc import Iterator

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.limits import SMALL_INPUTS_BYTES
from fedjob.api.pod_resources import DISK
from fedjob.api.quantity import number
from fedjob.api.v1alpha1.fields import byte_count
from fedjob.api.v1alpha1.policy import DEFAULT_BASE_QUOTA, BaseCopy, SiteBases
from fedjob.base.text.formatting import bytes_text
from fedjob.trust.policy.verdict import Objection, by_limit


def read_settings(policy: PolicySpec) -> SiteBases:
    """Return spec.bases, which a policy may omit."""
    return policy.bases or SiteBases()


def find_copy(policy: PolicySpec, digest: str) -> BaseCopy | None:
    """Return the site's own copy of a base model, None if it has to be downloaded."""
    return next((copy for copy in read_settings(policy).copies or () if copy.digest == digest), None)


def choose_claim(policy: PolicySpec) -> str | None:
    """Return the claim that keeps downloaded models. Scripts can mount a claim with data, so it is none of those."""
    with_data = {volume.claim for volume in policy.data}
    claims = (read_settings(policy).claim, policy.pods.state_claim, policy.outputs.claim)
    return next((claim for claim in claims if claim and claim not in with_data), None)


def count_quota_bytes(policy: PolicySpec) -> int:
    """Return the size that all downloaded models may have together."""
    return byte_count(read_settings(policy).quota or DEFAULT_BASE_QUOTA)


def count_most_disk_bytes(policy: PolicySpec, nodes: int) -> int | None:
    """Return the ephemeral storage that each pod of a job may have, None if the policy sets no limit."""
    most = policy.limits.pod.max_per_job.get(DISK)
    return None if most is None else int(number(most)) // nodes


def count_input_bytes(assignment: SiteJobSpec) -> int:
    """Return the size of an assignment's inputs. That of an input is unknown until its job is complete."""
    return sum(each.size or 0 for each in assignment.inputs or ())


def objections(policy: PolicySpec, assignment: SiteJobSpec) -> Iterator[Objection]:
    """Yield why the site cannot provide the base model or the inputs of an assignment, whichever rule matches."""
    accept = read_settings(policy).accept
    most_bytes = SMALL_INPUTS_BYTES.value
    if accept in ("None", "Copies"):
        field = "bases.accept"
    else:
        field = "bases.quota"
        most_bytes = max(most_bytes, count_quota_bytes(policy))
    if (size_bytes := count_input_bytes(assignment)) > most_bytes:
        exceeds = f"{bytes_text(size_bytes)} exceeds the {bytes_text(most_bytes)} that this site downloads"
        yield by_limit(field, f"inputs: {exceeds}; put a model in the job's image")

    base = assignment.base
    if base is None:
        return
    copy = find_copy(policy, base.digest)
    if accept == "None":
        yield by_limit("bases.accept", "model.base: this site takes no base models; put the model in the job's image")
    elif copy is not None:
        if any(volume.claim == copy.claim and not volume.read_only for volume in policy.data):
            yield by_limit("bases.copies", "model.base: scripts could change the site's copy; ask the site to move it")
    elif accept == "Copies":
        why = f"this site downloads no base models; ask it to add {base.digest} to bases.copies"
        yield by_limit("bases.accept", f"model.base: {why}")
    else:
        yield from _check_room(policy, base.size, assignment.trainer.nodes)


def _check_room(policy: PolicySpec, size_bytes: int, nodes: int) -> Iterator[Objection]:
    exceeds = f"model.base: {bytes_text(size_bytes)} exceeds"
    quota_bytes = count_quota_bytes(policy)
    if size_bytes > quota_bytes:
        yield by_limit("bases.quota", f"{exceeds} {bytes_text(quota_bytes)}; ask the site to raise its quota")
    most_bytes = count_most_disk_bytes(policy, nodes)
    if choose_claim(policy) is None and most_bytes is not None and size_bytes > most_bytes:
        allowed = f"{bytes_text(most_bytes)} of ephemeral-storage that the site allows for a pod"
        yield by_limit("limits.pod.maxPerJob", f"{exceeds} the {allowed}; ask it for more, or for a volume")
