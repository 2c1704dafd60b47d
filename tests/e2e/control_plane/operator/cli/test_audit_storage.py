"""The storage of the operator's audit log on a real API server: its isolation, its archives and its earlier form."""

from __future__ import annotations

import collections
import contextlib
import gzip
import itertools
import json
import lzma
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from e2e.control_plane.operator.cli.conftest import place
from e2e.control_plane.operator.cli.test_audit import FIRST, Site
from e2e.control_plane.operator.conftest import allow_all
from e2e.control_plane.operator.test_acceptance import decide, say
from fedjob.api.limits import AUDIT_LIVE_SEGMENTS, HISTORY_BYTES
from fedjob.trust.approvals import history
from fedjob.trust.audit import SEGMENT_LABEL, archives
from fedjob.trust.audit.verification import verify
from fedjob_operator import names
from fedjob_operator.controllers.audit import archive_job, segments
from fedjob_operator.names import CLIENT, CONFIG_MAP, SERVER
from fedjob_operator.resources.observed import condition
from harness import releases
from harness.kubernetes.api_proxy import Answer, Cut, Delay
from harness.kubernetes.audit_log import store_old_segments
from harness.kubernetes.control_plane import ADMIN, OPERATOR
from harness.kubernetes.kube import RefusedError, until
from harness.kubernetes.replica import LONG_LEASE
from harness.script_errors import raised

# The ConfigMap in which 0.3.0 has logged the start of 600 SiteJobs.
LARGE_LOG = releases.FOLDER / releases.V0_3 / "audit-segment.json.xz"


@pytest.fixture
def site(admin, namespace, submit, kubelet):
    yield Site(admin, namespace, submit, kubelet)
    admin.call("DELETE", CONFIG_MAP.path(namespace), labelSelector=SEGMENT_LABEL)  # later operators would list them


@pytest.fixture
def other_sites(admin):
    """More sites than the operator has workers, or connections for them."""
    body = {"metadata": {"generateName": "slow-log-"}}
    made = [admin.call("POST", "/api/v1/namespaces", body)["metadata"]["name"] for _ in range(40)]
    for namespace in made:
        allow_all(admin, namespace)
    yield made
    for namespace in made:
        admin.delete(names.SITE_POLICY, namespace, "default")


@pytest.mark.nightly
def test_logs_that_hang_hold_only_the_starts_of_their_sites(site, other_sites, admin, start_operator, kubelet, proxy):
    hanging, waiting = set(other_sites), set()

    def hang(call):
        namespace = call.path.partition("/namespaces/")[2].partition("/")[0]
        if namespace not in hanging or not Site(admin, namespace, None, None).is_entry(call):
            return None
        waiting.add(namespace)
        return Delay(3600)

    proxy.judge = hang
    operator = start_operator(url=proxy.url)
    until("every other log to hang", lambda: waiting == set(other_sites))
    site.assign()
    kubelet.run(SERVER, 1)
    kubelet.run(CLIENT, 1)
    assert site.events() == ["policy Created", "decision Accepted", "start"]
    assert 'code="0"' not in operator.scrape(), "no request has had to time out for this"

    hanging.add(site.namespace)
    say(admin, site.namespace, "Denied", "0" * 64)
    until("the pod to go", lambda: kubelet.bury() or not [*site.runs(), *kubelet.pods(CLIENT)])
    until(
        "the exit to be seen",
        lambda: "NotStarted" in condition(admin.list(names.SITE_JOB, site.namespace)[0], "Running"),
    )
    (raw,) = admin.list(names.SITE_JOB, site.namespace)
    admin.patch(names.SITE_JOB, site.namespace, raw["metadata"]["name"], {"spec": {"approval": None}})
    until("the start to be held", site.is_held)
    until("the policy to say so", lambda: site.audited()[1] == "AuditNotStored")
    assert f'fedjob_site_audit_log_store_failing{{site_namespace="{site.namespace}"}} 1.0' in operator.scrape()
    assert not site.runs()

    hanging.discard(site.namespace)
    proxy.cut_all()
    until("the start", site.runs)
    assert site.events()[3:] == ["decision Denied", "end Denied", "decision Accepted", "start"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("deleted", "reason"), [(names.SITE_JOB, "Deleted"), (names.JOB, "Replaced")], ids=["SiteJob", "Job"]
)
def test_an_end_has_its_true_reason_while_the_watch_of_site_jobs_lags(
    site, admin, start_operator, kubelet, proxy, deleted, reason
):
    start_operator(url=proxy.url)
    site.assign()
    kubelet.run(SERVER, 1)
    kubelet.run(CLIENT, 1)
    until("the script to run", lambda: condition(admin.list(names.SITE_JOB, site.namespace)[0], "Running")[0] == "True")
    hanging = []

    def hang(call):
        if not (call.is_watch and call.path.endswith("/sitejobs")):
            return None
        hanging.append(call)
        return Delay(3600)

    proxy.judge = hang
    proxy.cut_all()
    until("the watch of SiteJobs to hang", lambda: hanging)
    (raw,) = admin.list(names.SITE_JOB, site.namespace) if deleted == names.SITE_JOB else site.runs()
    pod = kubelet.live(CLIENT)[0]["metadata"]["name"]
    admin.patch(names.POD, site.namespace, pod, {"metadata": {"finalizers": ["example.com/takes-time-to-stop"]}})
    try:
        admin.call("DELETE", deleted.path(site.namespace, raw["metadata"]["name"]), propagationPolicy="Background")
        until("the end", lambda: site.events()[3:])
    finally:
        admin.patch(names.POD, site.namespace, pod, {"metadata": {"finalizers": None}})
    assert site.events()[3] == f"end {reason}"


