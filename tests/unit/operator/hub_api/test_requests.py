"""What a site or a job's server can make the hub do."""

import asyncio
import gzip
import json
from datetime import UTC, datetime

import pytest

from fedjob.trust.security import certificates
from fedjob_operator.resources import link
from harness.hub_link import CLUSTER, DIGEST, NAMESPACE, WEEK, Hub, lower, run

pytestmark = [pytest.mark.security, pytest.mark.integration]

TIME = "2030-01-01T00:00:00Z"


def held(uid, **status):
    return {"job": uid, "digest": DIGEST, "status": status}


@pytest.mark.parametrize("path", [link.SYNC, link.SIGN])
def test_a_revoked_or_deleted_site_is_refused_before_it_sends_a_body(path):
    async def scenario():
        hub = await Hub().start()
        revoked, deleted = hub.member("a"), hub.member("b")
        hub.objects.put("FederatedSite", "a", spec={"type": "Remote", "approved": False})
        hub.objects.store.gone("FederatedSite", hub.objects.all["FederatedSite", "b"])
        for site in (revoked, deleted):
            reader, _writer = await hub.connect(
                site, f"POST {path} HTTP/1.1\r\nHost: h\r\nContent-Length: 9\r\n\r\n".encode()
            )
            assert b"403" in await reader.readline()

    run(scenario())


def test_a_costly_request_gets_one_short_error():
    start = b'{"cluster": "uid-fedjob", "version": "1.0", '
    bodies = {
        start + b'"held": [' + b"{}," * 300_000 + b"{}]}": "more than 65536 JSON values",
        start + b'"held": [' + b"{}," * 30_000 + b"{}]}": "held: Value error, expected a list of at most 2048",
        start + b'"unknown": [' + b"0," * 60_000 + b"0]}": "unknown.0: Input should be a valid string",
        start + b'"x": ' + b"[" * 60_000: "body: Invalid JSON: recursion limit",
        start + b'"epoch": ' + b"9" * 1000 + b"}": "epoch: Input should be less",
        start + b'"wait": NaN}': "wait: Input should be",
        b" " * (2**20 + 1): "a request may have 1048576 bytes",
    }

    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")
        for body, why in bodies.items():
            status, said = await hub.send(site, link.SYNC, body)
            assert (status in (400, 413), said["message"][: len(why)]) == (True, why)
        packed = gzip.compress(start + b'"epoch": 0}')
        assert (await hub.send(site, link.SYNC, packed, headers={"Content-Encoding": "gzip"}))[0] == 400

    run(scenario())


def test_a_stranger_learns_nothing_from_invalid_certificates():
    async def scenario():
        hub = await Hub().start()
        hub.member("a")
        for site in "ab":
            asked = {"site": site, "secret": "s" * 43, "request": "no PEM", "cluster": CLUSTER}
            assert (await hub.send(None, link.ENROL, asked))[1]["reason"] == "InvalidCode"
        asked = {"request": "x", "cluster": CLUSTER, "certificate": "\x1b", "signature": ""}
        assert (await hub.send(None, link.RENEW, asked))[1]["reason"] == "Malformed"

    run(scenario())


def test_a_bad_report_or_site_job_does_not_fail_the_others_and_text_is_sanitized():
    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")
        for uid in ("bad", "good", "new"):
            hub.assign("a", uid)
        hub.assign("a", "unreadable", fieldOfALaterVersion=1)
        reports = [held("bad", conditions=5), held("good", run=2, trustBundle="\u202e")]
        status, said = await hub.sync(site, held=reports)
        assert (status, said["again"], [one["name"] for one in said["assign"]]) == (200, [], ["a-new"])
        stored = hub.objects.jobs()["good"]["status"]
        assert (stored["run"], stored["trustBundle"], "status" in hub.objects.jobs()["bad"]) == (2, "\\u202e", False)

    run(scenario())


def test_the_largest_epoch_does_not_lock_out_the_next_connection():
    async def scenario():
        hub = await Hub().start()
        site = hub.member("a")
        assert [(await hub.sync(site, epoch=epoch))[1].get("epoch") for epoch in (2**63 - 1, 0, 2, 1)] == [
            1,
            2,
            2,
            None,
        ]

    run(scenario())


