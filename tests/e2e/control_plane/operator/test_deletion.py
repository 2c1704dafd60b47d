"""Deleted objects of a job, and the leftovers of a job that is deleted while no operator runs."""

from __future__ import annotations

import re
import shlex
from typing import Any

import pytest

from e2e.control_plane.operator.conftest import SYSTEM, allow_all
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes import pages
from harness.kubernetes.control_plane import ControlPlane

KINDS = (names.SITE_JOB, names.JOB, names.POD, names.SECRET, names.CONFIG_MAP, names.NETWORK_POLICY)


@pytest.fixture
def hospital(admin: Any, namespace: str, kubelet: Any) -> Any:
    """The kubelet of a site's own namespace. The site has the name of the namespace."""
    made = str(
        admin.call("POST", "/api/v1/namespaces", {"metadata": {"generateName": "hospital-"}})["metadata"]["name"]
    )
    spec = {"approved": True, "allowedNamespaces": [namespace], "local": {"namespace": made}}
    admin.create(names.FEDERATED_SITE, SYSTEM, made, spec=spec)
    allow_all(admin, made)
    return type(kubelet)(admin, made)


@pytest.mark.nightly
def test_the_documented_command_removes_a_deleted_jobs_leftovers(
    admin: Any, plane: ControlPlane, start_operator: Any, submit: Any, kubelet: Any, hospital: Any, until: Any
) -> None:
    operator = start_operator()
    job = submit("my-model", sites=[{"name": hospital.namespace}])
    uid = f"{names.UID_LABEL}={job.raw['metadata']['uid']}"
    kubelet.run(SERVER, 1)
    job.wait("ServerReady", "True", "Ready")
    hospital.run(CLIENT, 1)

    def left(namespace: str) -> set[str]:
        for each in (kubelet, hospital):
            each.bury()
        return {kind.name for kind in KINDS if admin.list(kind, namespace, uid)}

    assert operator.stop() == 0
    admin.delete(names.FEDERATED_JOB, job.namespace, job.name)
    until("the job's own namespace to be empty", lambda: not left(job.namespace))
    assert left(hospital.namespace) == {kind.name for kind in KINDS}
    [command] = re.findall(r"^kubectl (delete sitejobs .*)$", pages.read("guides/hub-admin/deletion.md"), re.M)
    plane.kubectl(*shlex.split(command))
    until("the site's namespace to be empty", lambda: not left(hospital.namespace))


@pytest.mark.nightly
def test_deleted_objects_are_made_again_but_the_claim_is_reported(
    admin: Any, start_operator: Any, submit: Any, kubelet: Any, until: Any
) -> None:
    start_operator()
    job = submit()
    kubelet.run(SERVER, 1)
    job.wait("ServerReady", "True", "Ready")
    job.report()
    name = names.base(job.name, job.raw["metadata"]["uid"])
    kinds = names.SERVICE, names.CONFIG_MAP, names.NETWORK_POLICY
    for kind in kinds:
        admin.delete(kind, job.namespace, name)
    until("them to return", lambda: all(admin.get(kind, job.namespace, name) for kind in kinds))
    admin.patch(names.VOLUME_CLAIM, job.namespace, name, {"metadata": {"finalizers": ["test.dev/held"]}})
    admin.delete(names.VOLUME_CLAIM, job.namespace, name)
    job.wait("VolumeReady", "False", "VolumeDeleting")
    admin.patch(names.VOLUME_CLAIM, job.namespace, name, {"metadata": {"finalizers": None}})
    job.wait("Failed", "True", "StateLost")
    assert admin.list(names.VOLUME_CLAIM, job.namespace) == []
