"""`fedjob image build` with buildah, a real registry and a private package index; its images in real pods."""

from __future__ import annotations

import base64
import gzip
import json
import os
import shlex
import shutil
import subprocess
import sys
import threading
import zipfile
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import yaml
from safetensors.numpy import load_file

from fedjob_operator import names
from harness.kubernetes.cluster.job_fixture import HOSPITALS, JOB_SECONDS, TEAM, Submitted
from harness.registry import HTPASSWD, registry

pytestmark = pytest.mark.nightly

EXAMPLE = Path(__file__).parents[3] / "examples" / "sentiment"
PASSWORD = "index-password"
JOB = f"""apiVersion: {names.API_VERSION}
kind: FederatedJob
metadata: {{name: own-image}}
spec:
  workflow: {{rounds: 2}}
  trainer: {{command: [python, scripts/train.py]}}
  sites: [{{name: {HOSPITALS[0]}}}]
"""
SCRIPT = """
import json, os, pathlib
import numpy as np
import fedjob, private
from net.large import STEP

assert not os.path.exists("patients.csv") and not os.path.exists(".env")
step = STEP + private.STEP + json.load(open("conf/my defaults.json"))["step"] + int(open("assets/step.csv").read())
fedjob.init({"w": np.zeros(1, np.float32)})
while fedjob.is_running():
    fedjob.send(fedjob.FLModel(params={"w": fedjob.receive().params["w"] + step}))
"""


def fedjob(folder, *words, **variables):
    command = [sys.executable, "-m", "fedjob.cli.main", *map(str, words)]
    environment = {"BUILDAH_ISOLATION": "chroot", **os.environ, **variables}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def base(images):
    """The runtime image, in buildah's store."""
    if not shutil.which("buildah") or subprocess.run(["buildah", "images", images.runtime], check=False).returncode:
        pytest.skip("needs the runtime image in buildah: make images ENGINE=buildah")
    return images.runtime


@pytest.fixture(scope="module")
def storage(tmp_path_factory):
    """The folder of the registry."""
    return tmp_path_factory.mktemp("own-image") / "registry"


@pytest.fixture(scope="module")
def host(cluster, storage):
    """A registry with one name here and on the node, where a second process serves the same folder."""
    with registry(storage) as address:
        config = json.loads((storage / "config.yml").read_text())
        (storage / "node.yml").write_text(json.dumps({**config, "http": {"addr": address}}))
        on_node = cluster.processes[cluster.nodes[0]]
        on_node.start("docker-registry", "serve", str(storage / "node.yml"))
        yield address.replace("127.0.0.1", "localhost")
        on_node.end("docker-registry")


@pytest.fixture
def index(tmp_path):
    """The URL of an index that needs a password, and the paths that it has been asked for."""
    for name, version in (("private", "1"), ("fedjob", "99"), ("numpy", "1.26")):
        (folder := tmp_path / "index" / name).mkdir(parents=True)
        with zipfile.ZipFile(folder / f"{name}-{version}-py3-none-any.whl", "w") as wheel:
            info = f"{name}-{version}.dist-info"
            wheel.writestr(f"{name}.py", "STEP = 10")
            wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
            wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
            wheel.writestr(f"{info}/RECORD", "")
    asked = []

    class Handler(SimpleHTTPRequestHandler):
        def do_GET(self):
            asked.append(self.path)
            known = self.headers["Authorization"] == f"Basic {base64.b64encode(f'me:{PASSWORD}'.encode()).decode()}"
            return super().do_GET() if known else self.send_error(401)

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Handler, directory=tmp_path / "index")) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://me:{PASSWORD}@127.0.0.1:{server.server_port}", asked
        server.shutdown()


@pytest.fixture
def project(tmp_path):
    """A project with a src layout and more code than a job can carry, which only its owner can read."""
    files = {
        "job.yaml": JOB,
        "scripts/train.py": SCRIPT,
        "src/net/large.py": "STEP = 1\n" + "# padding\n" * 30_000,
        "conf/my defaults.json": '{"step": 100}',
        "assets/step.csv": "1000",
        "patients.csv": "name",
        ".env": f"TOKEN={PASSWORD}",
    }
    folder = tmp_path / "my project"
    for name, text in files.items():
        (folder / name).parent.mkdir(0o700, parents=True, exist_ok=True)
        (folder / name).write_text(text)
        (folder / name).chmod(0o600)
    return folder


