"""Freeze what the charts and the operator of a release store in a cluster, for tests/unit/operator/test_stored_resources.py.

FEDJOB_CONTROL_PLANE=$(hack/control-plane) PYTHONPATH=tests python -m e2e.control_plane.charts.store_resources COMMIT
"""

import json
import lzma
import os
import sys
import tempfile
from pathlib import Path

from e2e.control_plane.charts.test_upgrade import HUB, SITE, TEAM, Hub, install, job_spec
from e2e.control_plane.operator.conftest import Kubelet, TheJob
from fedjob_operator import names
from harness import releases
from harness.kubernetes.control_plane import ADMIN, control_plane
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import until

RESOURCES = (names.FEDERATED_SITE, names.SITE_POLICY, names.FEDERATED_JOB, names.SITE_JOB)
CHILDREN = (names.VOLUME_CLAIM, names.CONFIG_MAP, names.JOB, names.POD)


def create_jobs(hub):
    """Bring one job into each state, under the name of that state."""
    jobs = {name: hub.submit(name, job_spec()) for name in ("running", "suspended", "complete", "failed")}
    for name, job in jobs.items():
        hub.train(name)
        progress = {"state": "Running", "completedRounds": 2, "totalRounds": 3}
        hub.admin.patch(names.FEDERATED_JOB, TEAM, name, {"status": {"progress": progress}}, "/status")
        until(f"{name} to train", lambda job=job: "runningTime" in job.status)

    jobs["suspended"].edit(suspend=True)
    jobs["suspended"].wait("Admitted", "False", "Suspending")
    end_server(hub, "suspended", 143, "Interrupted")
    jobs["suspended"].wait("Admitted", "False", "Suspended")
    end_server(hub, "complete", 0, "RoundsCompleted")
    jobs["complete"].wait("Complete", "True", "RoundsCompleted")
    end_server(hub, "failed", 1, "QuorumNotMet")
    jobs["failed"].wait("Failed", "True", "QuorumNotMet")
    for pod in hub.of("complete", names.POD):
        Kubelet(hub.admin, SITE).end(pod, 0)

    for name in ("waiting", "denied"):
        hub.submit(name, job_spec())
        hub.verdict(name)
    hub.approve("denied", hub.digest("denied"), decision="Denied")
    until("the denial", lambda: "Denied" in json.dumps(TheJob(hub.admin, TEAM, "denied").status))
    until("the other clients to stop", lambda: list_live_clients(hub) == ["running"], 400)


def end_server(hub, name, code, reason):
    [pod] = hub.of(name, names.POD, TEAM)
    Kubelet(hub.admin, TEAM).end(pod, code, json.dumps({"reason": reason, "message": ""}))


def list_live_clients(hub):
    kubelet = Kubelet(hub.admin, SITE)
    kubelet.bury()
    return [pod["metadata"]["labels"][names.JOB_LABEL] for pod in kubelet.live(names.CLIENT)]


def list_objects(hub):
    """Return fedjob's resources and the jobs' objects. Secrets are left out, as tests have their own CA."""
    found = []
    for namespace in (HUB, TEAM, SITE):
        for kind in (*RESOURCES, *CHILDREN):
            for raw in hub.admin.list(kind, namespace, names.JOB_LABEL if kind in CHILDREN else ""):
                raw["metadata"].pop("managedFields", None)
                found.append({"apiVersion": kind.api_version, "kind": kind.name, **raw})
    return found


def store(commit, work):
    binaries = Path(os.environ["FEDJOB_CONTROL_PLANE"])
    source = releases.unpack(commit, work)
    with control_plane(binaries) as plane:
        hub = Hub(source, plane, plane.user(ADMIN), Helm(binaries / "helm", work, plane.kubeconfig(ADMIN)))
        install(hub)
        with hub.operator(source):
            create_jobs(hub)
        text = json.dumps(list_objects(hub), indent=1)
    (releases.FOLDER / commit / releases.RESOURCES).write_bytes(lzma.compress(text.encode()))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        store(sys.argv[1], Path(temporary))
