"""`fedjob download`, `fedjob export` and `fedjob report`, from the volume of a job's server."""

from __future__ import annotations

import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, COMPLETE, Fedjob, place, started
from fedjob.telemetry.records import (
    HISTORY_FILE,
    STATUS_FILE,
    FinalModel,
    JobRef,
    RoundRecord,
    Status,
    append,
    write_status,
)
from fedjob.transport.objects.tensor_file import file_digest
from fedjob_operator import names
from fedjob_operator.names import SERVER
from harness.kubernetes.fake_kubelet import KubeletPort
from harness.registry import pull, registry
from harness.reports import write_job, write_run

pytestmark = pytest.mark.timeout(CLI_SECONDS)


@pytest.fixture
def volume(tmp_path: Path, node: KubeletPort) -> Path:
    """The server's volume, with a run folder and a model of one megabyte."""
    folder = tmp_path / "volume"
    run = folder / "run"
    run.mkdir(parents=True)
    (run / "model.safetensors").write_bytes(random.Random(7).randbytes(1_000_003))
    append(run / HISTORY_FILE, RoundRecord(0, contributors=("a",), metrics={"accuracy": 0.75}))
    model = FinalModel(file_digest(run / "model.safetensors"), 1_000_003)
    write_status(
        run / STATUS_FILE, Status(job=JobRef("digits"), state="Complete", metrics={"accuracy": 0.75}, model=model)
    )
    node.folders[names.STATE_FOLDER] = folder
    return folder


def finished(kubelet: Any, admin: Any, job: Any, namespace: str, digest: str) -> None:
    """Complete the job, with a final model in its status."""
    kubelet.end(kubelet.run(SERVER, 1)[0], 0, COMPLETE)
    job.wait("Complete", "True", "RoundsCompleted")
    status = {"model": {"digest": digest, "size": 1_000_003}}
    admin.patch(names.FEDERATED_JOB, namespace, job.name, {"status": status}, "/status")


class Hands:
    """Runs each pod that reads a volume, like a scheduler and a kubelet. pods: all such pods so far.

    mount: called with each pod before it runs.
    """

    def __init__(self, admin: Any, namespace: str, role: str = "reader", mount: Any = lambda _: None) -> None:
        self._mount = mount
        self.pods: list[Any] = []
        self._admin, self._namespace, self._role = admin, namespace, role
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._work)

    def __enter__(self) -> Hands:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _work(self) -> None:
        while not self._stop.wait(0.2):
            for pod in self._admin.list(names.POD, self._namespace, f"{names.ROLE_LABEL}={self._role}"):
                if pod["metadata"]["uid"] not in [known["metadata"]["uid"] for known in self.pods]:
                    self.pods.append(pod)
                    self._mount(pod)
                    place(self._admin, self._namespace, pod, "reader")


def test_a_finished_jobs_model_is_downloaded_despite_cut_connections(
    admin: Any, start_operator: Any, submit: Any, kubelet: Any, scientist: Any, fedjob: Fedjob, node: KubeletPort, volume: Path,
    namespace: str, tmp_path: Path,
) -> None:  # fmt: skip
    tolerated = {"key": "example.com/pool", "operator": "Exists"}
    allowed = {"nodeLabels": {"example.com/pool": ["servers"]}, "tolerations": [tolerated]}
    start_operator("--image-pull-secrets", "registry", "--server-bounds", json.dumps(allowed))
    there = {"nodeSelector": {"example.com/pool": "servers"}, "tolerations": [tolerated]}
    job, model = submit(server={"scheduling": there}), volume / "run" / "model.safetensors"
    finished(kubelet, admin, job, namespace, file_digest(model))
    node.cut_after = [300_000, 5, 400_000]
    with Hands(admin, namespace) as hands:
        done = fedjob("download", "digits", "-o", "got.safetensors")
    assert done.stdout == "got.safetensors\n"
    assert (tmp_path / "got.safetensors").read_bytes() == model.read_bytes()
    assert not list(tmp_path.glob(".*.part"))
    offsets = [int(command[-1]) for command in node.commands]
    assert offsets == [0, 299_992, 299_992, 699_984]
    (pod,) = hands.pods
    assert pod["spec"]["imagePullSecrets"] == [{"name": "registry"}]
    assert pod["spec"]["nodeSelector"] == there["nodeSelector"]
    assert tolerated in pod["spec"]["tolerations"]
    (mounted,) = pod["spec"]["volumes"]
    assert mounted["persistentVolumeClaim"]["readOnly"] is True
    assert pod["metadata"]["ownerReferences"][0]["uid"] == job.raw["metadata"]["uid"]
    left = admin.list(names.POD, namespace, f"{names.ROLE_LABEL}=reader")
    assert [p["metadata"]["name"] for p in left if "deletionTimestamp" not in p["metadata"]] == []
    assert fedjob("download", "digits", "-o", "got.safetensors").stderr == "got.safetensors already has this model\n"
    (tmp_path / "got.safetensors").write_bytes(b"mine")
    assert "--force" in fedjob("download", "digits", "-o", "got.safetensors", code=2).stderr


