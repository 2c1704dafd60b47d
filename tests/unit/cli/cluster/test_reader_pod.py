"""The pod that reads a server's volume."""

from __future__ import annotations

from fedjob.cluster.volumes import reader_pod
from fedjob.cluster.volumes.temporary_pod import _why, has_ended, runs

PURPOSE = reader_pod.Purpose("claim", "digits", "u")
RESOURCES = {"limits": {"cpu": 1, "memory": "64Gi", "ephemeral-storage": "1Gi", "nvidia.com/gpu": "1"}}


def test_a_small_reader_is_tried_before_one_like_the_server() -> None:
    server = {"resources": RESOURCES, "livenessProbe": {"tcpSocket": {"port": "grpc"}}}
    template = {
        "metadata": {"annotations": {"owner": "a"}},
        "spec": {"runtimeClassName": "gvisor", "containers": [server]},
    }
    small, _, like = reader_pod.candidates(PURPOSE, "image", template)
    assert small["spec"]["containers"][0]["resources"]["limits"] == {"cpu": "1", "memory": "256Mi"}
    assert like["spec"]["containers"][0]["resources"]["limits"] == {
        "cpu": "1",
        "memory": "64Gi",
        "ephemeral-storage": "1Gi",
    }
    assert "activeDeadlineSeconds" in small["spec"].keys() - like["spec"].keys()
    for pod in (small, like):
        assert (pod["spec"]["runtimeClassName"], pod["metadata"]["annotations"]["owner"]) == ("gvisor", "a")
        assert "exec" in pod["spec"]["containers"][0]["livenessProbe"]


def test_an_edited_annotation_gives_a_reader_no_rights() -> None:
    container = {"securityContext": {"privileged": True}, "envFrom": [{"secretRef": {"name": "a"}}]}
    spec = {"hostNetwork": True, "serviceAccountName": "admin", "initContainers": [container], "containers": [container] * 2,
            "volumes": [{"hostPath": {"path": "/"}}]}  # fmt: skip
    pods = str(reader_pod.candidates(PURPOSE, "image", {"spec": spec}))
    assert [word for word in ("host", "admin", "privileged", "secretRef") if word in pods] == []
    assert reader_pod.recorded({"a": "not json"}, "a") == reader_pod.recorded({"a": "[]"}, "a") == {}


def test_a_reader_beside_a_sidecar_is_judged_by_its_own_container() -> None:
    def pod(own: object, injected: object) -> dict[str, object]:
        statuses = [{"name": "proxy", "state": injected}, {"name": reader_pod.READER, "state": own}]
        return {"status": {"phase": "Running", "containerStatuses": statuses}}

    assert runs(pod({"running": {}}, {"waiting": {"reason": "CrashLoopBackOff"}}), reader_pod.READER)
    assert has_ended(pod({"terminated": {}}, {"running": {}}))
    assert _why(pod({"waiting": {"reason": "ErrImagePull"}}, {"waiting": {"reason": "Other"}})).endswith("ErrImagePull")
