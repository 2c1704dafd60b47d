"""The control plane of the tests: controllers, permissions, audit log and cleanup."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from fedjob_operator.names import CONFIG_MAP, JOB, POD
from harness import proc
from harness.kubernetes import control_plane
from harness.kubernetes.control_plane import ADMIN, SCIENTIST, ControlPlane
from harness.kubernetes.kube import Kube, RefusedError, until

pytestmark = pytest.mark.nightly

POD_SPEC: dict[str, Any] = {
    "restartPolicy": "Never",
    "securityContext": {"runAsNonRoot": True, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
    "containers": [
        {
            "name": "main",
            "image": "example",
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        }
    ],
}


def test_the_job_controller_makes_a_pod_and_believes_what_is_written_of_it(admin: Kube, namespace: str) -> None:
    """The test stands in for the kubelet: it writes the pod's status, and the Job completes."""
    admin.create(JOB, namespace, "work", spec={"backoffLimit": 0, "template": {"spec": POD_SPEC}})
    pod = until("a pod", lambda: admin.list(POD, namespace))[0]
    admin.patch(POD, namespace, pod["metadata"]["name"], {"status": {"phase": "Succeeded"}}, "/status")

    def complete() -> bool:
        conditions = admin.get(JOB, namespace, "work")["status"].get("conditions") or ()
        return any(c["type"] == "Complete" and c["status"] == "True" for c in conditions)

    until("the Job to be complete", complete)


def test_a_user_has_no_rights_but_those_that_are_given_and_every_call_is_logged(
    plane: ControlPlane, namespace: str
) -> None:
    with pytest.raises(RefusedError) as refused:
        plane.user(ADMIN, as_user="somebody").create(CONFIG_MAP, namespace, "a")
    assert refused.value.code == 403
    with pytest.raises(RefusedError) as refused:
        plane.user(SCIENTIST).create(POD, namespace, "a")
    assert refused.value.code == 403

    def logged() -> list[Any]:
        return [event for event in plane.audit("scientist") if event.get("objectRef", {}).get("namespace") == namespace]

    mine = until("the audit event, which follows the response", logged)
    assert [(event["verb"], event["responseStatus"]["code"]) for event in mine] == [("create", 403)]


_CRASHING = """
import sys
from pathlib import Path
from harness.kubernetes.control_plane import control_plane
with control_plane(Path(sys.argv[1])) as plane:
    print(plane.folder, *[process.pid for process in plane.processes.started], flush=True)
    sys.stdin.read()
"""


def test_a_run_that_is_killed_leaves_no_process_and_the_next_one_sweeps_its_folder(plane: ControlPlane) -> None:
    tests, operator, runtime = (str(Path(__file__).parents[3] / room) for room in ("tests", "operator", "runtime"))
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join((tests, operator, runtime))}
    command = [sys.executable, "-c", _CRASHING, str(plane.binaries)]
    run = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
    assert run.stdout is not None
    folder, *pids = run.stdout.readline().decode().split()
    assert len(pids) == 3
    assert all(proc.birth(int(pid)) for pid in pids)
    run.send_signal(signal.SIGKILL)
    run.communicate(timeout=30)
    until("its processes to end", lambda: not any(proc.birth(int(pid)) for pid in pids))
    assert Path(folder).exists()
    control_plane.sweep()
    assert not Path(folder).exists()
    assert plane.folder.exists()