def run_archive_pod(admin, kubelet, claim, folder):
    """Do the kubelet's work for the next pod that archives: mount its volumes, run its command and report its end."""
    (pod,) = until("the pod that archives", lambda: kubelet.live(archive_job.ROLE))
    (container,) = pod["spec"]["containers"]
    volumes, here = {volume["name"]: volume for volume in pod["spec"]["volumes"]}, {}
    for mount in container["volumeMounts"]:
        if source := volumes[mount["name"]].get("configMap"):
            here[mount["mountPath"]] = folder / pod["metadata"]["name"] / source["name"]
            here[mount["mountPath"]].mkdir(parents=True)
            for key, text in admin.get(CONFIG_MAP, kubelet.namespace, source["name"])["data"].items():
                (here[mount["mountPath"]] / key).write_text(text)
        else:
            here[mount["mountPath"]] = claim / mount["subPath"]
    words = [word.rpartition("/") for word in container["command"][1:]]
    command = [sys.executable, *(f"{here.get(parent, parent)}{slash}{name}" for parent, slash, name in words)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    kubelet.end(pod, done.returncode, done.stderr)


@pytest.mark.security
def test_old_segments_move_to_the_claim_once_their_copy_is_verified_and_the_command_reads_both(
    site, admin, plane, start_operator, kubelet, proxy, fedjob, node, tmp_path
):
    namespace, claim = site.namespace, tmp_path / "claim"
    hashes = store_old_segments(admin, namespace, AUDIT_LIVE_SEGMENTS.value + 4)
    admin.create(CONFIG_MAP, namespace, "fj-code", metadata={"labels": segments.LABELS})
    bounds = [{"type": "Container", "min": {"cpu": "250m"}}]
    admin.create(names.LIMIT_RANGE, namespace, "least", spec={"limits": bounds})
    storage = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    admin.create(names.VOLUME_CLAIM, namespace, "logs", spec=storage)
    decide(admin, namespace, audit={"claim": "logs"})

    deletions = itertools.count(1)

    def refuse_the_fourth_deletion(call):
        is_deletion = call.method == "DELETE" and "/configmaps/" in call.path
        return Answer(503) if is_deletion and next(deletions) > 3 else None

    proxy.judge = refuse_the_fourth_deletion
    first = start_operator(url=proxy.url)
    run_archive_pod(admin, kubelet, claim, tmp_path)  # the claim's folder is missing
    until("the policy to say why", lambda: "cannot write the archive" in site.audited()[2])
    assert site.audited()[:2] == ("True", "AuditNotArchived")
    assert f'fedjob_site_audit_log_archive_failing{{site_namespace="{namespace}"}} 1.0' in first.scrape()
    assert admin.get(CONFIG_MAP, namespace, FIRST)
    with pytest.raises(RefusedError, match="only ConfigMaps that the operator may delete"):
        plane.user(OPERATOR).delete(CONFIG_MAP, namespace, "fj-code")
    admin.delete(CONFIG_MAP, namespace, "fj-code")

    (claim / "audit" / "_operator").mkdir(parents=True)
    run_archive_pod(admin, kubelet, claim, tmp_path)
    until("three segments to go", lambda: not admin.get(CONFIG_MAP, namespace, segments.name_of(3)))
    first.kill()
    start_operator()
    run_archive_pod(admin, kubelet, claim, tmp_path)
    until("the Job to go", lambda: not admin.get(names.JOB, namespace, archive_job.NAME))
    assert min(raw["metadata"]["name"] for raw in admin.list(CONFIG_MAP, namespace, SEGMENT_LABEL)).endswith("36")
    assert site.events()[-3:] == ["policy Created", "archive", "archive"]

    def audit(*words, code=0):
        known = {pod["metadata"]["name"] for pod in kubelet.pods("reader")}
        with ThreadPoolExecutor() as pool:
            done = pool.submit(fedjob, "audit", *words, "--image=python", token=ADMIN, code=code)

            def find_reader():
                return [pod for pod in kubelet.pods("reader") if pod["metadata"]["name"] not in known]

            (reader,) = until("the reader", lambda: find_reader() or (done.done() and done.result()))
            place(admin, namespace, reader, "reader")
            return done.result()

    node.folders[names.STATE_FOLDER] = claim / "audit"
    assert "1 chain intact" in audit("verify", "--head", hashes[0]).stderr
    assert "were not read" in fedjob("audit", "verify", "--no-archive", "--head", hashes[-1], token=ADMIN).stderr
    oldest, _ = sorted((claim / "audit" / "_operator").iterdir())
    oldest.unlink()
    shown = audit("show", "-ojson", "--event=decision", code=1)
    assert f"archive {oldest.name} on the claim logs: missing" in shown.stderr
    assert [json.loads(line)["hash"] for line in shown.stdout.splitlines()] == hashes[3:]
    assert [raw["metadata"]["name"] for raw in admin.list(names.VOLUME_CLAIM, namespace)] == ["logs"]


def test_a_site_without_a_claim_gets_one_for_its_archive(site, admin, start_operator, kubelet, tmp_path):
    namespace, claim = site.namespace, tmp_path / "claim"
    (claim / "audit" / "_operator").mkdir(parents=True)
    hashes = store_old_segments(admin, namespace, AUDIT_LIVE_SEGMENTS.value)
    start_operator()
    run_archive_pod(admin, kubelet, claim, tmp_path)
    until("the Job to go", lambda: not admin.get(names.JOB, namespace, archive_job.NAME))

    (made,) = admin.list(names.VOLUME_CLAIM, namespace)
    assert (made["metadata"]["name"], made["metadata"].get("ownerReferences")) == ("fj-audit-archive", None)
    (archive,) = archives.named_in(site.logs().entries())
    assert archive.claim == "fj-audit-archive"
    lines = gzip.decompress((claim / "audit" / "_operator" / archive.file).read_bytes()).splitlines()
    assert [json.loads(line)["hash"] for line in lines] == hashes[:32]
    assert not admin.get(CONFIG_MAP, namespace, segments.name_of(32))


@pytest.mark.nightly
def test_the_log_of_the_last_release_continues(site, admin, start_operator, kubelet, tmp_path):
    source = releases.unpack(releases.LATEST, tmp_path / "release")
    earlier = start_operator(source=source)
    site.assign()
    kubelet.run(SERVER, 1)
    (pod,) = kubelet.run(CLIENT, 1)
    assert site.events() == ["policy Created", "decision Accepted", "start"]
    assert earlier.stop() == 0
    start_operator()
    kubelet.end(pod, 1)
    until("the next run", lambda: site.events().count("start") == 2)
    assert site.events()[3:] == ["end Failed", "release Restarting", "start"]
    assert (len(site.logs().chains), verify(site.logs()).problems) == (1, ())


@pytest.mark.nightly
def test_a_large_stored_log_is_sealed_and_its_runs_end_once(site, admin, start_operator):
    written = json.loads(lzma.decompress(LARGE_LOG.read_bytes()))
    written["metadata"]["namespace"] = site.namespace
    admin.call("POST", CONFIG_MAP.path(site.namespace), written)
    first = start_operator()
    until("the ends", lambda: site.events().count("end Deleted") == 600)
    first.kill()
    decide(admin, site.namespace, limits={"exchange": {"maxRounds": 9}})
    start_operator()
    until("the change", lambda: "policy Changed" in site.events())
    decide(admin, site.namespace, limits={"exchange": {"maxRounds": 8}})  # is queued after any repeated end
    until("the next change", lambda: site.events().count("policy Changed") == 2)
    sealed = admin.get(CONFIG_MAP, site.namespace, FIRST)
    assert (sealed["immutable"], sealed["data"]) == (True, written["data"])
    assert site.events().count("end Deleted") == 600
    assert (len(site.logs().chains), verify(site.logs()).problems) == (1, ())


@pytest.mark.nightly
@pytest.mark.timeout(900)
@pytest.mark.parametrize("jobs", [24, pytest.param(75, marks=pytest.mark.full)])
def test_many_site_jobs_have_each_entry_once_despite_kills_and_lost_responses(
    site, admin, submit, start_operator, kubelet, proxy, jobs
):
    writes = itertools.count(1)
    faults = {3: Cut(delivered=True), 5: Cut(), 7: Answer(500)}
    proxy.judge = lambda call: faults.get(next(writes) % 9) if site.is_entry(call) else None
    for number in range(jobs):
        submit(f"job-{number}")

    def has_started(count):
        time.sleep(1)  # these lists are long
        for pod in kubelet.live(SERVER):
            if pod["status"].get("phase") != "Running":
                with contextlib.suppress(RefusedError):
                    kubelet.start(pod)
        running = len(site.runs())
        assert site.events().count("start") >= running, "nothing starts unrecorded"
        return running >= count

    third = 2 * jobs // 3  # of the scripts: each job has two sites
    for count in (third, 2 * third, 3 * third):
        operator = start_operator(LONG_LEASE, url=proxy.url)
        until(f"{count} scripts", lambda count=count: has_started(count), 300)
        operator.kill()
    start_operator(LONG_LEASE)
    admin.call("DELETE", names.FEDERATED_JOB.path(site.namespace))
    until("the ends", lambda: sum(event.startswith("end") for event in site.events()) >= 2 * jobs, 300)
    events = collections.Counter(site.events())
    # The new operator may ask for a site's certificate between the deletion of a job and that of its SiteJob.
    unassigned = events["decision NotAssigned"]
    expected = {"policy Created": 1, "decision Accepted": 2 * jobs, "start": 2 * jobs}
    expected |= {
        "decision NotAssigned": unassigned,
        "end NotAssigned": unassigned,
        "end Deleted": 2 * jobs - unassigned,
    }
    assert events == collections.Counter(expected)
    assert not verify(site.logs()).problems
    assert condition(admin.get(names.SITE_POLICY, site.namespace, "default"), "Audited")[0] == "True"


@pytest.mark.nightly
def test_an_error_stays_at_the_site_while_the_log_cannot_record_it(site, admin, start_operator, kubelet, proxy):
    start_operator(url=proxy.url)
    site.assign()
    kubelet.run(SERVER, 1)
    [pod] = kubelet.run(CLIENT, 1)
    proxy.judge = lambda call: Delay(3600) if site.is_entry(call) else None
    kubelet.end(pod, 1, raised("KeyError: 1"))

    def read_failure():
        status = admin.list(names.SITE_JOB, site.namespace)[0]["status"]
        assert "KeyError" not in str(status)
        return status["lastTermination"]

    assert until("the failure", read_failure, 90).endswith("exit code 1")


@pytest.mark.nightly
def test_a_full_history_holds_automatic_jobs_until_it_is_archived(
    site, admin, start_operator, submit, kubelet, fedjob, tmp_path
):
    operator = start_operator()
    submit("old")
    records = until("the records", lambda: admin.list(CONFIG_MAP, site.namespace, history.LABEL))
    name = records[0]["metadata"]["name"]
    admin.delete(names.FEDERATED_JOB, site.namespace, "old")
    until(
        "the old job to go",
        lambda: kubelet.bury() or not [*admin.list(names.SITE_JOB, site.namespace), *kubelet.pods(SERVER)],
    )
    operator.stop()
    large = {"metadata": {"annotations": {names.HASH_ANNOTATION: str(HISTORY_BYTES.value)}}}
    admin.patch(CONFIG_MAP, site.namespace, name, large)
    start_operator()
    site.assign()
    kubelet.run(SERVER, 1)
    until("the reason", lambda: "history of decisions is full" in str(admin.list(names.SITE_JOB, site.namespace)))
    assert not site.runs()

    fedjob("approvals", "--archive", str(tmp_path / "old"), token=ADMIN)
    assert json.loads((tmp_path / "old" / f"{name}.json").read_text())["binaryData"] == records[0]["binaryData"]
    until("the start", site.runs, 120)
