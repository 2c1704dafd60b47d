"""The release notes name values that look like a protection but have no effect."""

import re

import pytest

from harness.kubernetes.helm import ROOT

LOCAL, REMOTE = "site: {name: a}\n", "joinCodeSecret: code\n"
BUDGET = "policy: {pods: {stateClaim: s}, budgets: [{name: patients, epsilon: 3}]}\n"
GATEWAY = 'gateway: {address: "hub.example:443", service: {type: %s, loadBalancerSourceRanges: [203.0.113.0/24]}}'


@pytest.mark.parametrize(
    ("chart", "values", "named"),
    [
        ("fedjob-site", LOCAL + BUDGET + "data: [{name: ct, claim: ct, budget: patients}]", []),
        ("fedjob-site", LOCAL + BUDGET + "data: [{name: ct, claim: ct}]", ["patients covers no data"]),
        ("fedjob-site", LOCAL + "policy: {limits: }\nproxy:\nnetworkPolicy:", ["policy.limits has no value"]),
        ("fedjob-site", LOCAL + "networkPolicy: {dns: [], hubCIDRs: [203.0.113.7/32]}", ["dns", "hubCIDRs"]),
        ("fedjob-site", REMOTE + "networkPolicy: {dns: [], hubCIDRs: [203.0.113.7/32]}", []),
        ("fedjob-site", REMOTE + "networkPolicy: {hubCIDRs: }\nhub: {approved: false}", ["hubCIDRs", "hub.approved"]),
        ("fedjob", GATEWAY % "LoadBalancer", []),
        ("fedjob", GATEWAY % "NodePort", ["loadBalancerSourceRanges"]),
        ("fedjob", "rbac: {create: false}\nkms: {key: ours}", ["rbac.admission", "kms.address"]),
        ("fedjob", "networkPolicy: {enabled: , apiServerCIDRs: [10.0.0.1/32]}", ["has no value", "apiServerCIDRs"]),
    ],
)
def test_the_notes_warn_of_values_without_effect(helm, tmp_path, chart, values, named):
    (file := tmp_path / "values.yaml").write_text(values)
    output = helm.run("install", "release", str(ROOT / "charts" / chart), "--dry-run=client", "-f", str(file))
    warnings = re.findall("^WARNING: .*", output.rpartition("NOTES:")[2], re.MULTILINE)
    assert len(warnings) == len(named), warnings
    assert all(text in warning for text, warning in zip(named, warnings, strict=True)), warnings