def run_as_printed(cluster, folder, built):
    """Give the sites only the printed rule, run the printed command, and wait for the job."""
    assert built.returncode == 0, built.stderr[-3000:]
    _, _, rules, *_, command = built.stdout.split("\n\n")
    [rule] = yaml.safe_load(rules)
    before = cluster.admin.get(names.SITE_POLICY, TEAM, "default")["spec"]

    def set_policy(spec):
        patch = json.dumps([{"op": "replace", "path": "/spec", "value": spec}])
        cluster.plane.kubectl("patch", "sitepolicy", "default", "-n", TEAM, "--type=json", "-p", patch)

    set_policy({"rules": [{**rule, "approval": "Automatic"}]})
    try:
        submitted = fedjob(folder, *shlex.split(command)[1:])
        assert submitted.returncode == 0, submitted.stderr
        job = Submitted(cluster, rule["name"].rpartition("-")[0])
        job.complete(2 * JOB_SECONDS)
    finally:
        set_policy(before)
    return job


@pytest.mark.usefixtures("hub", "base")
def test_a_project_runs_from_its_image_which_has_no_credentials(cluster, host, storage, project, index):
    url, asked = index
    (project / "requirements.txt").write_text(f"--extra-index-url {url}\r\nfedjob>=1\r\nprivate\r\n", "utf-16")
    options = ["--include", "assets", "--plain-http", "--kubeconfig", cluster.kubeconfig, "-n", TEAM]
    build = partial(fedjob, project, "image", "build", "job.yaml", f"{host}/own", *options, PIP_INDEX_URL=url)
    first = build()
    assert first.returncode == 0, first.stderr[-3000:]
    assert set(asked) == {"/private/", "/private/private-1-py3-none-any.whl"}

    asked.clear()
    (project / "assets" / "step.csv").write_text("2000")
    job = run_as_printed(cluster, project, build())
    assert not asked, "a change of code has installed the packages again"
    assert load_file(job.run / "model.safetensors")["w"].tolist() == [2 * 2111]
    job.delete()

    blobs = [path.read_bytes() for path in storage.rglob("data") if path.stat().st_size < 2**24]
    pushed = b"".join(gzip.decompress(blob) if blob.startswith(b"\x1f\x8b") else blob for blob in blobs)
    assert b"--extra-index-url" in pushed
    assert PASSWORD not in first.stdout + first.stderr + pushed.decode("latin-1")


def test_a_conflict_with_fedjob_fails_the_build_and_a_refused_push_names_the_login(base, project, index, tmp_path):
    (tmp_path / "htpasswd").write_text(HTPASSWD)
    with registry(tmp_path / "registry", {"htpasswd": {"realm": "test", "path": str(tmp_path / "htpasswd")}}) as host:
        words = ["image", "build", "job.yaml", f"{host}/own", "--base", base, "--plain-http"]
        refused = fedjob(project, *words)
        (project / "requirements.txt").write_text("numpy<2")
        conflict = fedjob(project, *words, PIP_INDEX_URL=index[0])
    assert (refused.returncode, refused.stdout) == (3, ""), refused.stderr
    assert f"buildah login {host}" in refused.stderr.splitlines()[-1]
    assert (conflict.returncode, conflict.stdout) == (1, "")
    assert "numpy>=2" in conflict.stderr.splitlines()[-1]


@pytest.mark.full
@pytest.mark.timeout(3600)
@pytest.mark.usefixtures("hub", "base")
def test_the_language_model_is_tuned_in_pods(cluster, host, tmp_path):
    pytest.importorskip("huggingface_hub")
    sites = json.dumps([{"name": name} for name in HOSPITALS[:2]])
    short = ["workflow.rounds=1", "trainer.env.STEPS=2", "trainer.env.MESSAGES=8", f"sites={sites}"]
    options = ["--plain-http", "--kubeconfig", cluster.kubeconfig, "-n", TEAM, *(f"--set={each}" for each in short)]
    built = fedjob(tmp_path, "image", "build", EXAMPLE / "llm-cluster.yaml", f"{host}/llm", *options)
    job = run_as_printed(cluster, tmp_path, built)
    losses = [each.metrics["eval_loss"] for each in job.records()]
    adapter = load_file(job.run / "model.safetensors")
    job.delete()
    assert losses[-1] < losses[0]
    assert adapter
    assert all("lora" in name for name in adapter)
