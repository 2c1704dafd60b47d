"""The three consoles of a team in Chromium, behind Keycloak: of the hub, of a site in its cluster, and of a machine."""

import contextlib
import json
import os
import re
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob.api import FederatedJob
from fedjob.trust.policy import signing, tokens
from fedjob.trust.policy.assignment import DEFAULT_HUB, imagined
from fedjob_operator import names
from harness.console import browser as browsers
from harness.console import keycloak as keycloaks
from harness.kubernetes import certificates
from harness.kubernetes.cluster.addresses import Machine
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import TEAM
from harness.kubernetes.helm import ROOT
from harness.kubernetes.kube import until
from harness.machine.consortium import IMAGE, IN_CLUSTER
from harness.machine.site import DATA, describe_job

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1500)]
NORTH, MACHINE, OTHER_TEAM = "hospital-north", "hospital-p", "team-b"
APPROVER, LEAD, GUEST = "approver@hospital.example", "lead@university.example", "guest@hospital.example"
COLLEAGUE = "ethics@hospital.example"
USERS = {APPROVER: ["data-governance"], COLLEAGUE: ["data-governance"], LEAD: ["cardiology"], GUEST: ["radiology"]}
SCRIPT = Path(browsers.__file__).with_name("train.py").read_text()
STUDY = {
    "title": "Predicting readmission after heart failure",
    "purpose": "We train one model across four hospitals to find patients who are likely to return within 30 days "
    "of their discharge.\nNo single hospital has enough such patients.",
    "ethicsReference": "Example Ethics Committee, file 2026-117",
}
KEY = signing.read_key(signing.new_key())


@dataclass(frozen=True)
class Consoles:
    """The URL of each console, and what they depend on."""

    hub: str
    north: str
    machine: str
    site: Any
    keycloak: keycloaks.Keycloak
    browser: browsers.Browser


@pytest.fixture(scope="module")
def consoles(consortium, cluster, hub, images, tmp_path_factory):
    if not os.environ.get(browsers.TOOLS):
        pytest.skip(f"set {browsers.TOOLS} to what `hack/browser` prints")
    folder, layout, node = tmp_path_factory.mktemp("console"), cluster.layout, cluster.nodes[0].address
    with contextlib.ExitStack() as stack:
        site = stack.enter_context(consortium.prepare(MACHINE, "Podman", 8))
        machine = Machine(layout.name, layout.number, 8).address
        urls = [f"https://{node}:30081", f"https://{node}:30082", f"https://{machine}:9781"]
        addresses = layout.control.address, layout.inside
        certificates.write(folder, (*addresses, node, machine))
        tools = Path(os.environ[browsers.TOOLS])
        keycloak = stack.enter_context(keycloaks.running(tools, folder, layout.control.enter, addresses, USERS, urls))

        for namespace in (NORTH, OTHER_TEAM):
            labels = {"pod-security.kubernetes.io/enforce": "restricted"}
            cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})
        viewers = {"viewers": {"cardiology": [TEAM], "oncology": [OTHER_TEAM]}}
        values = {"console": prepare_console(cluster, SYSTEM, folder, urls[0], keycloak) | viewers}
        install(hub, "fedjob", SYSTEM, values, folder, "--reset-then-reuse-values")
        console = prepare_console(cluster, NORTH, folder, urls[1], keycloak) | {"approvers": ["data-governance"]}
        install(hub, "fedjob-site", NORTH, {**describe_north(images), "console": console}, folder, "--install")
        join_machine(site, folder, urls[2], keycloak)
        for namespace in (SYSTEM, NORTH):
            available = "--for=condition=Available", "deployment", "--all", "--timeout=200s"
            cluster.plane.kubectl("wait", *available, "--namespace", namespace, seconds=220)
        until("the machine's console", lambda: "the console listens" in site.host.read_log("service"))
        yield Consoles(*urls, site, keycloak, stack.enter_context(browsers.launched(folder, layout.control.enter)))


def prepare_console(cluster, namespace, folder, url, keycloak):
    """Store the Secrets of a console, and return its values."""

    def create(*words):
        cluster.plane.kubectl("create", *words, "--namespace", namespace)

    create("secret", "generic", "console-client", f"--from-literal=clientSecret={keycloaks.CLIENT_SECRET}")
    create("secret", "tls", "console-tls", f"--cert={folder}/server.crt", f"--key={folder}/server.key")
    create("configmap", "console-ca", f"--from-file={folder}/ca.crt")
    exposure = {"ingress": {"enabled": False}, "service": {"type": "NodePort", "nodePort": int(url[-5:])}}
    secrets = {"secret": "console-client", "tlsSecret": "console-tls", "caBundle": {"configMap": "console-ca"}}
    return {"url": url, "issuer": keycloak.issuer, **secrets, **exposure}


