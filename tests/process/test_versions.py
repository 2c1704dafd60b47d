"""Scripts and servers of different versions work together: images are upgraded one by one."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import load_file

from fedjob.api import Exchange, FederatedJob, config
from harness import releases

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[2]
SCRIPT = """
import sys, numpy as np, fedjob
assert fedjob.__file__.startswith(sys.argv[1]), fedjob.__file__
size = int(sys.argv[2])
fedjob.init(dict.fromkeys(["w", "tied"], np.zeros(size, np.float32)))
while fedjob.is_running():
    model = fedjob.receive()
    fedjob.log("seen", float(model.params["w"][0]))
    params = dict.fromkeys(["w", "tied"], model.params["tied"] + 1)
    assert fedjob.send(fedjob.FLModel(params=params, metrics={"score": 1.0}))
"""


@pytest.fixture(scope="module")
def runtimes(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Where each version's package is."""
    trees = {release: releases.unpack(release, tmp_path_factory.mktemp(release)) for release in releases.RELEASES}
    return {version: tree / "runtime" for version, tree in {**trees, "now": ROOT}.items()}


@pytest.mark.rotate(6)
@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "size", [pytest.param(10, marks=pytest.mark.nightly), 1 << 20], ids=["small model", "in chunks"]
)
@pytest.mark.parametrize(
    ("server", "client"), [pair for each in releases.RELEASES for pair in (("now", each), (each, "now"))]
)
def test_a_script_works_with_a_server_of_another_version(
    server: str, client: str, size: int, runtimes: dict[str, Path], tmp_path: Path
) -> None:
    (tmp_path / "train.py").write_text(SCRIPT)
    job = {
        "apiVersion": "fedjob.dev/v1alpha1",
        "kind": "FederatedJob",
        "metadata": {"name": "mixed"},
        "spec": {
            "workflow": {"rounds": 3},
            "trainer": {
                "command": ["python", "train.py", str(runtimes[client]), str(size)],
                "env": [{"name": "PYTHONPATH", "value": str(runtimes[client])}],
            },
            "sites": [{"name": "a"}, {"name": "b"}],
        },
    }
    (tmp_path / "job.json").write_text(json.dumps(job))
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.json"]
    environment = {**os.environ, "PYTHONPATH": str(runtimes[server])}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    [model] = (tmp_path / "runs").glob("mixed-*/model.safetensors")
    for name in ("w", "tied"):
        assert np.array_equal(load_file(model)[name], np.full(size, 3, np.float32))


SWARM = """
import numpy as np, fedjob
fedjob.init({"w": np.zeros(1 << 19, np.float32)})
while fedjob.is_running():
    model = fedjob.receive()
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + ord(fedjob.get_site_name())}))
"""


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("server", "older", "peers"),
    [
        ("now", "a", "Relay"),
        pytest.param("now", "a", "Direct", marks=pytest.mark.nightly),
        pytest.param("now", "abc", "Relay", marks=pytest.mark.nightly),
        pytest.param("20a10a60", "", "Relay", marks=pytest.mark.nightly),
    ],
)
def test_a_swarm_with_an_earlier_release_runs_and_says_that_it_is_not_encrypted(
    server, older, peers, runtimes, tmp_path
):
    def site(name):
        return {
            "name": name,
            "env": [{"name": "PYTHONPATH", "value": str(runtimes["20a10a60" if name in older else "now"])}],
        }

    (tmp_path / "train.py").write_text(SWARM)
    workflow = {"type": "Swarm", "rounds": 3, "quorum": 3, "options": {"peers": peers}}
    spec = {
        "workflow": workflow,
        "trainer": {"command": ["python", "train.py"]},
        "sites": [site(name) for name in "abc"],
    }
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "mixed"}, "spec": spec}
    (tmp_path / "job.json").write_text(json.dumps(job))
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.json"]
    environment = {**os.environ, "PYTHONPATH": str(runtimes[server])}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    [run] = (tmp_path / "runs").glob("mixed-*")
    assert np.unique(load_file(run / "model.safetensors")["w"]).tolist() == [3 * ord("b")]
    if server == "now":
        warnings = json.loads((run / "status.json").read_text())["warnings"]
        assert {site for each in warnings if each["reason"] == "NotEncrypted" for site in each["sites"]} == set("abc")
    for name in set("abc") - set(older):  # the earlier command keeps no audit log
        assert "NotEncrypted" in (run / (f"audit/{name}.jsonl" if server == "now" else f"logs/{name}.log")).read_text()


def test_an_older_script_refuses_int8_updates_by_name(runtimes: dict[str, Path], tmp_path: Path) -> None:
    site = config.SiteConfig(
        job="j", uid="u", attempt=1, trust_domain="d", site="a", sites=("a",), workflow={}, server="", server_name="",
        tls=tmp_path, work=tmp_path, server_lost_seconds=1, **config.exchanged(Exchange(params="Int8Diff")),
    )  # fmt: skip
    config.write(path := tmp_path / "a.json", site)
    environment = {**os.environ, "PYTHONPATH": str(runtimes["b3ed821"]), config.CONFIG_VARIABLE: str(path)}
    command = [sys.executable, "-c", "import fedjob; fedjob.init()"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert "cannot read int8_diff, which fedjob" in done.stderr


def test_an_older_server_refuses_a_site_that_only_evaluates(runtimes: dict[str, Path], tmp_path: Path) -> None:
    sites = [{"name": "a"}, {"name": "b", "evaluateOnly": True}]
    spec = {"workflow": {"rounds": 1}, "trainer": {"command": ["true"]}, "sites": sites}
    job = FederatedJob(api_version="fedjob.dev/v1alpha1", kind="FederatedJob", metadata={"name": "j"}, spec=spec)
    server = config.ServerConfig(
        job=job, uid="u", attempt=1, trust_domain="d", listen="127.0.0.1:0", tls=tmp_path, run=tmp_path, state=tmp_path
    )
    config.write(path := tmp_path / "server.json", server)
    environment = {**os.environ, "PYTHONPATH": str(runtimes[releases.V0_4])}
    command = [sys.executable, "-m", "fedjob.server", str(path)]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "evaluateOnly" in done.stderr
