"""The operator's audit log on a real API server, and `fedjob audit` on a site's namespace."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from e2e.control_plane.operator.cli.conftest import place
from e2e.control_plane.operator.conftest import sites_of
from e2e.control_plane.operator.test_acceptance import MANUAL, RULE, WAIT, accepted, decide, say
from fedjob.api.limits import AUDIT_SEGMENT, AUDIT_SEGMENTS
from fedjob.trust.audit import ENTRIES_KEY, SEGMENT_LABEL, chain
from fedjob.trust.audit.logs import Logs
from fedjob.trust.audit.verification import verify
from fedjob_operator import names
from fedjob_operator.controllers.audit import segments
from fedjob_operator.controllers.audit.news import News
from fedjob_operator.names import CLIENT, CONFIG_MAP, SERVER
from fedjob_operator.resources.observed import condition
from harness.kubernetes.api_proxy import Answer, Call, Cut
from harness.kubernetes.control_plane import ADMIN, OPERATOR
from harness.kubernetes.kube import RefusedError, until
from harness.script_errors import raised

pytestmark = pytest.mark.security

FIRST = segments.name_of(1)


class Site:
    """A job with one site, and that site's log."""

    def __init__(self, admin: Any, namespace: str, submit: Any, kubelet: Any) -> None:
        self.admin, self.namespace, self.submit, self.kubelet = admin, namespace, submit, kubelet

    def assign(self) -> Any:
        """Submit the job."""
        return self.submit(failurePolicy=WAIT, sites=[{"name": sites_of(self.namespace)[0]}])

    def logs(self) -> Logs:
        """Return the log as it is stored."""
        logs = Logs()
        for raw in self.admin.list(CONFIG_MAP, self.namespace, SEGMENT_LABEL):
            logs.read(raw["metadata"]["name"], raw["data"][ENTRIES_KEY].splitlines(keepends=True))
        return logs

    def events(self) -> list[str]:
        """Return each entry's event, with its reason."""
        return [f"{each.event} {each.facts.get('reason', '')}".strip() for each in self.logs().entries()]

    def audited(self) -> tuple[str, str, str]:
        """Return the condition of the policy."""
        return condition(self.admin.get(names.SITE_POLICY, self.namespace, "default"), "Audited")

    def is_held(self) -> bool:
        """Whether the SiteJob says that its start is not recorded."""
        raws = self.admin.list(names.SITE_JOB, self.namespace)
        return any("cannot record the start" in condition(raw, "Running")[2] for raw in raws)

    def runs(self) -> list[Any]:
        """Return the Jobs of the script."""
        return list(self.admin.list(names.JOB, self.namespace, f"{names.ROLE_LABEL}={CLIENT}"))

    def is_entry(self, call: Call) -> bool:
        """Whether a request writes the log or the history. The operator creates no other ConfigMap by POST."""
        path = CONFIG_MAP.path(self.namespace)
        return call.is_write and (call.path == path or call.path.startswith(f"{path}/fj-audit-"))


@pytest.fixture
def site(admin: Any, namespace: str, submit: Any, kubelet: Any) -> Site:
    return Site(admin, namespace, submit, kubelet)