def install(helm, chart, namespace, values, folder, option):
    (file := folder / f"{chart}.yaml").write_text(yaml.safe_dump(values))
    helm.run("upgrade", chart, str(ROOT / "charts" / chart), "-n", namespace, option, "--values", str(file))


def describe_north(images):
    repositories = IMAGE, images.pin("runtime").partition("@")[0]
    rule = {
        "name": "studies",
        "from": {"issuers": ["university"]},
        "images": [{"repository": each.rpartition(":")[0]} for each in repositories],
        "inlineCode": "Allow",
        "env": ["ROUND_SECONDS"],
        "data": ["cardiology", "genomes"],
    }
    issuer = {"name": "university", "issuer": KEY.issuer, "audience": "fedjob", "jwks": json.dumps({"keys": [KEY.jwk]})}
    budgets = [{"name": "patients", "epsilon": 8}]
    return {
        "site": {"name": NORTH},
        "hub": {"register": True, "allowedNamespaces": [TEAM]},
        "operator": {"image": {"registry": images.registry, "tag": images.tag}},
        "claims": [{"name": name, "size": "100Mi"} for name in ("cardiology", "genomes", "state")],
        "data": [
            {"name": "cardiology", "claim": "cardiology"},
            {"name": "genomes", "claim": "genomes", "budget": "patients"},
        ],
        "policy": {"rules": [rule], "issuers": [issuer], "budgets": budgets, "pods": {"stateClaim": "state"}},
    }


def join_machine(site, folder, url, keycloak):
    files = {"certificateFile": "server.crt", "keyFile": "server.key", "caFile": "ca.crt"}
    console = {field: str(site.host.write(name, (folder / name).read_text())) for field, name in files.items()}
    console |= {"url": url, "issuer": keycloak.issuer, "clientId": keycloaks.CLIENT_ID, "address": "0.0.0.0"}
    console |= {
        "clientSecretFile": str(site.host.write("secret", keycloaks.CLIENT_SECRET)),
        "approvers": ["data-governance"],
    }
    rule = {"name": "studies", "images": [{"repository": IMAGE.rpartition(":")[0]}], "inlineCode": "Allow"}
    rule |= {"env": ["ROUND_SECONDS"], "data": [DATA]}
    site.join(console=console, policy={"rules": [rule], "limits": {"exchange": {"metrics": "Withhold"}}})


def describe_study(name, sites, study, script=SCRIPT, image=IMAGE, **spec):
    """Return a job with a token for NORTH."""
    trainer = {"env": [{"name": "ROUND_SECONDS", "value": "4"}]} | spec.pop("trainer", {})
    document = describe_job(name, image, script, sites, study=study, trainer=trainer, **spec)
    [entry] = [each for each in document["spec"]["sites"] if each["name"] == NORTH]
    entry |= {"examples": 800} if "privacy" in spec else {}
    nonce = tokens.nonce(imagined(FederatedJob.model_validate(document), NORTH, TEAM, DEFAULT_HUB, image))
    entry["token"] = KEY.token({"sub": LEAD, "aud": "fedjob", "exp": int(time.time()) + 3600, "nonce": nonce})
    return document


def read_approval(cluster, job):
    [found] = cluster.admin.list(names.SITE_JOB, NORTH, f"{names.JOB_LABEL}={job.name}")
    return found["spec"].get("approval")


def click_link(page, name):
    page.get_by_role("link", name=name).first.click()


def await_text(page, text):
    """Wait until a page shows a text, without reloading it."""
    page.get_by_text(text).first.wait_for()


def count_points(page):
    return page.locator(".curve").first.locator("circle").count()


