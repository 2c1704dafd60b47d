"""The values `kms` of the hub's chart."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from fedjob_operator import options
from fedjob_operator.settings import Kms
from harness.kubernetes.helm import Helm, HelmError, one
from harness.kubernetes.kube import Kube

ADDRESS = "https://vault.example:8200"
NARROW = {"to": [{"ipBlock": {"cidr": "10.0.0.1/32"}}], "ports": [{"protocol": "TCP", "port": 8201}]}


def rendered(helm: Helm, kind: str, **kms: Any) -> Any:
    values = (f"--set-json=kms.{key}={json.dumps(value)}" for key, value in kms.items())
    return one(helm.template("fedjob", *values, namespace="default"), kind, "operator")


def test_the_operator_gets_its_settings_a_token_and_the_ca_bundle(helm: Helm, admin: Kube) -> None:
    deployment = rendered(helm, "Deployment", address=ADDRESS, key="", caBundle={"configMap": "007"})
    admin.call(
        "POST", "/apis/apps/v1/namespaces/default/deployments", deployment, dryRun="All", fieldValidation="Strict"
    )
    pod = deployment["spec"]["template"]["spec"]
    [container], (token, bundle) = pod["containers"], pod["volumes"][-1]["projected"]["sources"]
    folder = Path(container["volumeMounts"][-1]["mountPath"])
    files = folder / token["serviceAccountToken"]["path"], folder / bundle["configMap"]["items"][0]["path"]
    assert options.read(container["args"])[0].kms == Kms(ADDRESS, "transit", "", "auth/kubernetes", "fedjob", *files)
    assert (pod["serviceAccountName"], token["serviceAccountToken"]["audience"]) == ("fedjob-operator", "vault")


@pytest.mark.parametrize(
    ("kms", "rule"),
    [
        ({"address": ADDRESS}, {"ports": [{"protocol": "TCP", "port": 8200}]}),
        ({"address": "https://[fd00::1]"}, {"ports": [{"protocol": "TCP", "port": 443}]}),
        ({"address": ADDRESS, "egress": [NARROW]}, NARROW),
    ],
)
def test_the_operator_may_reach_the_kms(helm: Helm, kms: Any, rule: Any) -> None:
    assert rendered(helm, "NetworkPolicy", **kms)["spec"]["egress"][3:] == [rule]


def test_the_kms_is_off_by_default_and_needs_tls(helm: Helm) -> None:
    assert "kms" not in str(rendered(helm, "Deployment"))
    with pytest.raises(HelmError, match="kms/address"):
        rendered(helm, "Deployment", address="http://vault.example")
