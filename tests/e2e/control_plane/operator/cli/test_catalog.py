"""Catalogs and webhooks of a site in the hub's cluster, and of one in another cluster; a team's webhook."""

# ruff: noqa: F811 - fixtures
import json
import os

import pytest
import yaml

from e2e.control_plane.operator.conftest import RBAC, ROOT, SYSTEM, sites_of
from e2e.control_plane.operator.test_acceptance import MANUAL, accepted, decide, say
from e2e.control_plane.operator.test_jobs import COMPLETE
from e2e.control_plane.operator.test_remote_sites import hub, joined, new_site, site, site_plane  # noqa: F401
from fedjob.cluster import connect
from fedjob_operator import names
from fedjob_operator.resources.observed import condition
from harness import chat as chats
from harness.console import browser as browsers
from harness.console.visitor import on_loopback
from harness.gateway import proxy as proxies
from harness.kubernetes import certificates
from harness.kubernetes.control_plane import ADMIN, SCIENTIST
from harness.kubernetes.kube import until

pytestmark = pytest.mark.timeout(600)

SCHEMA = (ROOT / "examples/heart/schema.json").read_text()
DESCRIPTION = "Adults referred for angiography, 2015 to 2024.\nOne row per patient in <b>patients.csv</b>."
WEBHOOK = {"secret": "chat", "consoleUrl": "https://console.example"}
POLICY = {
    "data": [{"name": "heart", "claim": "a", "version": "v3"}, {"name": "theirs", "claim": "b"}],
    "catalog": [{"name": "heart", "description": DESCRIPTION, "schema": SCHEMA}, {"name": "theirs"}],
    "rules": [
        MANUAL | {"publish": True, "data": ["heart"]},
        MANUAL | {"publish": True, "name": "theirs", "from": {"namespaces": ["another-team"]}},
    ],
}
UNPUBLISHED = {"catalog": None, "rules": [MANUAL]}


@pytest.fixture
def chat(tmp_path):
    (folder := tmp_path / "chat").mkdir()
    certificates.write(folder)
    with chats.serving(folder) as chat:
        yield chat


@pytest.fixture
def author(admin, scientist, namespace):
    """Give the scientist what the chart adds to the role `view`."""
    template = (ROOT / "charts/fedjob/templates/rbac.yaml").read_text()
    rules = yaml.safe_load(template.partition('aggregate-to-view: "true"')[2].partition("---")[0])
    named = {"metadata": {"name": "author"}}
    binding = {"roleRef": {"kind": "Role", "name": "author"}, "subjects": [{"kind": "User", "name": "scientist"}]}
    admin.call("POST", f"{RBAC}/namespaces/{namespace}/roles", named | rules)
    admin.call("POST", f"{RBAC}/namespaces/{namespace}/rolebindings", named | binding)


def wait_for_data(admin, namespace, name, expected):
    def has_them():
        raw = admin.get(names.SITE_CATALOG, namespace, name)
        return raw and [each["name"] for each in raw["spec"].get("data", ())] == expected and raw

    return until(f"the data {expected}", has_them)


def wait_for_webhook(admin, namespace, reason):
    until(
        reason, lambda: condition(admin.get(names.SITE_POLICY, namespace, "default"), "WebhookReady")[1] == reason, 60
    )


@pytest.mark.security
def test_an_author_reads_what_is_published_for_the_team_and_the_approver_hears_of_a_study_once(
    plane, admin, author, fedjob, job_file, start_operator, submit, namespace, chat
):
    name = sites_of(namespace)[0]
    admin.create(names.SECRET, namespace, "chat", stringData=chat.secret)
    operator = start_operator(f"--webhook-hosts={chat.host}")
    assert list(wait_for_data(admin, namespace, name, [])["spec"]) == ["runtimeImage"]

    decide(admin, namespace, **POLICY, webhook=WEBHOOK)
    for fold in range(3):
        submit(
            f"fold-{fold}", study={"title": "Heart", "scope": {"maxJobs": 3}}, sites=[{"name": name, "data": "heart"}]
        )
    assert "theirs" not in str(wait_for_data(admin, namespace, name, ["heart"]))
    catalog = connect(namespace, kubeconfig=plane.kubeconfig(SCIENTIST)).list_catalogs()[name]
    assert catalog.data["heart"].schema == json.loads(SCHEMA)
    assert catalog.runtime_image.startswith("example/runtime")
    assert "18 to 110; required" in fedjob("data", "catalog", name).stdout
    assert fedjob("data", "mock", "--from", f"{name}/heart").stdout.startswith("id,age,")

    wait_for_webhook(admin, namespace, "Delivered")
    first = admin.list(names.SITE_JOB, namespace)[0]["metadata"]["name"]
    line = f"• `Heart`, job `{namespace}/fold-0` and 2 more: https://console.example/inbox/{first}"
    assert chat.messages == [f"fedjob: 1 new request for approval\n{line}"]
    warnings = fedjob("submit", "job.yaml", "--set", "sites[0].data=haert").stderr
    assert f"{name} will refuse the data haert (sites[].data); it has heart" in warnings
    assert warnings.count("will refuse") == 1

    decide(admin, namespace, **UNPUBLISHED)
    assert list(wait_for_data(admin, namespace, name, [])["spec"]) == ["runtimeImage"]
    until("the audit entry", lambda: '"catalog[heart]":null' in str(admin.list(names.CONFIG_MAP, namespace)))
    kept = str([admin.list(kind, namespace) for kind in (names.CONFIG_MAP, names.SITE_POLICY, names.EVENT)])
    assert "angiography" in kept
    assert chats.TOKEN not in kept + operator.log.read_text()
    admin.patch(names.FEDERATED_SITE, SYSTEM, name, {"spec": {"approved": False}})
    until("the catalog to go", lambda: admin.get(names.SITE_CATALOG, namespace, name) is None)


