"""A leader is ready only while its watches are established, and `helm test` says why it is not."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from fedjob.local.ports import reserve_port
from fedjob_operator import names
from harness.kubernetes.api_proxy import Answer, Cut, Says
from harness.kubernetes.control_plane import ADMIN, OPERATOR
from harness.kubernetes.probes import probe, works

SYSTEM = "fedjob-system"
LEASE = "--lease-seconds=20"  # the leader publishes its state with each renewal
ERROR = '{"type": "ERROR", "object": {"kind": "Status", "code": 500, "message": "etcd is gone"}}\n'


def fail_watch_of_pods(proxy, fault):
    proxy.judge = lambda call: fault if call.is_watch and call.path.endswith("/pods") else None


@pytest.fixture
def helm_test(plane, tmp_path):
    """Run the program of a chart's test pod."""
    token = tmp_path / "token"
    token.write_text(ADMIN)

    def run(*options):
        cluster = ["--server", plane.url, "--token", token, "--ca", plane.ca, "--namespace", SYSTEM]
        command = [sys.executable, "-m", "fedjob_operator.install_check", *cluster, *options]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    return run


@pytest.mark.nightly
def test_a_leader_without_a_watch_is_not_ready_and_fails_helm_test_although_the_standby_is(
    admin, start_operator, proxy, helm_test, until
):
    fail_watch_of_pods(proxy, Answer(403, "Forbidden"))
    leader = start_operator(LEASE, url=proxy.url)
    why = "cannot watch pods: WATCH pods: 403 Forbidden"
    until("the reason", lambda: probe(leader.metrics)[1].startswith(why))
    assert probe(leader.metrics)[0] == 503
    assert probe(leader.metrics, "/leaderz")[0] == 200, "sites in other clusters stay connected"
    standby = start_operator(LEASE, identity="replica-2")
    until("the standby to be ready", lambda: probe(standby.metrics) == (200, "ok"))
    until("the Lease to say so", lambda: why in str(admin.get(names.LEASE, SYSTEM, names.OPERATOR_LEASE)))

    of_hub = f"--operator=http://127.0.0.1:{standby.metrics}"
    for chart in (of_hub, "--site"):
        failed = helm_test(chart, "--patience=0")
        assert failed.returncode == 1
        assert f"FAIL the leader replica-1 is not ready: {why}" in failed.stdout

    assert leader.stop() == 0
    until("the standby to work", lambda: works(standby.metrics))
    for chart in (of_hub, "--site"):
        passed = helm_test(chart, "--patience=60")
        assert passed.returncode == 0, passed.stdout
    standby.kill()
    assert "FAIL no operator renews the lease" in helm_test("--site", "--patience=0").stdout


@pytest.mark.nightly
@pytest.mark.parametrize(
    "fault", [Says(""), Says(ERROR), Answer(429, "TooManyRequests"), Cut()], ids=["empty", "error", "429", "reset"]
)
def test_a_leader_whose_watch_keeps_failing_is_not_ready_until_it_recovers(start_operator, proxy, until, fault):
    leader = start_operator(url=proxy.url)
    until("the leader to work", lambda: works(leader.metrics))
    fail_watch_of_pods(proxy, fault)
    proxy.cut_all()
    until("the reason", lambda: probe(leader.metrics)[1].startswith("cannot watch"), 120.0)
    assert "pods" in probe(leader.metrics)[1]
    until("the log to say so", lambda: '"why": "cannot watch' in leader.log.read_text())
    fail_watch_of_pods(proxy, None)
    until("the leader to recover", lambda: works(leader.metrics), 120.0)
    until("the log to say so", lambda: "the leader is ready" in leader.log.read_text())


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_a_leader_without_watches_fails_its_liveness_probe_in_the_end(start_operator, proxy, until):
    fail_watch_of_pods(proxy, Answer(500, "InternalError"))
    leader = start_operator(url=proxy.url)
    until("the reason", lambda: probe(leader.metrics)[1].startswith("cannot watch pods"))
    assert probe(leader.metrics, "/healthz") == (200, "ok")
    until("the probe to fail", lambda: probe(leader.metrics, "/healthz")[0] == 500, 240.0)
    assert "WATCH pods: 500" in probe(leader.metrics, "/healthz")[1]


@pytest.mark.nightly
@pytest.mark.usefixtures("start_operator")  # which frees the lease afterwards
def test_the_operator_works_as_a_user_without_a_name_and_a_home(plane, lease, submit, until):
    port = reserve_port()
    stranger = ["unshare", "--map-user=1000680000", "--map-group=1000680000"]
    options = [
        f"--namespace={SYSTEM}", "--identity=stranger", f"--kubeconfig={plane.kubeconfig(OPERATOR)}", *lease,
        "--runtime-image=example/runtime:1", "--server-image=example/server:1", "--hub-url=https://hub.test:8443",
        f"--metrics-port={port}", f"--reports-port={reserve_port()}",
    ]  # fmt: skip
    command = [*stranger, sys.executable, "-m", "fedjob_operator", *options]
    with subprocess.Popen(command, env={"PATH": os.environ["PATH"]}) as operator:
        try:
            until("the operator to work", lambda: works(port))
            job = submit()
            until("the server's Job", lambda: job.kube.list(names.JOB, job.namespace))
        finally:
            operator.kill()
