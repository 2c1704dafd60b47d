"""The claims that a site creates for its jobs: quotas, a corrected class, and which of them are ever deleted."""

from __future__ import annotations

from typing import Any

import pytest

from e2e.control_plane.operator.conftest import sites_of
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER, VOLUME_CLAIM, Kind
from harness.kubernetes.control_plane import OPERATOR, ControlPlane
from harness.kubernetes.kube import Kube, RefusedError, until

QUOTA = Kind("ResourceQuota", "", "v1", "resourcequotas")
LONG_AGO = {"metadata": {"annotations": {names.UNUSED_ANNOTATION: "2020-01-01T00:00:00Z"}}}


def set_storage(admin: Kube, namespace: str, **storage: Any) -> None:
    admin.patch(names.SITE_POLICY, namespace, "default", {"spec": {"storage": storage}})


def claims(admin: Kube, namespace: str) -> dict[tuple[str, str], Any]:
    """Return the site's claims that are not being deleted, by job and role."""
    listed = admin.list(VOLUME_CLAIM, namespace, f"{names.ROLE_LABEL} in (state,records)")
    present = (claim for claim in listed if "deletionTimestamp" not in claim["metadata"])
    keys = (names.JOB_LABEL, names.ROLE_LABEL)
    return {tuple(claim["metadata"]["labels"][key] for key in keys): claim for claim in present}


def test_only_the_state_of_long_deleted_jobs_goes(
    admin: Kube, plane: ControlPlane, namespace: str, start_operator: Any, submit: Any, kubelet: Any
) -> None:
    set_storage(admin, namespace, keepDays=1)
    operator = start_operator()
    sites = [{"name": sites_of(namespace)[0]}]
    jobs = {name: submit(name, sites=sites) for name in ("old", "recent", "paused")}
    kubelet.run(SERVER, 3)
    kubelet.run(CLIENT, 3)
    jobs["paused"].edit(suspend=True)
    for name in ("old", "recent"):
        admin.delete(names.FEDERATED_JOB, namespace, name)
    until("their SiteJobs to go", lambda: len(admin.list(names.SITE_JOB, namespace)) == 1)
    before = claims(admin, namespace)
    assert len(before) == 6
    for claim in before.values():
        bound = {"spec": {"volumeName": claim["metadata"]["name"]}}
        admin.patch(VOLUME_CLAIM, namespace, claim["metadata"]["name"], bound)
    assert operator.stop() == 0
    for job in ("old", "paused"):
        admin.patch(VOLUME_CLAIM, namespace, before[job, "state"]["metadata"]["name"], LONG_AGO)

    start_operator()  # which sweeps at once

    def marked() -> Any:
        present = claims(admin, namespace)
        return {key for key, claim in present.items() if claim["metadata"]["annotations"].get(names.UNUSED_ANNOTATION)}

    until("the sweep", lambda: marked() == {("recent", "state")})
    assert before.keys() - claims(admin, namespace).keys() == {("old", "state")}

    kept = before["paused", "state"]["metadata"]["name"]
    admin.patch(VOLUME_CLAIM, namespace, kept, {"metadata": {"labels": {names.KEEP_LABEL: "true"}}})
    for name in (kept, before["old", "records"]["metadata"]["name"]):
        with pytest.raises(RefusedError, match="claims that the operator may delete"):
            plane.user(OPERATOR).delete(VOLUME_CLAIM, namespace, name)


@pytest.mark.nightly
def test_a_job_waits_for_a_quota_and_for_a_corrected_class(
    admin: Kube, namespace: str, start_operator: Any, submit: Any, kubelet: Any
) -> None:
    set_storage(admin, namespace, storageClassName="mistyped")
    hard = {"requests.storage": "25Gi"}  # the server has 20Gi
    admin.create(QUOTA, namespace, "small", spec={"hard": hard})
    admin.patch(QUOTA, namespace, "small", {"status": {"hard": hard, "used": {"requests.storage": "0"}}}, "/status")
    start_operator()
    job = submit(sites=[{"name": sites_of(namespace)[0]}])
    kubelet.run(SERVER, 1)

    def site() -> Any:
        return next(iter(job.status.get("sites") or ()), {})

    until("the quota to be named", lambda: site().get("reason") == "QuotaExceeded")
    assert "lower storage.stateSize and storage.recordsSize of the site's chart" in site()["message"]
    assert not kubelet.pods(CLIENT)

    admin.delete(QUOTA, namespace, "small")
    (pod,) = until("the pod", lambda: kubelet.pods(CLIENT), 90)
    words = "pod has unbound immediate PersistentVolumeClaims"
    unscheduled = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": words}
    kubelet.write(pod, {"phase": "Pending", "conditions": [unscheduled]})
    set_storage(admin, namespace, storageClassName="fast")

    def classes() -> list[str]:
        return [claim["spec"]["storageClassName"] for claim in claims(admin, namespace).values()]

    until("claims of the corrected class", lambda: classes() == ["fast", "fast"], 120)
