"""What both charts do for managed clusters and OpenShift."""

import json

import pytest

from harness.kubernetes.helm import one

OPENSHIFT = "--api-versions=security.openshift.io/v1"
REMOTE = "--set=joinCodeSecret=code"
EARLIER_CIDRS = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"]


def operator(found):
    """Return the operator's pod and its options."""
    pod = one(found, "Deployment")["spec"]["template"]["spec"]
    return pod, dict(argument.partition("=")[::2] for argument in pod["containers"][0]["args"])


@pytest.mark.parametrize(("chart", "options"), [("fedjob", ()), ("fedjob-site", (REMOTE,))])
def test_the_dns_pods_of_openshift_are_allowed_only_there_and_only_by_default(helm, chart, options):
    def allowed(*more):
        _, given = operator(helm.template(chart, *options, *more))
        return "openshift-dns" in given["--dns"], given["--dns-ports"]

    assert allowed(OPENSHIFT) == (True, "53,5353")
    assert allowed() == allowed(OPENSHIFT, "--set-json=networkPolicy.dns=[]") == (False, "53")


def test_a_site_can_leave_user_and_groups_to_the_platform(helm):
    pod, given = operator(helm.template("fedjob-site", REMOTE, "--set=omitUserIDs=true"))
    assert pod["securityContext"].keys() == {"runAsNonRoot", "seccompProfile"}
    assert json.loads(given["--job-pods"])["security"].keys() == {"fsGroupChangePolicy"}


@pytest.mark.parametrize(
    ("omit", "others"), [("false", {"runAsGroup": 65532, "fsGroup": 65532}), ("true", {})], ids=["defaults", "omitted"]
)
def test_a_site_can_choose_the_user_of_all_its_pods(helm, omit, others):
    found = helm.template("fedjob-site", REMOTE, f"--set=podSecurityContext.runAsUser=1000680000,omitUserIDs={omit}")
    pod, given = operator(found)
    assert pod["securityContext"]["runAsUser"] == 1000680000
    assert one(found, "Pod")["spec"]["securityContext"] == pod["securityContext"]
    expected = {"runAsUser": 1000680000, "fsGroupChangePolicy": "OnRootMismatch", **others}
    assert json.loads(given["--job-pods"])["security"] == expected


def test_a_sites_operator_takes_further_variables(helm):
    pod, _ = operator(
        helm.template("fedjob-site", REMOTE, '--set-json=operator.extraEnv=[{"name":"TZ","value":"UTC"}]')
    )
    assert {"name": "TZ", "value": "UTC"} in pod["containers"][0]["env"]


@pytest.mark.parametrize(("cidrs", "reached"), [(None, True), (EARLIER_CIDRS, True), (["10.96.0.0/12"], False)])
def test_the_gateway_reaches_the_services_of_gke_by_default_also_with_reused_values(helm, cidrs, reached):
    options = [f"--set-json=gateway.serviceCIDRs={json.dumps(cidrs)}"] if cidrs else []
    found = helm.template("fedjob", "--set=gateway.address=hub.example.org:443", *options)
    [container] = one(found, "Deployment", "fedjob-gateway")["spec"]["template"]["spec"]["containers"]
    [ranges] = [variable["value"] for variable in container["env"] if variable["name"] == "SERVICE_CIDRS"]
    assert ("34.118.224.0/20" in ranges.split()) == reached
