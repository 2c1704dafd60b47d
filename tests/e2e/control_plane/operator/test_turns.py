"""Jobs that compete for a real ResourceQuota take turns."""

from __future__ import annotations

import json

import pytest

from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER, Kind

QUOTA = Kind("ResourceQuota", "", "v1", "resourcequotas")
TRAINER = {"files": {"train.py": "print()"}, "resources": {"limits": {"nvidia.com/gpu": "1"}}}


@pytest.mark.nightly
def test_a_job_gives_back_the_last_gpu_until_another_job_has_ended(
    admin, namespace, start_operator, submit, kubelet, until
):
    def play_kubelet():
        """Start and remove pods; return the job of each client."""
        kubelet.bury()
        for pod in (*kubelet.live(SERVER), *kubelet.live(CLIENT)):
            if pod["status"]["phase"] == "Pending" and "deletionTimestamp" not in pod["metadata"]:
                kubelet.start(pod)
        return sorted(pod["metadata"]["labels"][names.JOB_LABEL] for pod in kubelet.live(CLIENT))

    admin.create(QUOTA, namespace, "gpus", spec={"hard": {"requests.nvidia.com/gpu": "3"}})
    until("the quota to be counted", lambda: admin.get(QUOTA, namespace, "gpus")["status"].get("used"))
    start_operator()
    submit("first", trainer=TRAINER)
    until("the first job's scripts", lambda: play_kubelet() == ["first"] * 2)

    second = submit("second", trainer=TRAINER)
    until(
        "the second job to wait",
        lambda: play_kubelet() and second.condition("SitesAvailable") == ("False", "BackingOff"),
        120.0,
    )
    until("the second job's pods to go", lambda: play_kubelet() == ["first"] * 2 and len(kubelet.live(SERVER)) == 1)
    assert second.status["state"] == "WaitingForSite"
    assert "job first is using the resources" in json.dumps(second.status["conditions"])

    kubelet.end(kubelet.live(SERVER)[0], 0, json.dumps({"reason": "RoundsCompleted", "message": ""}))
    for pod in kubelet.live(CLIENT):
        kubelet.end(pod, 0)
    until("the second job's scripts", lambda: play_kubelet() == ["second"] * 2)
    second.wait("SitesAvailable", "True", "Available")
