"""A package that is installed apart from fedjob adds an aggregation rule and a tracker."""

import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import numpy as np
import pytest
from safetensors.numpy import load_file, save_file
from scipy.stats.mstats import hdmedian

from harness.environments import uv
from harness.sources import ROOT

SITES = ("hospital-a", "hospital-b", "hospital-c")


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("extension")
    source = shutil.copytree(ROOT / "examples" / "extension" / "package", folder / "source")
    uv("pip", "install", "--python", sys.executable, "--no-deps", "--target", folder / "packages", source)
    return folder / "packages"


@pytest.fixture
def fedjob(installed, tmp_path):
    shutil.copytree(ROOT / "examples" / "extension" / "job", tmp_path, dirs_exist_ok=True)

    def run(*words, code=0):
        command = [sys.executable, "-m", "fedjob.cli.main", *words]
        environment = {**os.environ, "PYTHONPATH": f"{installed}:{ROOT / 'runtime'}"}
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


def train_centrally():
    """Return the model and the mean loss of each round, by SciPy's own estimator."""
    generators = [np.random.default_rng(list(site.encode())) for site in SITES]
    xs = [each.normal(size=(200, 3)) for each in generators]
    data = [(x, x @ [1, -2, 0.5] + each.normal(scale=0.1, size=200)) for x, each in zip(xs, generators, strict=True)]
    w, losses = np.zeros(3), []
    for _ in range(5):
        losses.append(np.mean([(x @ w - y) ** 2 for x, y in data]))
        w = np.asarray(hdmedian([w - x.T @ (x @ w - y) / 400 for x, y in data], axis=0))
    losses.append(np.mean([(x @ w - y) ** 2 for x, y in data]))  # the final evaluation
    return w, losses


@pytest.mark.nightly
def test_the_rule_trains_and_the_tracker_gets_each_value_once(fedjob, tmp_path):
    assert "warning" not in fedjob("validate") + fedjob("run")
    assert "0 of them new" in fedjob("track", "runs/extension-01", "--tracker", "sqlite=extension.db")
    model, losses = train_centrally()
    np.testing.assert_allclose(load_file(tmp_path / "runs/extension-01/model.safetensors")["w"], model, rtol=1e-12)
    with closing(sqlite3.connect(tmp_path / "extension.db")) as database:
        rows = database.execute("SELECT value FROM points WHERE site = '' AND name = 'loss' ORDER BY step").fetchall()
    np.testing.assert_allclose(np.ravel(rows), losses, rtol=1e-9)
    assert "(found: sqlite)" in fedjob("track", "runs/extension-01", "--tracker", "other", code=2)


@pytest.mark.security
def test_under_differential_privacy_only_the_server_loads_the_rule(fedjob, tmp_path):
    witness = tmp_path / "loaded.txt"
    (tmp_path / "witness.py").write_text(f"import os\nprint(os.getpid(), file=open({str(witness)!r}, 'a'), flush=True)")
    (tmp_path / "rule.py").write_text("import witness\n" + (tmp_path / "rule.py").read_text())
    save_file({"w": np.zeros(3)}, tmp_path / "start.safetensors")
    noise = "privacy.differential={unit: Site, epsilon: 1, delta: 1.0e-5, clip: 1}"
    fedjob("run", "--set", noise, "--set", "model.initial.path=start.safetensors", "--set", "tracking=[]")
    assert len(set(witness.read_text().split())) == 1
    model = load_file(tmp_path / "runs/extension-01/model.safetensors")["w"]
    assert np.abs(model - train_centrally()[0]).max() > 0.1


DIVERGING = """
import os, pathlib, random, signal
from fedjob.workflows.aggregation import combine, mean
from fedjob.workflows.fedavg import State, start
from fedjob.workflows.peers import Train

def server(peers, state, workflow, options):
    step = random.randrange(10**9)
    updates = peers.ask_all(peers.clients, Train(round=0, params=state.model, meta={"step": step})).all()
    if not pathlib.Path("killed").exists():
        pathlib.Path("killed").touch()
        os.kill(os.getpid(), signal.SIGKILL)
    yield State(1, combine(lambda w: w - step + 1, mean(updates, "params")))
"""
STEPPING = """
import numpy as np, fedjob
fedjob.init({"w": np.zeros(1)})
while fedjob.is_running():
    task = fedjob.receive()
    fedjob.send(fedjob.FLModel(params={"w": task.params["w"] + task.meta["step"]}, meta={"num_examples": 1}))
"""


@pytest.mark.nightly
def test_a_round_whose_task_has_changed_in_a_restart_fails_and_can_start_again(new_job):
    job = new_job(STEPPING, "a", workflow={"type": "Custom", "file": "flow.py", "rounds": 1})
    (job / "flow.py").write_text(DIVERGING)
    assert "sent another task" in job.run(code=1).status["message"]
    assert load_file(job.run("--resume").folder / "model.safetensors")["w"].tolist() == [1]


PACKAGES = {
    "acme/__init__.py": "from .rule import step",
    "acme/rule.py": """
import os, pathlib, signal
calls = []
def step():
    import acme_memory
    calls.append(1)
    acme_memory.total += 10
    if len(calls) == 3 and not pathlib.Path("killed").exists():
        pathlib.Path("killed").touch()
        os.kill(os.getpid(), signal.SIGKILL)
    return len(calls) + acme_memory.total
""",
    "acme_memory.py": "total = 0",
}
LATE_IMPORT = """
from fedjob.workflows.aggregation import combine
def aggregate(model, updates, options):
    import acme
    step = acme.step()
    return combine(lambda w: w + step, model)
"""


@pytest.mark.nightly
@pytest.mark.parametrize("first_line", ["", "import acme"])
def test_the_globals_of_packages_survive_a_killed_server(fedjob, installed, tmp_path, first_line):
    (installed / "acme").mkdir(exist_ok=True)
    for name, text in PACKAGES.items():
        (installed / name).write_text(text)
    (tmp_path / "rule.py").write_text(first_line + LATE_IMPORT)
    assert "StateNotSaved" not in fedjob("run", "--set", "tracking=[]", "--set", "sites=[{name: a}]")
    assert (tmp_path / "runs/extension-01/killed").exists()
    assert load_file(tmp_path / "runs/extension-01/model.safetensors")["w"].tolist() == [11 + 22 + 33 + 44 + 55] * 3


@pytest.mark.nightly
def test_a_cache_that_cannot_be_saved_is_named_with_its_remedy(fedjob, installed, tmp_path):
    (installed / "cached.py").write_text("import itertools; ids = itertools.count()")
    rule = "import cached\ndef aggregate(model, updates, options):\n    next(cached.ids)\n    return model\n"
    remedy = "STATELESS = ['cached']"
    accept = "accept=[{reason: ModelUnchanged}]"
    for text in (rule, rule + remedy):
        (tmp_path / "rule.py").write_text(text)
        output = fedjob("run", "--set", "tracking=[]", "--set", "sites=[{name: a}]", "--set", accept)
        assert (remedy in " ".join(output.split())) == (text == rule)