@pytest.mark.nightly
def test_a_hanging_webhook_delays_nothing_and_a_restart_repeats_nothing(admin, start_operator, submit, namespace, chat):
    sites = [{"name": sites_of(namespace)[0]}]
    admin.create(names.SECRET, namespace, "chat", stringData=chat.secret)
    decide(admin, namespace, rules=[MANUAL], webhook=WEBHOOK)
    chat.status = None
    operator = start_operator(f"--webhook-hosts={chat.host}")
    submit("first", sites=sites)
    until("the request", lambda: chat.requests)
    say(admin, namespace, "Approved")
    until("the verdict", lambda: accepted(admin.list(names.SITE_JOB, namespace)[0])["reason"] == "Accepted")
    assert "no response in" not in operator.log.read_text()  # the request still hangs
    wait_for_webhook(admin, namespace, "DeliveryFailed")
    assert chats.TOKEN not in operator.log.read_text() + str(admin.list(names.SITE_POLICY, namespace))

    chat.status = 200
    submit("second", sites=sites)
    wait_for_webhook(admin, namespace, "Delivered")
    operator.stop()
    start_operator(f"--webhook-hosts={chat.host}")
    submit("third", sites=sites)
    until("the next message", lambda: len(chat.messages) == 2)
    assert [[job for job in ("first", "second", "third") if job in text] for text in chat.messages] == [
        ["second"],
        ["third"],
    ]
    decide(admin, namespace, webhook={"secret": "missing"})
    wait_for_webhook(admin, namespace, "InvalidWebhook")
    decide(admin, namespace, webhook=None)
    wait_for_webhook(admin, namespace, "")


@pytest.mark.nightly
def test_a_team_is_told_of_each_end_once_at_a_host_that_the_hub_allows(
    admin, start_operator, submit, kubelet, namespace, chat
):
    def complete(name):
        job = submit(name)
        kubelet.end(kubelet.run(names.SERVER, 1)[0], 0, COMPLETE)
        job.wait("Complete", "True", "RoundsCompleted")
        return job

    def find_complaints():
        return [event["message"] for event in admin.list(names.EVENT, namespace) if event["reason"] == "WebhookFailed"]

    admin.create(names.SECRET, namespace, "fedjob-webhook", stringData=chat.secret)
    operator = start_operator()
    first = complete("first")
    assert "add it to webhookHosts" in until("a complaint", find_complaints)[0]
    assert chat.requests == 0
    assert chats.TOKEN not in operator.log.read_text() + str(find_complaints())

    operator.stop()
    operator = start_operator(f"--webhook-hosts={chat.host}")
    until("the record of the first message", lambda: "announced" in first.status)

    operator.stop()
    start_operator(f"--webhook-hosts={chat.host}")
    second = complete("second")
    until("the record of the second message", lambda: "announced" in second.status)
    assert chat.messages == [f"fedjob: job `{namespace}/{name}` is complete" for name in ("first", "second")]


@pytest.mark.nightly
def test_a_remote_site_publishes_across_restarts_and_posts_through_its_proxy(
    joined, site, hub, admin, submit, namespace, chat, tmp_path
):
    decide(site.admin, site.namespace, **POLICY)
    before = wait_for_data(admin, namespace, joined, ["heart"])
    site.operators[-1].stop()
    hub.operators[-1].stop()
    hub.start("--runtime-image=example/runtime:next")
    expected = before["spec"] | {"runtimeImage": "example/runtime:next"}
    until("the new image", lambda: admin.get(names.SITE_CATALOG, namespace, joined)["spec"] == expected)

    site.admin.create(names.SECRET, site.namespace, "chat", stringData=chat.secret)
    decide(site.admin, site.namespace, webhook=WEBHOOK, rules=[MANUAL])
    with proxies.running(tmp_path) as proxy:
        site.start(f"--proxy-url={proxy.url()}")
        wait_for_data(admin, namespace, joined, ["heart", "theirs"])
        submit(sites=[{"name": joined}])
        [message] = until("the message", lambda: chat.messages)
        assert message.endswith(f"/inbox/{site.site_jobs()[0]['metadata']['name']}")
        assert f"CONNECT {chat.host}" in proxy.log.read_text()
        decide(site.admin, site.namespace, **UNPUBLISHED)
        wait_for_data(admin, namespace, joined, [])


@pytest.mark.nightly
def test_the_console_shows_a_teams_catalog_as_text(plane, admin, cli, start_operator, namespace, tmp_path):
    if not os.environ.get(browsers.TOOLS):
        pytest.skip(f"set {browsers.TOOLS} to what `hack/browser` prints")
    decide(admin, namespace, **POLICY)
    start_operator()
    name = sites_of(namespace)[0]
    wait_for_data(admin, namespace, name, ["heart"])
    command = [cli, "console", "--kubeconfig", str(plane.kubeconfig(ADMIN)), "-n", namespace]
    with on_loopback(command) as (_, link), browsers.launched(tmp_path, ()) as browser:
        page = browser.open(link)
        page.get_by_role("link", name="Catalog").click()
        page.get_by_role("link", name=name).wait_for()
        browser.inspect(page, "catalogs")
        page.get_by_role("link", name=name).click()
        assert page.inner_text(".quote").split() == DESCRIPTION.split()
        browser.inspect(page, "catalog")
        assert browser.faults == []

        admin.patch(names.FEDERATED_SITE, SYSTEM, name, {"spec": {"allowedNamespaces": [namespace, "default"]}})
        wait_for_data(admin, "default", name, [])
        assert page.goto(page.url.replace(f"/{namespace}/", "/default/")).status == 404