def test_the_log_tells_a_jobs_life_once_across_leaders_and_outlives_job_and_policy(
    site: Site, admin: Any, plane: Any, start_operator: Any, kubelet: Any, proxy: Any, fedjob: Any, node: Any, tmp_path: Path
) -> None:  # fmt: skip
    namespace, lost = site.namespace, iter([Cut(delivered=True)])
    decide(admin, namespace, rules=[MANUAL], audit={"claim": "logs"})
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    admin.create(names.VOLUME_CLAIM, namespace, "logs", spec=claim)
    first = start_operator(url=proxy.url)
    job = site.assign()
    until("a decision", lambda: site.events() == ["policy Created", "decision NeedsApproval"])
    (asked,) = until("its status", lambda: [raw for raw in admin.list(names.SITE_JOB, namespace) if accepted(raw)])
    digest = accepted(asked)["message"].partition("digest: ")[2][:64]
    proxy.judge = lambda call: next(lost, None) if site.is_entry(call) else None
    approval = {"decision": "Approved", "digest": digest, "by": "officer\x1b[2J"}
    admin.patch(names.SITE_JOB, namespace, asked["metadata"]["name"], {"spec": {"approval": approval}})
    kubelet.run(SERVER, 1)
    (pod,) = kubelet.run(CLIENT, 1)
    assert site.events()[2:] == ["decision Accepted", "start"]
    decision = list(site.logs().entries())[2].facts
    assert (decision["digest"], decision["rule"], decision["approver"]) == (digest, "all", approval["by"])

    first.kill()
    decide(admin, namespace, limits={"exchange": {"maxRounds": 9}})
    (mount,) = (each for each in pod["spec"]["containers"][0]["volumeMounts"] if each["name"] == "audit")
    own = segments.read(None, "client/a/u/1").extended(datetime.now(UTC), [News("start", {}), News("end", {})])
    (file := tmp_path / "claim" / mount["subPath"] / "client.jsonl").parent.mkdir(parents=True)
    file.write_text(own.text)
    kubelet.end(pod, 1, raised("ValueError: x", "lib.py") + chain.read(own.text.splitlines()[-1]).log_line)
    second = start_operator()
    kubelet.run(CLIENT, 1)
    assert admin.list(names.SITE_JOB, namespace)[0]["status"]["lastTermination"].endswith("ValueError")
    assert second.stop() == 0
    admin.delete(names.SITE_JOB, namespace, asked["metadata"]["name"])
    admin.delete(names.FEDERATED_JOB, namespace, job.name)
    admin.delete(names.SITE_POLICY, namespace, "default")
    third = start_operator()
    until("the last entries", lambda: site.events()[8:] == ["start", "policy Deleted", "end Deleted"])
    assert sorted(site.events()[4:8]) == ["anchor", "end Failed", "policy Changed", "release Restarting"]
    entries = list(site.logs().entries())
    assert "limits.exchange" in entries[4].facts["changed"]
    assert not verify(site.logs()).problems

    def printed() -> list[chain.Entry]:
        lines = "".join(each.log.read_text() for each in (first, second, third)).splitlines()
        return [entry for line in lines if (entry := chain.logged(line)) and entry.chain == entries[0].chain]

    until("each entry to be logged once", lambda: printed() == entries)
    shown = fedjob("audit", "show", "--job", "digits", token=ADMIN)
    assert len(shown.stdout.splitlines()) == 1 + 8
    assert "\x1b" not in shown.stdout
    assert "add --clients" in shown.stderr

    file.write_text(own.text.splitlines(keepends=True)[0])
    node.folders[names.STATE_FOLDER] = tmp_path / "claim" / "audit"
    with ThreadPoolExecutor() as pool:
        checked = pool.submit(fedjob, "audit", "verify", "--clients", "--image=python", "-ojson", token=ADMIN, code=1)
        (reader,) = until("the reader", lambda: kubelet.pods("reader") or (checked.done() and checked.result()))
        place(admin, namespace, reader, "reader")
        result = json.loads(checked.result().stdout)
    assert [(each["chain"].split("/")[0], each["seq"]) for each in result["chains"]] == [
        ("client", 1),
        ("operator", 11),
    ]
    assert [each["message"].partition(":")[0] for each in result["problems"]] == ["truncated, rewritten or deleted"]
    assert "deletionTimestamp" in kubelet.pods("reader")[0]["metadata"]

    owner = {"apiVersion": names.API_VERSION, "kind": "SiteJob", "name": "a", "uid": "a"}
    cut = "".join(entry.line for entry in entries[:-1])
    hidden = {"labels": {SEGMENT_LABEL: None}}
    for forged in ({"data": {ENTRIES_KEY: cut}}, {"metadata": {"ownerReferences": [owner]}}, {"metadata": hidden}):
        with pytest.raises(RefusedError, match="may only append"):
            plane.user(OPERATOR).patch(CONFIG_MAP, namespace, FIRST, forged)