def test_changes_of_a_status_are_limited_but_first_reports_and_other_sites_are_not(monkeypatch):
    lower(monkeypatch, HUB_WRITES=1)

    async def scenario():
        hub = await Hub().start()
        site, other, jobs = hub.member("a"), hub.member("b"), [f"job-{number}" for number in range(100)]
        for uid in jobs:
            hub.assign("a", uid)
        _, said = await hub.sync(site, held=[held(uid, run=1) for uid in jobs])
        assert (said["again"], hub.objects.written.count("SiteJob")) == ([], 100)
        _, said = await hub.sync(site, epoch=1, held=[held(uid, run=2) for uid in jobs])
        stale = {uid for uid, raw in hub.objects.jobs().items() if raw["status"]["run"] == 1}
        assert set(said["again"]) == stale
        assert len(stale) > 80
        hub.assign("b", "its")
        for number in (1, 2):
            assert (await hub.sync(other, epoch=1, held=[held("its", run=number)]))[1]["again"] == []

    run(scenario())


def test_reports_that_take_long_to_check_are_stored_a_few_at_a_time(monkeypatch):
    lower(monkeypatch, HUB_TIME=1)

    async def scenario():
        hub = await Hub().start()
        site, jobs = hub.member("a"), [f"job-{number}" for number in range(12)]
        condition = {"status": "True", "reason": "R", "message": "\x7f" * 4096, "lastTransitionTime": TIME}
        conditions = [{**condition, "type": f"T{number}"} for number in range(16)]
        for uid in jobs:
            hub.assign("a", uid)
        asked = {"cluster": CLUSTER, "version": "1.0", "held": [held(uid, conditions=conditions) for uid in jobs]}
        _, said = await hub.send(site, link.SYNC, json.dumps(asked, ensure_ascii=False).encode())
        assert 0 < len(said["again"]) == 12 - hub.objects.written.count("SiteJob") < 12

    run(scenario())


def test_repeated_signatures_wait_and_renewals_are_refused(monkeypatch):
    lower(monkeypatch, HUB_SIGNATURES=0.01, HUB_RENEWALS=2)

    async def scenario():
        hub = await Hub().start()
        site, request = hub.member("a"), certificates.new_request()[1].decode()
        for uid in "xyz":
            hub.assign("a", uid)
            asked = {"job": uid, "cluster": CLUSTER, "request": request}
            assert (await hub.send(site, link.SIGN, asked))[0] == 200
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(hub.send(site, link.SIGN, asked), 0.5)
        site = hub.member("b", WEEK / 2)
        signature = certificates.signature(site.key_pem, request)
        asked = {"request": request, "cluster": CLUSTER, "certificate": site.cert_pem.decode(), "signature": signature}
        assert [(await hub.send(None, link.RENEW, asked))[0] for _ in range(3)] == [200, 200, 429]

    run(scenario())


@pytest.mark.parametrize(
    "fields",
    [
        '"x": ' + "[" * 50_000,
        '"sites": [' + "{}," * 70_000 + "{}]",
        '"sites": [' + '{"name": "a"},' * 256 + '{"name": "a"}]',
        '"progress": {"order": "abc"}',
        '"progress": {"etaSeconds": Infinity}',
        '"sites": [{"name": "a", "examples": NaN}]',
        '"message": "' + " " * 250_000 + '\\u0001", "sites": 5',
    ],
    ids=["nested", "values", "sites", "text", "infinity", "nan", "blanks"],
)
def test_a_malformed_progress_report_is_refused(fields):
    async def scenario():
        hub = await Hub().start()
        hub.objects.put("FederatedJob", "job", spec={})
        server = hub.authority.issue("uid-job", None, ("server",), datetime.now(UTC), WEEK)
        body = f'{{"job": {{"name": "job", "uid": "uid-job", "attempt": 1}}, {fields}}}'.encode()
        status, said = await hub.send(
            server, f"/v1alpha1/namespaces/{NAMESPACE}/federatedjobs/job/progress", body, "PUT"
        )
        assert (status, hub.objects.written) == (400, []), said

    run(scenario())


def test_the_path_of_a_progress_report_reaches_no_other_object_of_the_api_server():
    async def scenario():
        hub = await Hub().start()
        server = hub.authority.issue("uid-job", None, ("server",), datetime.now(UTC), WEEK)
        report = {"job": {"name": "job", "uid": "uid-job", "attempt": 1}}
        path = "/v1alpha1/namespaces/n/federatedjobs/..%2Fsecrets%2Fkey/progress"
        assert await hub.send(server, path, report, "PUT") == (
            400,
            {"error": "the path has an invalid namespace or name"},
        )

    run(scenario())