def test_in_a_browser_two_sites_approve_a_study_and_its_lead_watches_it_train(consortium, cluster, consoles):
    browser = consoles.browser
    north, machine = (browser.log_in(url, APPROVER) for url in (consoles.north, consoles.machine))
    hub = browser.log_in(consoles.hub, LEAD)
    browser.inspect(north, "inbox-empty")
    browser.inspect(hub, "studies-empty")

    sites = {NORTH: "cardiology", MACHINE: DATA, IN_CLUSTER: None, "hospital-b": None}
    noised = describe_study(
        "genetic-risk", {NORTH: "genomes"}, {**STUDY, "title": "Genetic risk of heart failure", "purpose": "We look for combinations of gene variants that raise the risk of heart failure."},
        trainer={"files": {"train.py": SCRIPT.replace("0.6 *", "0.3 *"), "first.py": "import numpy as np\nmodel = {'weights': np.zeros(12, np.float32)}\n"}},
        model={"initial": {"object": "first:model"}}, workflow={"rounds": 5},
        privacy={"differential": {"unit": "Site", "epsilon": 3, "clip": 1}},
    )  # fmt: skip
    with consortium.submit(describe_study("readmission", sites, STUDY, workflow={"rounds": 12})) as job:
        click_link(hub, STUDY["title"])
        await_text(hub, "A person at this site has to approve the study")
        browser.inspect(hub, "study-waiting")

        # Two clicks at the cluster's site, and the keyboard alone at the machine.
        click_link(north, "Review")
        await_text(north, f"Verified: {LEAD}")
        north.get_by_role("button", name="Approve").click()
        await_text(north, f"Approved by {APPROVER}")
        assert read_approval(cluster, job)["by"] == APPROVER
        await_text(machine, STUDY["title"])
        browser.inspect(machine, "inbox-machine")
        for name in ("Review", "Approve"):
            for _ in range(20):
                machine.keyboard.press("Tab")
                if machine.evaluate("document.activeElement.textContent").startswith(name):
                    break
            with machine.expect_navigation():
                machine.keyboard.press("Enter")
        await_text(machine, f"Approved by {APPROVER}")

        hub.wait_for_selector(".curve circle")
        points = count_points(hub)
        until("the curve to grow", lambda: count_points(hub) > points, 120)
        assert job.condition("Complete")[0] != "True"
        await_text(north, "is running at this site")
        browser.inspect(north, "job-running")
        click_link(machine, "History")
        await_text(machine, "keeps its own copy")
        browser.inspect(machine, "history")
        click_link(machine, STUDY["title"])
        await_text(machine, "the site's own record")
        browser.inspect(machine, "record")
        job.complete()
        await_text(hub, "12 of 12")
        hub.wait_for_selector(".state:text('Complete')")
        browser.inspect(hub, "study")
        with hub.expect_download() as download:
            click_link(hub, "Download the full report")
        for text in (hub.content(), download.value.path().read_text()):
            assert ("accuracy" in text, "withheld_score" in text) == (True, False)

        for page, name in ((machine, "audit-machine"), (north, "audit")):
            click_link(page, "Audit log")
            await_text(page, "The check found no change")
            await_text(page, "The study's program finished.")
            browser.inspect(page, name)
        assert f"approver={APPROVER}" in consoles.site.run("audit", "show")
        assert f"approver={APPROVER}" in consoles.site.run_at_hub("audit", "show", "-n", NORTH)

        with consortium.submit(noised) as second:
            click_link(north, "Inbox")
            await_text(north, "costs ε 3")
            browser.inspect(north, "inbox")
            click_link(north, "Review")
            browser.inspect(north, "job")
            north.get_by_label("Reason").fill("The consent of our patients does not cover genetic studies.")
            north.get_by_role("button", name="Deny").click()
            await_text(north, f"Denied by {APPROVER}")
            browser.inspect(north, "job-denied")
            click_link(hub, "Studies")
            await_text(hub, "Genetic risk")
            browser.inspect(hub, "studies")
            click_link(hub, "Genetic risk")
            await_text(hub, "does not cover genetic studies")
            browser.inspect(hub, "study-denied")
            assert read_approval(cluster, second)["decision"] == "Denied"
    assert browser.faults == []
    for page in (north, machine, hub):
        page.context.close()


def test_two_approvers_and_a_lead_follow_a_study_through_its_withdrawal_and_audit(consortium, consoles, images):
    browser = consoles.browser
    browser.faults.clear()
    scope = {"maxJobs": 3, "vary": [{"field": "workflow.rounds", "values": ["3", "500"]}]}
    study = {**STUDY, "title": "Length of stay", "ethicsReference": "EC 2027-009", "scope": scope}
    sites, reason = {NORTH: "cardiology", IN_CLUSTER: None}, "The committee has ended its approval."
    short, long = (
        describe_study(f"stay-{rounds}", sites, study, image=images.pin("runtime"), workflow={"rounds": rounds})
        for rounds in (3, 500)
    )
    first, second = (browser.log_in(consoles.north, person) for person in (APPROVER, COLLEAGUE))
    lead = browser.log_in(consoles.hub, LEAD)
    with consortium.submit(short) as short_job, consortium.submit(long) as long_job:
        for page in (first, second):
            await_text(page, "a study with 2 waiting jobs")
            click_link(page, "Review")
        await_text(first, "in each of 500 rounds")
        browser.inspect(first, "story-review")
        first.get_by_role("button", name="Approve the study").click()
        await_text(first, "2 of 3 used")
        second.get_by_role("button", name="Approve the study").click()
        await_text(second, f"the study was approved by {APPROVER}")
        browser.inspect(second, "story-overtaken")

        short_job.complete()
        long_job.round_reached(2)
        click_link(second, "Inbox")
        second.locator("[aria-labelledby=studies] a").click()
        second.fill("#reason", reason)
        second.click("#withdraw")
        await_text(second, f"Withdrawn by {COLLEAGUE}")
        second.wait_for_selector(".title .state:text-is('Withdrawn')")
        await_text(second, "Sent after that")
        browser.inspect(second, "story-withdrawn")

        lead.get_by_role("searchbox").fill("2027-009")
        lead.get_by_role("button", name="Search").click()
        await_text(lead, f"Approval withdrawn at {NORTH}")
        lead.get_by_text("2 jobs").click()
        browser.inspect(lead, "story-studies")
        click_link(lead, "stay-500")
        await_text(lead, f"withdrawn by {COLLEAGUE}; reason: {reason}")
        browser.inspect(lead, "story-lead")

        for tab, name in (("History", "history"), ("Audit log", "audit")):
            click_link(first, tab)
            first.get_by_role("searchbox").fill("2027-009")
            with first.expect_navigation():
                first.get_by_role("button", name="Search").click()
            for text in (APPROVER, COLLEAGUE, reason):
                assert text in first.locator("main").inner_text()
            browser.inspect(first, f"story-{name}")
    assert browser.faults == []
    for page in (first, second, lead):
        page.context.close()