def test_a_model_with_the_wrong_digest_is_discarded(
    admin: Any, shared_operator: Any, submit: Any, kubelet: Any, scientist: Any, fedjob: Fedjob, node: KubeletPort, volume: Path,
    namespace: str, tmp_path: Path,
) -> None:  # fmt: skip
    finished(kubelet, admin, submit(), namespace, "0" * 64)
    with Hands(admin, namespace):
        refused = fedjob("download", "digits", code=3)
    assert "the job's status " + "0" * 64 in refused.stderr
    assert not list(tmp_path.glob("*.safetensors"))
    assert not list(tmp_path.glob(".*.part"))


def test_a_report_is_built_from_a_running_servers_volume(
    admin: Any, shared_operator: Any, submit: Any, kubelet: Any, scientist: Any, fedjob: Fedjob, node: KubeletPort, volume: Path,
    namespace: str, tmp_path: Path,
) -> None:  # fmt: skip
    started(admin, kubelet, submit(), namespace)
    assert fedjob("report", "digits").stdout == "digits.html\n"
    page = (tmp_path / "digits.html").read_text()
    assert page.startswith("<!doctype html>")
    assert "0.75" in page
    local = write_job(write_run(tmp_path / "local" / "digits", rounds=1, steps=1), {"rounds": 1}, {"ONLY_HERE": "1"})
    compared = fedjob("report", "digits", str(local)).stdout
    assert "digits (cluster)" in compared
    assert "trainer.env.ONLY_HERE" in compared
    assert admin.list(names.POD, namespace, f"{names.ROLE_LABEL}=reader") == []


@pytest.mark.nightly
def test_exports_of_one_job_at_once_share_its_download(
    admin, shared_operator, submit, kubelet, scientist, fedjob, node, volume, namespace, tmp_path
):
    job, model = submit(), volume / "run" / "model.safetensors"
    finished(kubelet, admin, job, namespace, file_digest(model))
    targets = [tmp_path / name for name in ("one", "two", "three")]
    with Hands(admin, namespace), ThreadPoolExecutor() as pool:
        list(pool.map(lambda target: fedjob("export", "digits", str(target)), targets))
    assert {(target / model.name).read_bytes() for target in targets} == {model.read_bytes()}
    assert sum(command[-2].endswith(model.name) for command in node.commands) == 1


@pytest.mark.nightly
def test_a_jobs_model_is_exported_with_its_images(
    admin: Any, shared_operator: Any, submit: Any, kubelet: Any, scientist: Any, fedjob: Fedjob, node: KubeletPort, volume: Path,
    namespace: str, tmp_path: Path,
) -> None:  # fmt: skip
    job, model = submit(), volume / "run" / "model.safetensors"
    finished(kubelet, admin, job, namespace, file_digest(model))
    with Hands(admin, namespace), registry(tmp_path / "registry") as host:
        assert "add --plain-http" in fedjob("export", "digits", f"oci://{host}/digits:v1", code=3).stderr
        done = fedjob("export", "digits", f"oci://{host}/digits:v1", "--plain-http")
        manifest, files = pull(done.stdout.strip(), tmp_path / "pulled")
    assert files["model.safetensors"] == model.read_bytes()
    assert sum(command[-2].endswith(model.name) for command in node.commands) == 1
    found, notes = admin.get(names.FEDERATED_JOB, namespace, "digits"), manifest["annotations"]
    assert notes["dev.fedjob.job.environment"] == "cluster"
    assert notes["dev.fedjob.image.server"] == found["status"]["server"]["image"]
    assert notes["dev.fedjob.image.trainer"] == found["spec"]["trainer"].get("image", found["status"]["runtimeImage"])