def test_a_log_that_cannot_be_written_stops_starts_but_no_stop(
    site: Site, admin: Any, start_operator: Any, kubelet: Any, proxy: Any
) -> None:
    def refuse(call: Call) -> Answer | None:
        return Answer(422, "Invalid") if site.is_entry(call) else None

    proxy.judge = refuse
    operator = start_operator(url=proxy.url)
    site.assign()
    kubelet.run(SERVER, 1)
    until("the policy to say so", lambda: "no script starts" in site.audited()[2])
    until("the SiteJob to say so", lambda: "in its history" in str(admin.list(names.SITE_JOB, site.namespace)))
    assert not site.runs()
    assert operator.stop() == 0
    proxy.judge = lambda _: None
    start_operator(url=proxy.url)
    kubelet.run(CLIENT, 1)
    until("the log", lambda: site.events() == ["policy Created", "decision Accepted", "start"])
    admin.delete(CONFIG_MAP, site.namespace, FIRST)
    decide(admin, site.namespace, limits={"exchange": {"maxRounds": 9}})
    until("a new log", lambda: "policy Created" in site.events())  # the job's entries may come before it
    assert site.events()[0] == "anchor EntriesLost"
    until("the run in it", lambda: "start AlreadyRunning" in site.events())
    assert "names entry 3" in str(verify(site.logs()).problems)

    proxy.judge = refuse
    say(admin, site.namespace, "Denied", "0" * 64)
    until("the pod to go", lambda: kubelet.bury() or not [*site.runs(), *kubelet.pods(CLIENT)])
    (raw,) = admin.list(names.SITE_JOB, site.namespace)
    admin.patch(names.SITE_JOB, site.namespace, raw["metadata"]["name"], {"spec": {"approval": None}})
    until("the start to be held", site.is_held)
    assert not site.runs()


def test_a_full_log_starts_nothing_until_the_site_makes_room(
    site: Site, admin: Any, plane: Any, start_operator: Any, kubelet: Any
) -> None:
    namespace, text = site.namespace, News("policy", {"text": ["x" * 1000] * 30})
    last = segments.Segment(AUDIT_SEGMENTS.value - 1, chain.Head("operator/a/1"))
    last = last.extended(datetime.now(UTC), [text] * (AUDIT_SEGMENT.value // 30_000 + 1))
    older = (segments.Segment(number, last.head) for number in range(1, last.number))
    with ThreadPoolExecutor(4) as pool:
        made = (segments.manifest(namespace, each) for each in (*older, last))
        list(pool.map(lambda body: admin.call("POST", CONFIG_MAP.path(namespace), body), made))
    try:
        operator = start_operator()
        until("the next segment", lambda: "policy Created" in site.events())
        site.assign()
        kubelet.run(SERVER, 1)
        until("the start to be held", site.is_held)
        decide(admin, namespace, rules=[{**RULE, "name": "renamed"}])
        until("the change", lambda: site.events()[-3:] == ["policy Created", "log Full", "policy Changed"])
        until("the policy to say so", lambda: site.audited()[1] == "AuditFull")
        usage = f'fedjob_site_audit_log_usage_ratio{{site_namespace="{namespace}"}} '
        assert f"{usage}1.0\n" in operator.scrape()
        assert not site.runs()
        assert admin.get(CONFIG_MAP, namespace, segments.name_of(last.number))["immutable"]
        admin.delete(CONFIG_MAP, namespace, FIRST)
        decide(admin, namespace, rules=[RULE])
        kubelet.run(CLIENT, 1)
        assert site.events()[-4:] == ["log Resumed", "policy Changed", "decision Accepted", "start"]
        assert f"{usage}0.99" in operator.scrape()
        assert not verify(site.logs()).problems
    finally:  # later operators would list them
        admin.call("DELETE", CONFIG_MAP.path(namespace), labelSelector=SEGMENT_LABEL)
