"""A script fails in the middle of a job. The operator, the server and the scripts are real processes."""

import contextlib

import pytest
import yaml

import fedjob as library
from e2e.control_plane.operator.cli.conftest import CLI_SECONDS
from e2e.control_plane.operator.conftest import TheJob, sites_of
from e2e.control_plane.operator.test_reports import report_of
from fedjob.local.ports import reserve_port
from fedjob_operator import names
from harness.kubernetes import pod_processes
from harness.kubernetes.kube import until

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(2 * CLI_SECONDS)]

# The second site fails in the third round, unless its process has begun there.
SCRIPT = """
import numpy as np, fedjob
fedjob.init({"w": np.zeros(4, np.float32)})
letter, has_trained = fedjob.get_site_name()[0], False
while (model := fedjob.receive()) is not None:
    if has_trained and (letter, model.current_round) == ("b", 2):
        raise SystemExit(3)
    has_trained = True
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] * np.float32(0.7) + np.float32(ord(letter))}))
"""


class Scripts:
    """A process for each pod of a script, which ends with that pod."""

    def __init__(self, kubelet, stack, folder, server):
        self._kubelet = kubelet
        self._stack = stack
        self._folder = folder
        self._server = server
        self.processes = {}

    def until(self, what, holds):
        """Start and end processes as a kubelet does, until a condition holds."""
        until(what, lambda: self._sync() or holds(), CLI_SECONDS)

    def _sync(self):
        live = {pod["metadata"]["name"]: pod for pod in self._kubelet.live(names.CLIENT)}
        for name, pod in live.items():
            if "deletionTimestamp" in pod["metadata"]:
                continue
            if name not in self.processes:
                self._kubelet.start(pod)
                arguments = self._kubelet.kube, pod, self._folder / name, "-c", SCRIPT
                self.processes[name] = self._stack.enter_context(pod_processes.running(*arguments, server=self._server))
            elif (code := self.processes[name].poll()) is not None:
                self._kubelet.end(pod, code)
        for name, process in self.processes.items():
            if name not in live or "deletionTimestamp" in live[name]["metadata"]:
                process.kill()
        self._kubelet.bury()


def test_a_job_waits_without_pods_for_a_failed_script_and_ends_with_the_bytes_of_a_local_run(
    admin, namespace, start_operator, kubelet, scientist, fedjob, job_file, tmp_path
):
    document = yaml.safe_load(job_file.read_text())
    document["spec"]["workflow"]["rounds"] = 5
    job_file.write_text(yaml.safe_dump(document))
    (tmp_path / "train.py").write_text(SCRIPT)
    operator = start_operator("--server-idle-seconds=1")
    fedjob("submit", "job.yaml", "--set", "failurePolicy.siteRestarts=0")
    job, address = TheJob(admin, namespace, "digits"), f"127.0.0.1:{reserve_port()}"

    [pod] = kubelet.run(names.SERVER, 1)
    volume = tmp_path / ".volume"
    config = {"listen": address, "report": report_of(operator, job).model_dump()}
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(pod_processes.running(admin, pod, volume, "-m", "fedjob.server", **config))
        scripts = Scripts(kubelet, stack, volume, address)
        scripts.until("both scripts", lambda: len(scripts.processes) == 2)
        # Until this report, the operator takes a failure for one before the first round, and stops the idle server.
        until("the server's report of a round", lambda: "runningTime" in job.status, CLI_SECONDS)
        scripts.until("the wait", lambda: job.status["state"] == "SiteUnavailable")
        scripts.until("the other site to give up its pod", lambda: not kubelet.live(names.CLIENT))
        shown = fedjob("status", "digits").stdout
        print(shown)  # noqa: T201 - shown when the test fails
        assert "`fedjob resume JOB`" in " ".join(shown.split())
        assert job.status["outage"]["sites"] == [sites_of(namespace)[1]]
        fedjob("resume", "digits")
        scripts.until("the job's end", lambda: server.poll() is not None)
    assert server.returncode == 0, (volume / "log").read_text()
    assert len(scripts.processes) == 4, "each site has started twice"

    local = library.run(job_file, runs=tmp_path / "runs")
    [model] = volume.glob("run/**/model.safetensors")
    assert model.read_bytes() == (local.folder / "model.safetensors").read_bytes()
