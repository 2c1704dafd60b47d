"""The console of a site as a process: its logins, its guards by their effect on the store, and hostile text."""

import asyncio
import sys
import time

import pytest

from fedjob.api import limits
from fedjob.local.ports import reserve_port
from fedjob.trust.approvals import register
from fedjob.trust.audit import verification
from fedjob.trust.audit.logs import Logs
from fedjob.trust.policy import signing, tokens
from fedjob_site.engines.engine import Invocation
from fedjob_site.home import NAMESPACE
from fedjob_site.launcher.supervised import Supervised
from harness.console import provider as providers
from harness.console import stored_site
from harness.console.provider import APPROVER
from harness.console.visitor import Visitor, is_listening, on_loopback, started
from harness.patience import wait_until
from harness.policies import TRAINER

pytestmark = pytest.mark.security
STUDY = {"title": "Heart\nfailure\n", "purpose": "Predict readmission.\nWithin 30 days.", "ethicsReference": "EC 17/26"}
MARKUP = "\"'><img src=x onerror=alert(1)></textarea></title><script>alert(1)</script>{{7*7}}\u202e\x1b"
REVEALED = MARKUP.replace("\u202e\x1b", "<U+202E><U+001B>")


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    with providers.serving(tmp_path_factory.mktemp("provider")) as running:
        yield running


@pytest.fixture(scope="module")
def team(provider, tmp_path_factory):
    """A site whose console has a path in its URL, and that URL."""
    settings = provider.describe_client(reserve_port(), "/fedjob") | {"approvers": ["governance"]}
    with (
        stored_site.created(tmp_path_factory.mktemp("site"), console=settings) as site,
        started([sys.executable, "-m", "fedjob_site.cli.console", site.home.path]) as process,
    ):
        wait_until(lambda: is_listening(Visitor(settings["url"], provider.ca)), 60)
        yield site, f"{settings['url']}/"
        process.stdin.close()  # as when the service dies
        assert process.wait(30) == 0


@pytest.fixture
def site(team):
    return team[0]


@pytest.fixture
def visitor(team, provider):
    provider.reset()
    return Visitor(team[1], provider.ca)


def test_an_approver_logs_in_reads_a_job_and_approves_exactly_it(site, visitor):
    files = {"train.py": "rate = 0.1\nprint(rate)\n"}
    job = site.assign("first", study=STUDY, trainer={**TRAINER, "files": files}, submitter="lead")
    inbox = visitor.get()
    assert "Heart failure" in inbox.text
    assert "U+000A" not in inbox.text
    assert "Not connected" in inbox.text
    [link] = {each for each in inbox.list_links() if each.endswith("/first")}
    page = visitor.get(link)
    for said in ("Within 30 days.", "EC 17/26", "Not verified", "every record of the dataset “scans”", "print(rate)"):
        assert said in page.text
    assert f"Approved by {APPROVER}" in visitor.submit(page.find_form("Approved")).text
    assert site.read_approval("first") == {"decision": "Approved", "digest": job.digest, "by": APPROVER}

    site.assign("second", study=STUDY, trainer={**TRAINER, "files": {"train.py": "rate = 0.5\nprint(rate)\n"}})
    page = visitor.get("inbox/second")
    assert "differs from that of the approved job team-a/first in its files" in page.text
    assert [each["class"] for _, each in page.elements if "data-line" in each] == ["Removed", "Added", "Kept"]
    for part, value in (("image", f"reg.example/digits@sha256:{'2' * 64}"), ("command", ["python", "other.py"])):
        site.assign(part, trainer={**TRAINER, "files": files, part: value})
        assert f"differs from that of the approved job team-a/first in its {part}." in visitor.get(f"inbox/{part}").text


def test_the_page_shows_the_base_model_and_that_its_name_is_not_verified(site, visitor):
    site.assign("tuning", base={"name": "org/model", "revision": "c0ffee", "digest": "a" * 64, "size": 3 << 30})
    page = visitor.get("inbox/tuning").text
    for said in ("org/model; this name is not verified", "3.00 GiB, from the hub, and kept", f"{'a' * 64} (verified"):
        assert said in page


