"""Destinations for trackers: from the values of the hub's chart to a pod that Pod Security admits."""

from __future__ import annotations

import json
from typing import Any

import pytest

from fedjob.jobfile import loads
from fedjob_operator.controllers.federatedjob.manifests import server
from fedjob_operator.names import NETWORK_POLICY, POD
from fedjob_operator.options import read
from harness.kubernetes.helm import Helm, HelmError, one
from harness.kubernetes.kube import Kube

PORTS = [{"port": 443}]
GOOD = {
    "name": "research", "type": "MLflow", "address": "https://mlflow.example.com", "namespaces": ["*"],
    "secret": "fj-tracking-research", "caBundle": {"configMap": "ca"}, "proxyUrl": "http://proxy:3128",
    "egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.7/24"}}, {"podSelector": {"matchLabels": {"a": "b"}}}], "ports": PORTS}],
}  # fmt: skip
JOB = """
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: digits}
spec: {workflow: {rounds: 1}, trainer: {command: [a]}, sites: [{name: a}], tracking: [{type: MLflow}]}
"""


def arguments(helm: Helm, *destinations: Any) -> list[str]:
    objects = helm.template("fedjob", "--set-json", f"tracking.destinations={json.dumps(destinations)}")
    return list(one(objects, "Deployment", "operator")["spec"]["template"]["spec"]["containers"][0]["args"])


def test_a_destination_gives_a_restricted_pod_and_a_valid_policy(helm: Helm, admin: Kube, namespace: str) -> None:
    assert not [each for each in arguments(helm) if "tracking" in each], "an operator of an earlier release rejects it"
    of = server.ServerContext(loads(JOB), "uid", 1, read(arguments(helm, GOOD))[0], 1)
    pod = admin.create(POD, namespace, "server", spec=server.job(of, 1).manifest["spec"]["template"]["spec"])
    assert pod["spec"]["initContainers"][-1]["resources"]["limits"] == {"cpu": "1", "memory": "512Mi"}
    policy = admin.create(NETWORK_POLICY, namespace, "server", spec=server.network_policy(of)["spec"])
    assert policy["spec"]["egress"][-1]["to"][0] == {"ipBlock": {"cidr": "10.0.0.0/24"}}


@pytest.mark.parametrize(
    ("destinations", "named"),
    [
        ([GOOD, GOOD], "two are named research"),
        ([{**GOOD, "address": "https://me:password@mlflow.example.com"}], "address"),
        ([{**GOOD, "secret": "fedjob-authority"}], "fj-tracking-"),
        ([{**GOOD, "egress": [{"to": [], "ports": PORTS}]}], "egress/0/to"),
        ([{**GOOD, "egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.300/8"}}], "ports": PORTS}]}], "cidr"),
    ],
)
def test_an_unsafe_or_invalid_destination_is_refused(helm: Helm, destinations: list[Any], named: str) -> None:
    with pytest.raises(HelmError) as refused:
        arguments(helm, *destinations)
    assert named in str(refused.value).partition("Error")[2]
