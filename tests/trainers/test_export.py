"""`fedjob export` of a real run, to a real OCI registry and a real MLflow server."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tracemalloc
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import numpy as np
import pytest
from safetensors.numpy import load
from typer.testing import CliRunner

import fedjob
from fedjob.cli.commands import app
from fedjob.model.description import Description
from fedjob.results.export import oci_client
from fedjob.tensors.tree import from_bytes, in_memory, with_layout
from fedjob.transport.objects.tensor_file import write
from harness import boosting, tracker_servers
from harness.kubernetes.kube import until
from harness.kubernetes.processes import Processes
from harness.registry import (
    BASIC,
    HTPASSWD,
    PASSWORD,
    REFRESH_TOKEN,
    USER,
    Action,
    Request,
    proxy,
    pull,
    registry,
    self_signed,
    token_service,
)
from process.conftest import jobs_in

MODEL_BYTES = 16 << 20
SCRIPT = f"""
import numpy as np
import fedjob

fedjob.init({{"w": np.zeros({MODEL_BYTES // 4}, np.float32)}})
while fedjob.is_running():
    w = fedjob.receive().params["w"]
    params = None if fedjob.is_evaluate() else {{"w": w + 1}}
    fedjob.send(fedjob.FLModel(params=params, metrics={{"val/steps": float(w[0]), "recall@5": 0.5}}))
"""
NOWHERE = "oci://127.0.0.1:1/models/m:v1"


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The folder of a complete run: two rounds at two sites."""
    data = tmp_path_factory.mktemp("data")
    secret = [{"name": "HF_TOKEN", "value": "top-secret"}]
    sites = [{"name": "a", "data": "cohort", "dataVersion": "v3"}, {"name": "b", "env": secret}]
    root = tmp_path_factory.mktemp("job")
    for new_job in jobs_in(root):
        job = new_job(SCRIPT, sites, workflow={"rounds": 2, "options": {"evaluate": True}})
        started = job.start("--data", f"cohort={data}")
        assert started.wait(100) == 0, started.story()
        yield next(root.rglob("status.json")).parent


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return self_signed(tmp_path_factory.mktemp("tls"))


@pytest.fixture(autouse=True)
def environment(tmp_path: Path) -> Iterator[None]:
    """An environment without the user's logins, proxies and servers."""
    kept = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "MLFLOW_DISABLE_TELEMETRY": "true"}
    with patch.dict(os.environ, kept, clear=True):
        yield


@pytest.fixture
def basic(tmp_path: Path) -> dict[str, Any]:
    """A registry's `auth` that requires a password."""
    (tmp_path / "htpasswd").write_text(HTPASSWD)
    return {"htpasswd": {"realm": "test", "path": str(tmp_path / "htpasswd")}}


def export(*arguments: str | Path, code: int = 0) -> str:
    """Run the command. Return its output, or its error if it is to fail."""
    done = CliRunner().invoke(app, ["export", *map(str, arguments)], catch_exceptions=False)
    assert done.exit_code == code, done.output
    assert PASSWORD not in done.output
    return done.stderr.splitlines()[-1] if code else done.stdout.strip()


def log_in(file: str = ".docker/config.json", **config: Any) -> None:
    path = Path.home() / file
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(config))


def test_an_artifact_has_the_model_and_its_lineage(run: Path, tmp_path: Path) -> None:
    with registry(tmp_path / "registry") as host:
        printed = json.loads(export(run, f"oci://{host}/models/m:v1", "--plain-http", "--format", "json"))
        manifest, files = pull(f"{host}/models/m:v1", tmp_path / "by-tag")
        assert pull(printed["reference"], tmp_path / "by-digest")[0] == manifest
        assert export(run, f"oci://{host}/models/m:v2", "--plain-http") == printed["reference"]
    assert (tmp_path / "registry" / "docker-registry.log").read_text().count('"POST /v2/') == 4  # each blob once
    assert "| val/steps | 2.000 |" in files["README.md"].decode()
    assert files["model.safetensors"] == (run / "model.safetensors").read_bytes()
    lineage, status = json.loads(files["lineage.json"]), json.loads((run / "status.json").read_text())
    assert lineage == printed["lineage"]
    assert lineage["metrics"] == {"val/steps": 2, "recall@5": 0.5}
    trained = {"rounds": 2, "data": "cohort", "dataVersion": "v3"}
    assert lineage["sites"][0] == {"name": "a", **trained, "trainedOn": [trained]}
    assert manifest["annotations"] == {
        "dev.fedjob.job.name": status["job"]["name"],
        "dev.fedjob.job.uid": status["job"]["uid"],
        "dev.fedjob.job.digest": "sha256:" + hashlib.sha256((run / "job.yaml").read_bytes()).hexdigest(),
        "dev.fedjob.job.environment": "local",
        "dev.fedjob.model.digest": status["model"]["digest"],
        "dev.fedjob.workflow": "FedAvg",
        "dev.fedjob.rounds": "2",
        "dev.fedjob.sites": "a,b",
        "dev.fedjob.data": "a=cohort@v3",
    }
    assert not any(b"top-secret" in content for content in files.values())


def test_a_completed_card_is_valid_for_hugging_face_and_reaches_a_registry(run: Path, tmp_path: Path) -> None:
    from huggingface_hub import ModelCard

    path = Path(export(run, tmp_path / "model"), "README.md")
    card = ModelCard.load(path)
    assert card.data.tags == ["federated-learning", "fedjob"]
    card.data.license = "mit"
    card.save(path)
    with registry(tmp_path / "registry") as host:
        completed = pull(export(run, f"oci://{host}/m:v1", "--plain-http", "--card", path), tmp_path / "one")[1]
        without = pull(export(run, f"oci://{host}/m:v2", "--plain-http", "--no-card"), tmp_path / "two")[1]
    assert completed.pop("README.md") == path.read_bytes()
    assert completed == without


def test_a_tag_keeps_the_completed_card_of_its_model(run: Path, tmp_path: Path) -> None:
    card = Path(export(run, tmp_path / "model"), "README.md")
    card.write_text(card.read_text() + "For research only.")
    other = copied(run, tmp_path)
    (other / "job.yaml").write_text((run / "job.yaml").read_text() + "# changed\n")
    with registry(tmp_path / "registry") as host:
        target = (f"oci://{host}/m:v1", "--plain-http")
        assert export(other, *target) != export(run, *target)  # a generated card is replaced
        completed = export(run, *target, "--card", card)
        assert export(run, *target) == completed
        assert pull(f"{host}/m:v1", tmp_path / "kept")[1]["README.md"] == card.read_bytes()
        card.write_text(card.read_text() + " Not for children.")
        export(run, *target, "--card", card)
        assert pull(f"{host}/m:v1", tmp_path / "replaced")[1]["README.md"] == card.read_bytes()
        said = CliRunner().invoke(app, ["export", str(other), *target]).stderr
        assert f"{host}/m@sha256:{hashlib.sha256(card.read_bytes()).hexdigest()}" in said
        assert b"For research only." not in pull(f"{host}/m:v1", tmp_path / "moved")[1]["README.md"]


@pytest.mark.nightly
def test_a_card_that_another_tool_has_pushed_is_kept(run: Path, tmp_path: Path) -> None:
    with registry(tmp_path / "registry") as host:
        manifest = pull(export(run, f"oci://{host}/m:v1", "--plain-http"), tmp_path / "edited")[0]
        text = b"For research only."
        digest = hashlib.sha256(text).hexdigest()
        manifest["layers"][-1] |= {"digest": f"sha256:{digest}", "size": len(text)}  # with the former annotations
        manifest["annotations"]["notes"] = "long " * 20_000
        (tmp_path / "edited" / digest).write_bytes(text)
        (tmp_path / "edited" / "manifest.json").write_text(json.dumps(manifest))
        options = ["--insecure-policy", "--quiet", "--dest-tls-verify=false"]
        subprocess.run(["skopeo", "copy", *options, f"dir:{tmp_path}/edited", f"docker://{host}/m:v1"], check=True)
        export(run, f"oci://{host}/m:v1", "--plain-http")
        assert pull(f"{host}/m:v1", tmp_path / "pulled")[1]["README.md"] == text


def test_a_login_that_may_only_push_can_export(run: Path, tmp_path: Path) -> None:
    def decide(request: Request) -> Action:
        return (403, {}) if request.method == "GET" else None

    with registry(tmp_path / "registry") as host, proxy(host, decide) as front:
        export(run, f"oci://{front}/m:v1", "--plain-http")
        assert "README.md" in pull(f"{host}/m:v1", tmp_path / "pulled")[1]


def test_an_adapter_comes_with_the_files_of_peft(run: Path, tmp_path: Path) -> None:
    other, model = copied(run, tmp_path), in_memory({"lora.default": np.ones(2)})
    text = Description(adapter={"lora_alpha": 32}, saved={"lora": "lora.default"}).to_json()
    file = write(other / "model.safetensors", with_layout(model, replace(model.layout, description=text)))
    status = json.loads((other / "status.json").read_text())
    status["model"]["digest"] = file.digest
    (other / "status.json").write_text(json.dumps(status))
    with registry(tmp_path / "registry") as host:
        files = pull(export(other, f"oci://{host}/m:v1", "--plain-http"), tmp_path / "pulled")[1]
    assert json.loads(files["adapter_config.json"]) == {"lora_alpha": 32}
    assert load(files["adapter_model.safetensors"])["lora"].tolist() == [1, 1]


def test_trees_come_with_the_file_of_xgboost(run: Path, tmp_path: Path) -> None:
    other, (result, returned) = copied(run, tmp_path), boosting.run(boosting.divided("a", *boosting.table()))
    status = json.loads((other / "status.json").read_text())
    status["model"]["digest"] = write(other / "model.safetensors", from_bytes(result.file)).digest
    (other / "status.json").write_text(json.dumps(status))
    with registry(tmp_path / "registry") as host:
        files = pull(export(other, f"oci://{host}/m:v1", "--plain-http"), tmp_path / "pulled")[1]
    returned["a"].save(tmp_path / "own.json")
    assert files["model.json"] == (tmp_path / "own.json").read_bytes()


def test_a_model_is_never_whole_in_memory(run: Path, tmp_path: Path) -> None:
    export(run, NOWHERE, code=3)  # for its imports
    with registry(tmp_path / "registry") as host:
        tracemalloc.start()
        try:
            export(run, f"oci://{host}/m:v1", "--plain-http")
            assert tracemalloc.get_traced_memory()[1] < MODEL_BYTES * 0.75
        finally:
            tracemalloc.stop()


@pytest.mark.nightly
def test_errors_lead_to_a_private_registry(run: Path, tmp_path: Path, tls: dict[str, str], basic: Any) -> None:
    with registry(tmp_path / "registry", basic, tls=tls) as host:
        target = f"oci://{host}/m:v1"
        assert "set REQUESTS_CA_BUNDLE" in export(run, target, code=3)
        os.environ["REQUESTS_CA_BUNDLE"] = tls["certificate"]
        assert f"found no login, log in with: docker login {host}" in export(run, target, code=3)
        log_in(auths={host: {"auth": BASIC[:-4]}})
        assert "401 authentication required; the stored login is wrong" in export(run, target, code=3)
        log_in(credHelpers={host: "test"})
        with pytest.warns(UserWarning, match="docker-credential-test"):
            assert "docker-credential-test not installed" in export(run, target, code=2)
        program = tmp_path / "docker-credential-test"
        program.write_text(f"#!/bin/sh\necho '{json.dumps({'Username': USER, 'Secret': PASSWORD})}'\n")
        program.chmod(0o755)
        export(run, target)
        log_in(auths={})
        log_in(".config/containers/auth.json", auths={host: {"auth": BASIC}})
        export(run, target)
        os.environ["REGISTRY_AUTH_FILE"] = str(tmp_path / ".docker" / "config.json")
        assert "found no login" in export(run, target, code=3)


@pytest.mark.parametrize("login", [{"auth": BASIC}, {"identitytoken": REFRESH_TOKEN}], ids=["password", "refresh"])
def test_a_token_is_fetched_and_renewed(run: Path, tmp_path: Path, tls: dict[str, str], login: Any) -> None:
    with token_service(tls) as auth, registry(tmp_path / "registry", auth) as host:
        assert "add --plain-http" in export(run, f"oci://{host}/m:v1", code=3)
        assert "found no login" in export(run, f"oci://{host}/m:v1", "--plain-http", code=3)
        log_in(auths={host: login})
        export(run, f"oci://{host}/m:v1", "--plain-http")


def test_a_login_is_not_sent_without_tls(run: Path, tmp_path: Path, tls: dict[str, str]) -> None:
    os.environ["REQUESTS_CA_BUNDLE"] = tls["certificate"]
    with token_service(tls) as auth, registry(tmp_path / "registry", auth, tls=tls) as host:
        log_in(auths={host: {"auth": BASIC}})
        assert "expected HTTPS" in export(run, f"oci://{host}/m:v1", code=3)


def test_a_login_does_not_follow_an_upload_to_another_host(run: Path, tmp_path: Path, basic: Any) -> None:
    with (
        registry(tmp_path / "other", basic) as other,
        registry(tmp_path / "one", basic, host=f"http://{other}") as host,
    ):
        log_in(auths={host: {"auth": BASIC}})
        assert "401 authentication required" in export(run, f"oci://{host}/m:v1", "--plain-http", code=3)


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The pauses between attempts, which take no time."""
    found: list[float] = []
    monkeypatch.setattr(oci_client, "time", SimpleNamespace(sleep=found.append))
    return found


def is_model(request: Request) -> bool:
    return request.size_bytes > MODEL_BYTES


@pytest.mark.sample(1)
@pytest.mark.parametrize("status", [302, 307])
def test_every_request_may_be_redirected(run: Path, tmp_path: Path, tls: Any, basic: Any, status: int) -> None:
    def decide(request: Request) -> Action:
        if not request.path.startswith("/moved/"):
            return status, {"Location": f"/moved{request.path}"}
        request.path = request.path.removeprefix("/moved")
        return None

    os.environ["REQUESTS_CA_BUNDLE"] = tls["certificate"]
    with registry(tmp_path / "registry", basic) as host, proxy(host, decide, tls) as front:
        log_in(auths={front: {"auth": BASIC}})
        export(run, f"oci://{front}/m:v1")
        files = pull(f"{host}/m:v1", tmp_path / "pulled")[1]
    assert files["model.safetensors"] == (run / "model.safetensors").read_bytes()


def test_a_login_does_not_follow_a_redirect_to_another_host(run: Path, tmp_path: Path, basic: Any) -> None:
    seen: list[Request] = []

    def decide(request: Request) -> Action:
        if request.authorization != f"Basic {BASIC}":
            return 401, {"WWW-Authenticate": "Basic"}
        return 307, {"Location": f"http://{other}{request.path}"}

    def challenge(request: Request) -> Action:
        seen.append(request)
        return 401, {"WWW-Authenticate": f'Bearer realm="http://{other}/token"'}

    with registry(tmp_path / "registry") as host, proxy(host, decide) as front:
        log_in(auths={front: {"auth": BASIC}})
        with proxy(host, challenge) as other:
            error = export(run, f"oci://{front}/m:v1", "--plain-http", code=3)
            assert f"it refers to http://{other}, which gets no credentials" in error
        with proxy(host, seen.append) as other:
            (tmp_path / ".netrc").write_text(f"default login {USER} password {PASSWORD}")
            export(run, f"oci://{front}/m:v1", "--plain-http")
        assert "model.safetensors" in pull(f"{host}/m:v1", tmp_path / "pulled")[1]
    assert any(map(is_model, seen))
    assert {request.authorization for request in seen} == {None}


def test_nothing_follows_a_redirect_out_of_tls(run: Path, tmp_path: Path, tls: dict[str, str]) -> None:
    seen: list[Request] = []

    def decide(request: Request) -> Action:
        return (307, {"Location": f"http://{plain}{request.path}"}) if request.method in methods else None

    os.environ["REQUESTS_CA_BUNDLE"] = tls["certificate"]
    with registry(tmp_path / "registry") as host, proxy(host, seen.append) as plain, proxy(host, decide, tls) as front:
        methods = ["PUT"]
        assert f"refers to http://{plain}, expected HTTPS" in export(run, f"oci://{front}/m:v1", code=3)
        methods = ["HEAD"]  # as to a storage without TLS
        export(run, f"oci://{front}/m:v1")
    assert seen == []


@pytest.mark.parametrize("login", [{"auth": BASIC}, {"identitytoken": REFRESH_TOKEN}], ids=["password", "refresh"])
def test_a_login_does_not_follow_a_token_service(run: Path, tmp_path: Path, tls: dict[str, str], login: Any) -> None:
    with token_service(tls) as auth:
        real = auth["token"]["realm"].split("/")[2]
        with proxy(real, lambda request: (307, {"Location": f"http://{real}{request.path}"})) as front:
            auth["token"]["realm"] = f"http://{front}/token"
            with registry(tmp_path / "registry", auth) as host:
                log_in(auths={host: login})
                assert f"{real}, which gets no credentials" in export(run, f"oci://{host}/m:v1", "--plain-http", code=3)


def test_an_export_outlasts_failures(run: Path, tmp_path: Path, tls: dict[str, str], pauses: list[float]) -> None:
    of_first: list[Action] = ["lose", (429, {"Retry-After": "7"})]
    of_model: list[Action] = [(503, {"Retry-After": "30"}), "cut", (502, {"Retry-After": "soon"}), "lose"]
    of_manifest: list[Action] = [(500, {}), None, (500, {}), "lose"]  # read, then written

    def decide(request: Request) -> Action:
        waiting = of_model if is_model(request) else of_manifest if "/manifests/" in request.path else of_first
        return waiting.pop(0) if waiting else None

    os.environ["REQUESTS_CA_BUNDLE"] = tls["certificate"]
    with registry(tmp_path / "registry") as host, proxy(host, decide, tls) as front:
        export(run, f"oci://{front}/m:v1")
        files = pull(f"{host}/m:v1", tmp_path / "pulled")[1]
    assert files["model.safetensors"] == (run / "model.safetensors").read_bytes()
    assert pauses == [1, 7, 30, 2, 4, 8, 1, 1, 2]
    assert (tmp_path / "registry" / "docker-registry.log").read_text().count('"POST /v2/') == 7  # none after "lose"


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("action", "error", "waited"),
    [
        ((503, {}), "503 Service Unavailable; gave up after 6 attempts; export again later", [1, 2, 4, 8, 16]),
        ((429, {"Retry-After": "21600"}), "429 Too Many Requests; it asks to wait 6", []),
        ((413, {}), "the model is one layer", []),
        ((400, {}), "400 Bad Request", []),
        ((307, {}), "307 Temporary Redirect", []),
        ((307, {"Location": "again"}), "redirects more than 5 times", []),
        ((307, {"Location": "https://[::1"}), "refers to an invalid address", []),
    ],
)
def test_a_lasting_failure_ends_an_export(
    run: Path, tmp_path: Path, tls: dict[str, str], pauses: list[float], action: Action, error: str, waited: list[int]
) -> None:
    os.environ["REQUESTS_CA_BUNDLE"] = tls["certificate"]
    with registry(tmp_path / "registry") as host, proxy(host, lambda r: action if is_model(r) else None, tls) as front:
        assert error in export(run, f"oci://{front}/m:v1", code=3)
    assert pauses == waited
    assert "/manifests/" not in (tmp_path / "registry" / "docker-registry.log").read_text()


@pytest.mark.parametrize("registry_uri", ["", "databricks-uc://profile", "uc:http://127.0.0.1:1"])
def test_unity_catalog_is_refused(run: Path, registry_uri: str) -> None:
    os.environ.update(MLFLOW_TRACKING_URI="databricks", DATABRICKS_HOST="http://127.0.0.1:1", DATABRICKS_TOKEN="none")
    os.environ["MLFLOW_REGISTRY_URI"] = registry_uri
    assert "Unity Catalog, which takes only models with a signature" in export(run, "mlflow:a.b.m", code=2)


@pytest.fixture
def mlflow_server(tmp_path: Path) -> Iterator[str]:
    """The address of an MLflow server that also serves artifacts."""
    processes, program = Processes(tmp_path), str(Path(sys.executable).with_name("mlflow"))
    stores = ["--backend-store-uri", f"sqlite:///{tmp_path}/db", "--artifacts-destination", str(tmp_path / "artifacts")]
    without_workers = {"MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false"}
    server = processes.start(program, "server", "--port", "0", "--workers", "1", *stores, environment=without_workers)

    def listening() -> re.Match[str] | None:
        processes.check()
        return re.search(r"running on (http://[\d.:]+) ", (tmp_path / "mlflow.log").read_text())

    try:
        yield until("MLflow to listen", listening, 240)[1]
    finally:
        os.killpg(server.pid, signal.SIGKILL)  # with the child that serves
        server.wait()


@pytest.mark.nightly
@pytest.mark.timeout(400)
def test_a_registered_model_gets_a_version_for_each_run(run: Path, tmp_path: Path, mlflow_server: str) -> None:
    os.environ["MLFLOW_TRACKING_URI"] = mlflow_server
    assert export(run, "mlflow:digits") == export(run, "mlflow:digits") == "models:/digits/1"
    import mlflow  # takes seconds, which the other worker is spared

    client = mlflow.MlflowClient()
    version = client.get_model_version("digits", "1")
    assert version.tags.items() >= {"fedjob.rounds": "2", "fedjob.sites": "a,b", "fedjob.data": "a=cohort@v3"}.items()
    logged = client.get_run(version.run_id)
    assert (logged.info.status, logged.data.metrics) == ("FINISHED", {"val/steps": 2})
    folder = Path(mlflow.artifacts.download_artifacts("models:/digits/1", dst_path=str(tmp_path / "got")))
    assert (folder / "model.safetensors").read_bytes() == (run / "model.safetensors").read_bytes()
    assert json.loads((folder / "lineage.json").read_text())["job"]["digest"] == version.tags["fedjob.job.digest"]

    other = copied(run, tmp_path)
    (other / "job.yaml").write_text((run / "job.yaml").read_text().replace("v3", "v4"))
    unwritable = client.create_experiment("unwritable", str(other / "job.yaml"))
    with patch.dict(os.environ, MLFLOW_EXPERIMENT_NAME="unwritable"):
        assert "Not a directory" in export(other, "mlflow:digits", code=3)
    assert [failed.info.status for failed in client.search_runs([unwritable])] == ["FAILED"]
    assert export(other, "mlflow:digits") == "models:/digits/2"

    def ignore_filters(request: tracker_servers.Request) -> tracker_servers.Reply:
        request.path = re.sub(r"filter=[^&]*", "", request.path)
        return request.sent_to(mlflow_server)

    os.environ["MLFLOW_EXPERIMENT_NAME"] = "on-disk"
    client.create_experiment("on-disk", str(tmp_path / "files"))
    with tracker_servers.serving(ignore_filters) as os.environ["MLFLOW_TRACKING_URI"]:
        assert export(other, "mlflow:letters") == export(other, "mlflow:letters") == "models:/letters/1"

    os.environ.update(MLFLOW_TRACKING_URI=f"http://{USER}:{PASSWORD}@127.0.0.1:1", MLFLOW_HTTP_REQUEST_MAX_RETRIES="0")
    assert "check MLFLOW_TRACKING_URI" in export(run, "mlflow:digits", code=3)


@pytest.mark.nightly
def test_the_best_model_loads_from_mlflow_as_the_final_one_does(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    os.environ["MLFLOW_TRACKING_URI"] = f"sqlite:///{tmp_path}/mlflow.db"
    (tmp_path / "train.py").write_text(SCRIPT)
    best = {"best": {"metric": "val/steps", "goal": "Maximize"}}
    workflow = {"rounds": 2, "options": {"evaluate": False}}  # so that the best model is not the final one
    spec = {"workflow": workflow, "trainer": {"command": ["python", "train.py"]}, "sites": [{"name": "a"}]}
    head = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "best"}}
    reference = export(fedjob.run({**head, "spec": {**spec, "model": best}}).folder, "mlflow:m", "--best")
    import mlflow

    folder = Path(mlflow.artifacts.download_artifacts(reference, dst_path=str(tmp_path / "got")))
    assert [file.name for file in folder.glob("*.safetensors")] == ["model.safetensors"]
    best_bytes = Path("runs/best-01/best.safetensors").read_bytes()
    assert (folder / "model.safetensors").read_bytes() == best_bytes
    card = folder / "README.md"
    assert "| val/steps | 1.000 |" in card.read_text()
    card.write_text(card.read_text() + "For research only.")
    for _ in range(2):
        assert export("runs/best-01", "mlflow:m", "--best", "--card", card) == "models:/m/2"
    second = mlflow.artifacts.download_artifacts("models:/m/2", dst_path=str(tmp_path / "second"))
    assert Path(second, "README.md").read_bytes() == card.read_bytes()
    # Stored exports have the best model under either name, or under both.
    for names in (["model"], ["model", "best"], ["best"]):
        for file in folder.glob("*.safetensors"):
            file.unlink()
        for name in names:
            (folder / f"{name}.safetensors").write_bytes(best_bytes)
        model = {"w": np.zeros(MODEL_BYTES // 4, np.float32)}
        fedjob.load(model, folder)
        assert model["w"][0] == 1


def copied(run: Path, tmp_path: Path) -> Path:
    """Return a copy of a run folder's files, without its folders."""
    (tmp_path / "copy").mkdir()
    for file in filter(Path.is_file, run.iterdir()):
        shutil.copyfile(file, tmp_path / "copy" / file.name)
    return tmp_path / "copy"


@pytest.mark.parametrize(
    ("file", "content", "error"),
    [
        ("model.safetensors", "other", "model.safetensors: has changed since the job wrote it"),
        ("model.safetensors", None, "model.safetensors: No such file"),
        ("status.json", '{"state": "Failed"}', "has no final model: its state is Failed"),
        ("status.json", None, "status.json is missing"),
        ("history.jsonl", None, "history.jsonl: has 0 of 2 rounds"),
        ("job.yaml", "", "job.yaml: empty"),
        ("images.json", "[]", "images.json: damaged"),
    ],
)
def test_a_damaged_run_is_refused(run: Path, tmp_path: Path, file: str, content: str | None, error: str) -> None:
    folder = copied(run, tmp_path)
    if content is None:
        (folder / file).unlink()
    else:
        (folder / file).write_text(content)
    assert error in export(folder, NOWHERE, code=2)


@pytest.mark.parametrize(
    ("arguments", "code", "error"),
    [
        ("registry.example.com/m:v1", 2, "expected oci://HOST/REPOSITORY:TAG"),
        ("oci://127.0.0.1:1/m", 2, "expected oci://HOST/REPOSITORY:TAG"),
        ("oci://127.0.0.1:1/Models:v1", 2, "in lower case"),
        (f"oci://{USER}:{PASSWORD}@127.0.0.1:1/m:v1", 2, "expected no digest, alias or credentials"),
        ("mlflow:it's", 2, "mlflow:NAME with letters"),
        ("mlflow:m", 2, "MLFLOW_TRACKING_URI is not set"),
        ("mlflow:m --plain-http", 2, "only for oci://"),
        (f"{NOWHERE} -n team-a", 2, "expected the name of a job"),
        (NOWHERE, 3, "127.0.0.1:1: Connection refused"),
    ],
)
def test_a_wrong_argument_gets_one_line(run: Path, arguments: str, code: int, error: str) -> None:
    assert error in export(run, *arguments.split(), code=code)


def test_a_missing_library_names_its_extra(run: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    os.environ["MLFLOW_TRACKING_URI"] = "http://127.0.0.1:1"
    monkeypatch.setitem(sys.modules, "mlflow", None)
    assert "pip install 'fedjob[mlflow]'" in export(run, "mlflow:m", code=2)