def test_a_denial_needs_a_reason_and_only_a_page_that_shows_it_can_lift_it(site, visitor):
    site.assign("denied")
    page = visitor.get("inbox/denied")
    for reason in ("", " \r\n", "ü" * 400, "a\u202eb"):
        assert visitor.submit(page.find_form("Denied"), reason=reason).status == 400
    assert site.read_approval("denied") is None

    shown = visitor.submit(page.find_form("Denied"), reason="No consent\r\nfor this use")
    assert "Reason: No consent for this use" in shown.text
    assert visitor.submit(page.find_form("Approved")).status == 409
    assert site.read_approval("denied")["decision"] == "Denied"
    visitor.submit(shown.find_form("Approved"))
    assert site.read_approval("denied")["decision"] == "Approved"


def test_stop_ends_only_that_jobs_process_although_the_service_is_down(site, visitor):
    processes = {}
    for name in ("stopped", "unaffected"):
        metadata = {"name": name, "namespace": NAMESPACE, "labels": site.assign(name, "Accepted").client_labels}
        pod = site.database.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {}})
        processes[name] = process = Supervised(site.home.pods / pod["metadata"]["uid"])
        process.folder.mkdir(parents=True)
        asyncio.run(process.start(Invocation(("sleep", "300")), 1, process.folder / "log", None))
    page = visitor.submit(visitor.get("inbox/stopped").find_form("Denied"), reason="Consent was withdrawn")
    assert "the console has stopped the program" in page.text
    wait_until(lambda: not processes["stopped"].is_alive)
    assert processes["unaffected"].is_alive
    processes["unaffected"].stop()
    wait_until(lambda: not processes["unaffected"].is_alive)


@pytest.mark.parametrize("change", [{"study": {**STUDY, "purpose": "Marketing"}}, {"workflow": {"rounds": 11}}])
def test_a_job_that_has_changed_since_it_was_shown_is_not_approved(site, visitor, change):
    site.assign("changing", study=STUDY)
    form = visitor.get("inbox/changing").find_form("Approved")
    site.assign("changing", **{"study": STUDY, **change})
    assert "The job has changed" in visitor.submit(form).text
    assert site.read_approval("changing") is None


def test_an_approval_cannot_override_the_policy(site, visitor):
    job = site.assign("refused", "Refused", "image is not allowed", trainer={**TRAINER, "image": "other.example/x:1"})
    page = visitor.get("inbox/refused")
    assert [form.get("decision") for form in page.forms] == [None, "Denied"]
    assert visitor.submit(page.find_form("Denied"), decision="Approved", digest=job.digest).status == 409
    assert site.read_approval("refused") is None


def test_a_forged_form_changes_nothing(site, visitor, provider):
    site.assign("forged")
    form = visitor.get("inbox/forged").find_form("Approved")
    of_another_session = Visitor(visitor.base, provider.ca).get("inbox/forged").find_form("Approved")["token"]
    for fields in ({"token": None}, {"token": "ü"}, {"token": of_another_session}, {"filler": "x" * 20_000}):
        assert visitor.submit(form, **fields).status == 403
    for origin in ("https://127.0.0.1:1", "null"):
        assert visitor.submit(form, origin=origin).status == 403
    assert Visitor(visitor.base, provider.ca).submit(form).status == 401
    assert visitor.get(form["action"], params=form).status == 200
    assert site.read_approval("forged") is None


@pytest.mark.parametrize(
    ("claims", "said"),
    [
        ({"groups": ["staff", "/governance", "Governance"]}, "they are: /governance, Governance, staff"),
        ({"groups": "governance-guests"}, "no access"),
        ({"groups": None}, "has no claim groups"),
        ({"exp": 1}, "has expired"),
        ({"exp": "never"}, "not a number"),
        ({"nbf": 2**40}, "not valid yet"),
        ({"aud": "fedjob-sign"}, "another audience"),
        ({"aud": ["fedjob-console", "other"], "azp": "other"}, "another client"),
        ({"iss": "https://other.example"}, "malformed"),
        ({"nonce": "0" * 64}, "another login"),
        ({"nonce": None}, "another login"),
        ({"email_verified": False}, "not verified"),
        ({"email": None}, "no name"),
    ],
    ids=str,
)
def test_a_wrong_token_gives_no_session(site, visitor, provider, claims, said):
    site.assign("private", study={"title": "Confidential"})
    provider.claims |= claims
    page = visitor.get("inbox/private")
    assert (page.status, said in page.text, "Confidential" in page.text) == (403, True, False), page.text
    assert not [name for name in visitor.session.cookies.get_dict() if "session" in name]


@pytest.mark.parametrize("signer", [None, signing.read_key(signing.new_key())], ids=["unsigned", "another key"])
def test_a_token_without_the_providers_signature_gives_no_session(visitor, provider, signer):
    provider.signer = signer
    assert visitor.get().status == 403


