"""A resume with a weaker protection is rejected before the sites are asked to approve it."""

import pytest

from fedjob.cluster.control import resume
from fedjob.cluster.errors import ClusterError


def describe(**more):
    spec = {"workflow": {"rounds": 9}, "trainer": {"command": ["train"]}, "sites": [{"name": name} for name in "abc"]}
    status = {"progress": {"completedRounds": 2}}
    header = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "scans"}}
    return {**header, "spec": spec | more, "status": status}


def test_removing_the_masks_needs_the_acceptance_at_once():
    masked = describe(privacy={"secureAggregation": "Masks"})
    with pytest.raises(ClusterError, match=r"PrivacyChanged: .* accept: \[\{reason: PrivacyChanged"):
        resume._changes(masked, describe(), describe())
    accepting = describe(accept=[{"reason": "PrivacyChanged"}])
    assert resume._changes(masked, accepting, accepting)
