"""What both charts do for managed clusters, OpenShift, network plugins, Istio and kube-prometheus-stack."""

import json

import pytest

from fedjob_operator.names import USER
from harness.kubernetes.helm import ROOT, one

OPENSHIFT = "--api-versions=security.openshift.io/v1"
REMOTE = "--set=joinCodeSecret=code"
EARLIER_CIDRS = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"]
CONSOLE = "--set=console.url=https://fedjob.example.org,console.issuer=https://login.example.org"
MONITORS = ("serviceMonitor", "podMonitor", "prometheusRule")
MONITORED = "--set=metrics.scrapeFrom={monitoring}," + ",".join(f"metrics.{kind}.enabled=true" for kind in MONITORS)
EVERYTHING = {
    "fedjob": (CONSOLE, MONITORED, "--set=console.viewers.team={default},gateway.address=hub.example.org:443"),
    "fedjob-site": (CONSOLE, MONITORED, REMOTE, "--set=console.approvers={board}"),
}
each_chart = pytest.mark.parametrize("chart", EVERYTHING)


def find_ids(found):
    """Return the user and group IDs of all pods, and of those that the operator is told to create."""
    pods = [each["spec"] for each in found if each["kind"] == "Pod"]
    pods += [each["spec"]["template"]["spec"] for each in found if each["kind"] == "Deployment"]
    contexts = [pod["securityContext"] for pod in pods]
    arguments = one(found, "Deployment", "-operator")["spec"]["template"]["spec"]["containers"][0]["args"]
    job_pods = [argument.partition("=")[2] for argument in arguments if argument.startswith("--job-pods=")]
    contexts.append(json.loads(job_pods[0])["security"] if job_pods else USER)
    return {context[key] for context in contexts for key in ("runAsUser", "runAsGroup", "fsGroup") if key in context}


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


@each_chart
@pytest.mark.parametrize(
    ("options", "ids"),
    [
        ((), {65532}),
        ((OPENSHIFT,), set()),
        ((OPENSHIFT, "--set=omitUserIDs=false"), {65532}),
        ((OPENSHIFT, "--set=podSecurityContext.runAsUser=1000680000"), {1000680000}),
        (("--set=omitUserIDs=true",), set()),
    ],
)
def test_openshift_assigns_the_ids_of_all_pods_by_default(helm, chart, options, ids):
    assert find_ids(helm.template(chart, *EVERYTHING[chart], *options)) == ids


@each_chart
def test_network_policies_name_the_ports_of_their_pods_by_number(helm, chart):
    """Some plugins drop a rule with a named port, or look the name up in the source pod."""
    found = helm.template(chart, *EVERYTHING[chart])
    pods = [each["spec"]["template"] for each in found if each["kind"] == "Deployment"]
    for policy in (each["spec"] for each in found if each["kind"] == "NetworkPolicy"):
        selector = policy["podSelector"]["matchLabels"].items()
        selected = [pod["spec"]["containers"][0] for pod in pods if selector <= pod["metadata"]["labels"].items()]
        allowed = {port["port"] for rule in policy.get("ingress", ()) for port in rule["ports"]}
        assert allowed == {port["containerPort"] for container in selected for port in container["ports"]}


@each_chart
def test_pods_stay_out_of_an_ambient_mesh_unless_told_otherwise(helm, chart):
    def find_modes(*options):
        found = helm.template(chart, *EVERYTHING[chart], *options)
        pods = [each["spec"]["template"] for each in found if each["kind"] == "Deployment"]
        return {pod["metadata"]["labels"]["istio.io/dataplane-mode"] for pod in pods}

    assert find_modes() == {"none"}
    assert find_modes('--set-json=commonLabels={"istio.io/dataplane-mode":"ambient"}') == {"ambient"}


@pytest.mark.sample(1)
@each_chart
@pytest.mark.usefixtures("monitoring")
def test_one_value_labels_all_monitors_for_kube_prometheus_stack(installer, namespace, chart):
    def read_notes(*options):
        path = str(ROOT / "charts" / chart)
        dry_run = ("--dry-run=server", "--take-ownership", *EVERYTHING[chart])
        said = installer.run("install", "a", path, "-n", namespace, *dry_run, *options)
        return said.rpartition("NOTES:")[2]

    label = "--set=commonLabels.release=stack"
    found = installer.template(chart, *EVERYTHING[chart], label)
    monitors = [each for each in found if each["apiVersion"] == "monitoring.coreos.com/v1"]
    assert {each["metadata"]["labels"]["release"] for each in monitors} == {"stack"}
    assert "commonLabels.release" in read_notes()
    assert "commonLabels.release" not in read_notes(label)