def test_a_token_that_signs_a_job_cannot_log_in_even_with_the_consoles_audience(site, visitor, provider):
    token = provider.issue(tokens.nonce(site.assign("signed").spec))
    visitor.get("inbox", allow_redirects=False)
    cookie = f"fedjob-session-{visitor.base.split(':')[2].partition('/')[0]}"
    presented = {"Authorization": f"Bearer {token}", "X-Forwarded-Email": APPROVER, "X-Forwarded-Groups": "governance"}
    for options in ({"headers": presented}, {"cookies": {cookie: token}}, {"params": {"id_token": token}}):
        assert visitor.get("inbox", allow_redirects=False, **options).response.headers["Location"].startswith(provider.issuer)  # fmt: skip
    assert visitor.get("login", params={"id_token": token, "code": token, "state": token}).status == 400


def test_a_login_cannot_be_finished_in_another_browser(visitor, provider):
    at_provider = visitor.get("inbox", allow_redirects=False).response.headers["Location"]
    callback = visitor.get(at_provider, allow_redirects=False).response.headers["Location"]
    assert Visitor(visitor.base, provider.ca).get(callback).status == 400
    assert visitor.get(callback).url == f"{visitor.base}inbox"
    assert visitor.get(callback).status == 403  # a code works once


@pytest.mark.parametrize(("is_revoked", "groups", "status"), [(False, ["governance"], 200), (True, ["governance"], 401), (False, ["staff"], 401)])  # fmt: skip
def test_an_expired_token_is_renewed_only_with_the_providers_consent(
    site, visitor, provider, is_revoked, groups, status
):
    name = f"expiring-{status}-{groups[0]}"
    site.assign(name)
    provider.life_seconds = 2.0
    form = visitor.get(f"inbox/{name}").find_form("Approved")
    provider.claims, provider.is_revoked, provider.life_seconds = {"groups": groups}, is_revoked, 3600.0
    time.sleep(2.0)  # the life of the token
    assert visitor.submit(form).status == status
    assert (site.read_approval(name) is not None) == (status == 200)


def test_any_refused_renewal_ends_the_session_and_an_outage_still_allows_a_logout(visitor, provider):
    other = Visitor(visitor.base, provider.ca)
    provider.life_seconds = 2.0
    logout = visitor.get().forms[0]
    other.get()
    time.sleep(2.0)  # the life of the tokens
    provider.is_revoked = True
    provider.refusal = 502, "server_error"
    assert visitor.get("inbox").status == 503
    assert "logged out" in visitor.submit(logout).text
    provider.refusal = 400, "invalid_request"
    assert other.get("inbox", allow_redirects=False).response.headers["Location"].startswith(provider.issuer)


@pytest.mark.parametrize("method", ["post", "basic"])
def test_a_client_may_be_registered_for_either_way_to_send_its_secret(visitor, provider, method):
    provider.method = method
    assert visitor.get().status == 200


@pytest.mark.parametrize(
    ("claims", "user_info", "status"),
    [
        ({}, {}, 200),
        ({"email": None}, {}, 200),
        ({}, {"sub": "2"}, 403),
        ({"email": None}, {"email_verified": False}, 403),
        ({"email": None, "groups": ["staff"]}, {}, 403),
    ],
)
def test_user_info_of_the_same_person_adds_only_the_missing_claims(visitor, provider, claims, user_info, status):
    provider.claims = claims
    provider.user_info |= {"groups": ["governance"], "email": APPROVER, **user_info}
    assert visitor.get().status == status


def test_large_cookies_of_other_applications_do_not_prevent_a_login(visitor):
    for number in range(10):
        visitor.session.cookies.set(f"portal-{number}", "x" * 4000)
    assert visitor.get().status == 200


def test_a_logout_ends_the_session_at_the_server(site, visitor):
    site.assign("left")
    page = visitor.get("inbox/left")
    assert "logged out" in visitor.submit(page.forms[0]).text
    ended = visitor.submit(page.find_form("Approved"))
    assert ended.status == 401
    assert page.url in ended.list_links()


