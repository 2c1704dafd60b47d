"""The value `console` of both charts: objects that an API server admits, and settings that the console accepts."""

import json

import pytest
import yaml

from fedjob_console.settings import HubConsole, SiteConsole
from harness.kubernetes.helm import HelmError, one

LOGIN = {"url": "https://Fedjob.example.org/console", "issuer": "https://login.example.org/realms/staff"}
CHARTS = {"fedjob": [], "fedjob-site": ["--set=site.name=a"]}


def render(helm, chart, console, namespace="fedjob-system"):
    objects = helm.template(chart, *CHARTS[chart], f"--set-json=console={json.dumps(console)}", namespace=namespace)
    return [each for each in objects if each["metadata"]["name"].endswith("-console")]


@pytest.mark.sample(1)
@pytest.mark.parametrize(("chart", "model"), [("fedjob", HubConsole), ("fedjob-site", SiteConsole)])
def test_one_value_installs_a_console_with_only_the_permissions_of_its_pages(
    helm, plane, namespace, tmp_path, chart, model
):
    group = '$(HOME) "R&D"'
    access = {"viewers": {group: [namespace]}} if model is HubConsole else {"approvers": [group]}
    objects = render(helm, chart, {**LOGIN, **access, "secret": "client", "tlsSecret": "tls"}, namespace)
    (file := tmp_path / "console.yaml").write_text(yaml.safe_dump_all(objects))
    plane.kubectl("apply", "--dry-run=server", "--warnings-as-errors", "--filename", str(file))

    [container] = one(objects, "Deployment")["spec"]["template"]["spec"]["containers"]
    settings = model.model_validate_json(container["args"][1].replace("$$", "$"))
    assert (group in getattr(settings, *access), settings.certificate_file) == (True, None)
    assert one(objects, "Ingress")["spec"]["tls"] == [{"hosts": ["fedjob.example.org"], "secretName": "tls"}]
    granted = {
        (kind, verb, *rule.get("resourceNames", ()))
        for rule in one(objects, "Role")["rules"]
        for kind in rule["resources"]
        for verb in rule["verbs"]
    }
    decisions = {("sitejobs", "patch"), ("configmaps", "patch", "fj-studies")} if model is SiteConsole else set()
    assert {each for each in granted if each[1] not in ("get", "list", "watch")} == decisions
    assert not {kind for kind, *_ in granted} & {"secrets", "pods"}


@pytest.mark.parametrize(
    ("chart", "console", "field"),
    [
        ("fedjob", LOGIN, "console.viewers"),
        ("fedjob-site", LOGIN, "console.approvers"),
        ("fedjob-site", {"url": LOGIN["url"], "approvers": ["a"]}, "console.issuer"),
        ("fedjob-site", {**LOGIN, "url": "http://fedjob.example.org", "approvers": ["a"]}, "console.url"),
    ],
)
def test_a_console_without_a_safe_login_is_refused(helm, chart, console, field):
    with pytest.raises(HelmError, match=field):
        render(helm, chart, console)


@pytest.mark.parametrize(("port", "ports"), [("", [443]), (":443", [443]), (":8443", [443, 8443])])
def test_a_load_balancer_has_its_annotations_and_the_port_of_the_url(helm, port, ports):
    internal = {"networking.gke.io/load-balancer-type": "Internal"}
    console = {**LOGIN, "url": f"https://fedjob.example.org{port}", "approvers": ["a"], "tlsSecret": "tls"}
    console |= {"ingress": {"enabled": False}, "service": {"type": "LoadBalancer", "annotations": internal}}
    service = one(render(helm, "fedjob-site", console), "Service")
    assert service["metadata"]["annotations"] == internal
    assert [each["port"] for each in service["spec"]["ports"]] == ports
