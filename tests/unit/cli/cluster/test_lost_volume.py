"""What the commands get from a job whose claim is going or gone."""

from __future__ import annotations

import pytest

from fedjob.cluster.errors import ClusterError
from fedjob.cluster.volumes.claim import mountable

NEW = {"metadata": {"name": "digits"}}
TRAINED = {**NEW, "status": {"progress": {"completedRounds": 3}}}
CLAIM = {"metadata": {"name": "fj-digits"}, "spec": {"volumeName": "pv-1"}}


@pytest.mark.parametrize(
    ("job", "claims", "said"),
    [
        (NEW, [], "has not started"),
        (TRAINED, [], "the claim was deleted"),
        (TRAINED, [{**CLAIM, "status": {"phase": "Lost"}}], "has no PersistentVolume"),
        (TRAINED, [{**CLAIM, "metadata": {"name": "fj-digits", "deletionTimestamp": "x"}}], "being deleted.* pv-1"),
    ],
)
def test_no_pod_is_started_that_could_not_mount_the_claim(job, claims, said):
    with pytest.raises(ClusterError, match=said):
        mountable(job, claims)
    assert mountable(job, [CLAIM]) == CLAIM