def test_markup_and_hidden_characters_in_every_field_of_the_hub_stay_visible_text(site, visitor):
    plain = "".join(MARKUP.replace("\x1b", "").split())
    spec = {
        "study": dict.fromkeys(STUDY, MARKUP),
        "submitter": MARKUP.replace("\x1b", ""),
        "token": MARKUP,
        "data": "omop",
        "query": f"SELECT 1 -- \u2066unseen\n{MARKUP}",
        "server": {"address": f"{plain.replace('/', '')}:1", "name": "server"},
        "workflow": {"type": "Statistics", "rounds": 1, "options": {"features": [{"name": plain}]}},
        "trainer": {
            "image": plain,
            "command": ["python", MARKUP],
            "files": {"train.py": f"{MARKUP}\n# \u2066hidden\u2069\n"},
            "env": [{"name": "NOTE", "value": MARKUP}],
        },
    }
    site.assign("hostile", "Refused", MARKUP, **spec)
    site.write_audit_log({"job": MARKUP, "reason": "Denied", "message": MARKUP, MARKUP: MARKUP})
    page = visitor.get("inbox/hostile")
    assert page.text.count(REVEALED) >= 6
    assert "# <U+2066>hidden<U+2069>" in page.text
    assert "train.py has 4 invisible characters" in page.text
    assert "SELECT 1 -- <U+2066>unseen" in page.text

    pages = [page, visitor.submit(page.find_form("Denied"), reason=MARKUP), visitor.get("audit")]
    pages += [visitor.get(path, params={"search": search}) for path in ("inbox", "audit") for search in ("", MARKUP)]
    for each in pages:
        assert [attributes["src"].partition("?")[0] for tag, attributes in each.elements if tag in ("script", "img")] == ["/fedjob/static/refresh.js"]  # fmt: skip
        assert not [name for _, attributes in each.elements for name in attributes if name.startswith(("on", "style"))]
        assert not set(each.response.text) & set("\u202e\x1b\u2066")
        assert "unsafe" not in each.response.headers["Content-Security-Policy"]
        assert "onerror" in each.text or "search=%22" in each.url


def test_the_audit_page_reports_an_edited_entry_and_its_download_verifies(site, visitor):
    entries = [{"job": "first", "reason": "Accepted", "approver": f"person-{number}"} for number in range(30)]
    site.write_audit_log(*entries)
    page = wait_until(lambda: "no change in 30 entries" in (found := visitor.get("audit")).text and found, pause=0.2)
    assert ("Approved by person-29." in page.text, "person-4." in page.text) == (True, False)
    assert "Approved by person-4." in visitor.get("audit?page=2").text
    found = visitor.get("audit", params={"search": "Person-17"}).text
    assert ("Approved by person-17." in found, "person-18" in found) == (True, False)
    logs = Logs()
    logs.read("download", visitor.get("audit/download").response.text.splitlines(keepends=True), stored=True)
    assert [(found := verification.verify(logs)).problems, found.heads[0].seq] == [(), 30]

    site.write_audit_log(*entries, edit=("person-7", "person-8"))
    wait_until(lambda: "has been changed or damaged" in visitor.get("audit").text, pause=0.2)


def test_a_long_inbox_has_pages_and_follows_deletions(site, visitor):
    jobs = [site.assign(f"many-{number:02}") for number in range(limits.CONSOLE_ROWS.value + 2)]

    def listed(query):
        return {link.rpartition("/")[2] for link in visitor.get(f"inbox?search=MANY&{query}").list_links() if "/many" in link}  # fmt: skip

    assert len(listed("")) == len(listed("waiting=-1")) == len(listed("waiting=²")) == limits.CONSOLE_ROWS.value
    assert listed("waiting=99") == {"many-25", "many-26"}
    site.database.remove(jobs[-1].raw)
    assert listed("waiting=2") == {"many-25"}


def test_the_link_of_a_console_on_loopback_works_once_and_only_at_its_own_name(tmp_path):
    with (
        stored_site.created(tmp_path) as site,
        on_loopback([sys.executable, "-m", "fedjob_site.cli.main", "console", "--home", site.home.path]) as (
            visitor,
            link,
        ),
    ):
        site.assign("local", study={"title": "Confidential"})
        secret_path = visitor.base.split("/")[3]
        assert visitor.get().status == visitor.get(f"{link}x").status == 401
        assert secret_path not in visitor.get("/").response.text + visitor.get("/inbox").response.text
        assert visitor.get(link, headers={"Host": "rebound.example"}).status == 421
        assert "Confidential" in visitor.get(link).text
        assert Visitor(visitor.base).get(link).status == 401

        [cookie] = visitor.session.cookies
        assert cookie.path == f"/{secret_path}/"
        for host in ("rebound.example", "127.0.0.1.rebound.example:80", "localhost:80@rebound.example"):
            page = visitor.get("inbox", headers={"Host": host, "Cookie": f"{cookie.name}={cookie.value}"})
            assert (page.status, "Confidential" in page.text) == (421, False)
        visitor.submit(visitor.get("inbox/local").find_form("Approved"))
        assert site.read_approval("local")["by"]