def test_strangers_forms_of_other_pages_changed_jobs_and_ended_logins_are_refused(consortium, cluster, consoles):
    browser = consoles.browser
    browser.faults.clear()
    markup = '"><img src=x onerror=alert(1)><script>alert(2)</script>\u202egnp.exe'
    document = describe_study("guarded", {NORTH: "cardiology"}, dict.fromkeys(STUDY, markup), script=f"# {markup}\n{SCRIPT}", suspend=True, workflow={"rounds": 1000})  # fmt: skip
    other = {**document, "metadata": {"name": "secret", "namespace": OTHER_TEAM}}
    cluster.apply({**other, "spec": {**other["spec"], "study": {"title": "Of another team"}}})

    for url in (consoles.north, consoles.hub, consoles.machine):
        guest = browser.log_in(url, GUEST)
        await_text(guest, "You have no access to this console")
    browser.inspect(guest, "no-access")
    guest.context.close()

    with consortium.submit(document) as job:
        place = names.FEDERATED_JOB, TEAM, job.name
        hub = browser.log_in(consoles.hub, LEAD)
        await_text(hub, "<U+202E>gnp.exe")
        assert "Of another team" not in hub.content()
        for path in ("", "/report"):
            assert hub.goto(f"{consoles.hub}/studies/{OTHER_TEAM}/secret{path}").status == 404
        browser.inspect(hub, "not-found")
        hub.goto(f"{consoles.hub}/studies/{TEAM}/guarded")
        browser.inspect(hub, "study-markup")

        job.kube.patch(*place, {"spec": {"suspend": False}})
        north = browser.log_in(consoles.north, APPROVER)
        click_link(north, "Review")
        browser.inspect(north, "job-markup")
        address, digest = north.url, north.locator("input[name=digest]").first.input_value()

        # A page at another port of the same host, to which the browser adds the session's cookie.
        forger = north.context.new_page()
        elsewhere = re.sub(r":\d+$", ":30999/", consoles.north)
        fields = f'<input name="decision" value="Approved"><input name="digest" value="{digest}">'
        form = f'<form method="post" action="{address}">{fields}<button>Send</button></form>'
        forger.route(elsewhere, lambda route: route.fulfill(content_type="text/html", body=form))
        forger.goto(elsewhere)
        forger.click("button")
        await_text(forger, "This form is not from a current page")
        forger.close()

        job.kube.patch(*place, {"spec": {"suspend": True}})
        job.kube.patch(*place, {"spec": {"study": {"purpose": "Marketing"}}})
        job.kube.patch(*place, {"spec": {"suspend": False}})
        await_text(north, "This job has changed since you opened it")
        assert "Marketing" not in north.content()
        north.get_by_role("button", name="Approve").click()
        await_text(north, "your decision was not recorded")
        browser.inspect(north, "job-changed")

        click_link(north, "Open the job again")
        await_text(north, "Marketing")
        consoles.keycloak.end_sessions(APPROVER)
        await_text(north, "Your login has ended")
        north.get_by_role("button", name="Approve").click()
        await_text(north, "Nothing was changed")
        assert read_approval(cluster, job) is None

        north = browser.log_in(address, APPROVER)
        north.get_by_role("button", name="Approve").click()
        job.round_reached(1)
        north.get_by_label("Reason").fill(markup.partition("\u202e")[0])
        north.get_by_role("button", name="Stop the job").click()
        until(
            "the script to stop", lambda: not cluster.admin.list(names.POD, NORTH, f"{names.JOB_LABEL}={job.name}"), 120
        )
        await_text(hub, 'reason: "><img')
        assert hub.locator("main img, main script").count() == north.locator("main img, main script").count() == 0
    assert browser.faults == []