def test_the_history_shows_a_deleted_job_with_its_text_as_text(site, visitor):
    study = {"title": MARKUP, "purpose": "Predict mortality.", "ethicsReference": "EC 2026-117"}
    spec = {"study": study, "trainer": {**TRAINER, "files": {"train.py": "print('kept')\n"}}}
    approval = {"decision": "Approved", "digest": site.assign("deleted", **spec).digest, "by": "officer"}
    site.assign("deleted", "Accepted", approval=approval, **spec)
    site.retire("deleted")

    assert "No decision matches" in visitor.get("history?search=2026-118").text
    listing = visitor.get("history?search=ec+2026-117")
    assert REVEALED in listing.text
    [link] = (each for each in listing.list_links() if "fj-history" in each)
    for page in (visitor.get(link), visitor.get("inbox/deleted")):
        for said in (REVEALED, "Approved by officer", "Predict mortality.", "print('kept')", "an error's type"):
            assert said in page.text
        assert "Your decision" not in page.text
    site.write_audit_log({"job": "deleted", "jobUID": "deleted", "reason": "Accepted", "approver": "officer"})
    wait_until(lambda: "Approved by officer" in visitor.get("audit?search=2026-117").text)
    site.assign("deleted")
    assert "differs from that of the approved job team-a/deleted" in visitor.get("inbox/deleted").text


def test_a_study_is_one_entry_whose_words_stay_text_and_whose_form_counts_once(site, visitor):
    site.write_studies(register.Register())
    vary = [{"field": "trainer.env.NOTE", "values": ["a", MARKUP]}]
    scope = {"maxJobs": 2, "vary": vary, "pinnedImage": f"{TRAINER['image']}@sha256:{'a' * 64}"}
    for number, note in enumerate(vary[0]["values"]):
        trainer = {**TRAINER, "env": [{"name": "NOTE", "value": note}]}
        site.assign(f"series-{number}", study={"title": MARKUP, "scope": scope}, trainer=trainer)
    inbox = visitor.get("inbox?search=series-")
    assert "a study with 2 waiting jobs" in inbox.text
    assert "series-1" not in inbox.text

    page = visitor.get("inbox/series-0")
    digest = next(attributes["value"] for _, attributes in page.elements if attributes.get("name") == "study")
    approved = visitor.submit(page.find_form("Approved"), study=digest)
    assert f"Approved by {APPROVER}" in approved.text
    stored = site.database.get("ConfigMap", NAMESPACE, register.NAME)
    studies = register.read_register(stored)
    counted = studies.count(studies.approvals[-1], site.read("series-0"))  # as the operator would
    site.database.patch(stored, counted.to_patch(), "operator")
    withdrawn = visitor.submit(approved.forms[-1], reason="<img src=x>")
    assert "Reason: <img src=x>" in withdrawn.text
    assert "a withdrawn study with 2 waiting jobs" in visitor.get("inbox?search=series-").text
    assert visitor.submit(page.find_form("Approved"), study=digest).status == 409
    for each in (inbox, page, approved, withdrawn):
        assert "img" not in dict(each.elements)
        assert "\u202e" not in each.text


def test_one_page_shows_and_approves_all_steps_of_a_study(site, visitor):
    site.write_studies(register.Register())
    study = {"title": "Steps", "steps": ["step-plan", "step-away", "step-train"]}
    for name, fields in (("step-plan", {}), ("step-train", {"inputs": [{"name": "plan", "job": "step-plan"}]})):
        site.assign(name, study=study, trainer={**TRAINER, "files": {"train.py": f"run('{name}')"}}, **fields)
    assert "a study with 2 waiting jobs" in visitor.get("inbox?search=step-").text

    page = visitor.get("inbox/step-plan")
    for said in ("run('step-plan')", "run('step-train')", "inputs come from the hub", "It does not cover step-away"):
        assert said in page.text
    assert page.text.count("What will leave this site?") == 2
    ids = [attributes["id"] for _, attributes in page.elements if "id" in attributes]
    assert len(ids) == len(set(ids))
    digest = next(attributes["value"] for _, attributes in page.elements if attributes.get("name") == "study")
    visitor.submit(page.find_form("Approved"), study=digest)
    assert [each.spec.job.name for each in site.read_studies().approvals] == ["step-plan", "step-train"]
