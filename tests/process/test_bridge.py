"""`fedjob bridge` in real jobs, with trainers that know only the folder."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import numpy as np
import pytest
import yaml
from safetensors.numpy import load, load_file, save_file

from harness import proc
from harness.patience import wait_until
from harness.sources import ROOT

nightly = pytest.mark.nightly
EXAMPLE = ROOT / "examples" / "r"
GUIDE = ROOT / "docs" / "guides" / "data-scientist" / "other-languages.md"
BRIDGE = ["fedjob", "bridge"]
NO_RESTARTS = {"siteRestarts": 0}
W = np.arange(6, dtype="f4").reshape(2, 3)

SCRIPT = """
import numpy as np
import fedjob

fedjob.init()
while fedjob.is_running():
    received, n = fedjob.receive(), ord(fedjob.get_site_name())
    k = received.keep["k"] + 1 if received.keep else np.ones(1)
    w = (received.params["w"].astype("f8") / 3 + n * k).astype("f4")
    fedjob.send(fedjob.FLModel(params={"w": w}, keep={"k": k}, meta={"num_examples": n}))
"""
SAME_IN_R = """
source("fedjob.R")
task <- read_task()
n <- utf8ToInt(task$site)
k <- if (is.null(task$kept)) 1 else task$kept$k + 1
write_result(task, params = list(w = task$params$w / 3 + n * k), keep = list(k = k), num_examples = n)
"""
SHELL = """
task=$1
finish() {
  cp "$task/params.safetensors" "$task/result.safetensors"
  echo '{"id": "'"${task##*/}"'", "num_examples": '$1'}' > "$task/result.json"
}
"""


def need_r(package="jsonlite"):
    if not shutil.which("Rscript") or subprocess.run(["Rscript", "-e", f"find.package('{package}')"]).returncode:
        pytest.skip(f"R with {package} is not installed: hack/packages r reticulate")


@pytest.fixture
def bridged(new_job):
    """Make a job whose site a runs a command, and whose other sites run SCRIPT."""

    def make(command, others="", shell="", workflow=(), model=(), **spec):
        sites = [{"name": "a", "args": command}, *({"name": n, "args": ["python", "train.py"]} for n in others)]
        if "differential" in spec.get("privacy", {}):
            sites = [site | {"examples": 1000} for site in sites]
        spec |= {"workflow": {"rounds": 1, **dict(workflow)}, "trainer": {"command": ["env"]}}
        if "sh" in command:  # SHELL returns the model as it came
            spec["accept"] = [{"reason": "ModelUnchanged"}]
        job = new_job(SCRIPT, sites, model={"initial": {"path": "w.safetensors"}, **dict(model)}, **spec)
        save_file({"w": W}, job / "w.safetensors")
        shutil.copy(EXAMPLE / "fedjob.R", job.folder)
        (job / "train.R").write_text(SAME_IN_R)
        (job / "train.sh").write_text(f"cd '{job.folder}'{SHELL}{shell}")
        return job

    return make


def bridge_pid(job):
    """Return the process that has locked the folder."""
    return next(pid for pid in proc.pids() if any(
        each.startswith(str(job.folder.parent)) and each.endswith("/a/.lock") for each in proc.descriptors(pid)
    ))  # fmt: skip


def status(shared):
    path = shared / "a" / "status.json"
    return json.loads(path.read_text()) if path.exists() else {}


def next_task(shared, last=Path()):
    return shared / "a" / wait_until(lambda: (name := status(shared).get("task")) != last.name and name)


def finish(task, add=1, **fields):
    save_file({"w": load_file(task / "params.safetensors")["w"] + add}, task / "result.safetensors")
    (task / "result.json").write_text(json.dumps({"id": task.name, "num_examples": 1, **fields}))


@pytest.mark.nightly
def test_the_example_has_the_same_bytes_if_r_is_killed_once(new_job):
    need_r()
    job = new_job("", evaluates_by_default=True, **yaml.safe_load((EXAMPLE / "job.yaml").read_text())["spec"])
    for name in ("fedjob.R", "train.R", "train.py"):
        shutil.copy(EXAMPLE / name, job.folder)
    undisturbed = job.run()
    assert load(undisturbed.model)["beta"] == pytest.approx([-1, 2, -1, 0.5], abs=0.1)
    assert undisturbed.history[-1].metrics["auc"] == pytest.approx(0.88, abs=0.005)
    kill = """if (task$round == 1 && dir.create("killed")) {
      write_tensors(list(beta = 1:4), file.path(task$folder, "result.safetensors"))
      tools::pskill(Sys.getpid(), 9)
    }\n"""
    (job / "train.R").write_text((EXAMPLE / "train.R").read_text().replace("set.seed", f"{kill}set.seed"))
    disturbed = job.run()
    assert disturbed.log("r-clinic").count("the trainer 'Rscript' was killed by signal 9") == 1
    assert disturbed.log("r-clinic").count("starting the trainer") == 6  # the initial model is made once
    assert disturbed.model == undisturbed.model


@nightly
def test_another_systems_trainer_keeps_its_task_over_a_restart_and_no_stale_result_counts(bridged, tmp_path):
    as_in_images = "import sys; sys.modules.update(typer=None, rich=None); from fedjob.cli.main import main; main()"
    job = bridged(["python", "-c", as_in_images, "bridge", "--folder", str(tmp_path)], workflow={"rounds": 2})
    started = job.start()
    first = next_task(tmp_path)
    os.kill(bridge_pid(job), signal.SIGKILL)
    finish(first)
    finish(second := next_task(tmp_path, first), 100, id=first.name)
    again = next_task(tmp_path, second)
    assert "result.json: id is that of another task" in (second / "cancelled").read_text()
    finish(again)
    assert started.wait() == 0, started.story()
    assert np.array_equal(load(started.model)["w"], W + 2)
    assert status(tmp_path)["state"] == "complete"
    assert not list(tmp_path.glob("a/train-*"))


@nightly
@pytest.mark.parametrize("options", [(), ("--resume",)])
def test_a_result_of_another_job_or_attempt_does_not_count(bridged, tmp_path, options):
    job = bridged([*BRIDGE, "--folder", str(tmp_path)], workflow={"rounds": 2})
    started = job.start()
    old = next_task(tmp_path)
    if options:
        finish(old)
        old = next_task(tmp_path, old)
    started.popen.terminate()
    started.wait()
    finish(old, 100)
    started = job.start(*options)
    for _ in range(2 - len(options)):
        finish(old := next_task(tmp_path, old))
    assert started.wait() == 0, started.story()
    assert np.array_equal(load(started.model)["w"], W + 2)


@nightly
@pytest.mark.parametrize(
    "spec",
    [
        {"privacy": {"secureAggregation": "Masks"}},
        {"model": {"exchange": {"params": "Int8Diff", "filters": [{"clip": 1}]}}},
        {"model": {"exchange": {"dtype": "BF16"}}},
        *({"workflow": {"type": name}} for name in ("FedOpt", "Median", "Cyclic", "PeerCyclic", "Swarm", "Gossip")),
    ],
    ids=str,
)
def test_r_gives_the_bytes_of_a_python_script(bridged, spec):
    need_r()
    spec = {**spec, "workflow": {"rounds": 2, **spec.get("workflow", {})}}
    found = bridged([*BRIDGE, "--", "Rscript", "train.R"], "bc", **spec).run()
    assert found.model == bridged(["python", "train.py"], "bc", **spec).run().model


@nightly
def test_the_client_adds_noise(bridged):
    privacy = {"differential": {"unit": "Site", "epsilon": 8, "clip": 0.1}}
    done = bridged([*BRIDGE, "--", "sh", "train.sh"], shell="finish 1", privacy=privacy).run()
    assert 0 < np.abs(load(done.model)["w"] - W).max() < 10


@nightly
@pytest.mark.parametrize(
    ("program", "spec", "message"),
    [
        ("true", {}, "result.json: not found"),
        ("sh", {"shell": "finish 1; exit 3", "failurePolicy": {"siteRestarts": 1}}, "'sh' exited with code 3"),
        ("sh", {"shell": "rm -r $task"}, "only it deletes tasks"),
        ("Rscrpt", {}, "cannot start the trainer 'Rscrpt'"),
        ("true", {"workflow": {"type": "SCAFFOLD"}}, "does not support SCAFFOLD"),
        ("true", {"privacy": {"differential": {"unit": "Record", "epsilon": 8, "batchSize": 10}}}, "support Record"),
    ],
)
def test_the_job_fails_with_the_cause(bridged, program, spec, message):
    job = bridged([*BRIDGE, "--latency-wait", "0", "--", program, "train.sh"], **{"failurePolicy": NO_RESTARTS, **spec})
    assert "Traceback" not in job.run(code=1).log("a")
    assert message in " ".join(job.output.split())


@nightly
@pytest.mark.parametrize("finished", [False, True])
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_restart_uses_only_work_that_was_finished_before_the_signal(bridged, number, finished):
    first = "finish 1; trap 'touch told; exit' TERM" if finished else "trap 'finish 0; touch told; exit' TERM"
    shell = f"if mkdir once; then {first}; sleep 999 & touch ready; wait; else finish 1; touch again; fi"
    job = bridged([*BRIDGE, "--", "sh", "train.sh"], shell=shell)
    started = job.start()
    wait_until((job / "ready").exists)
    os.kill(bridge_pid(job), number)
    assert started.wait() == 0, started.story()
    assert ((job / "again").exists(), (job / "told").exists()) == (not finished, number == signal.SIGTERM)
    assert "BridgeError" not in started.log("a")


@nightly
@pytest.mark.parametrize("restarts", [0, 1])
def test_the_trainer_outlives_a_killed_server_only_if_the_job_does(bridged, restarts):
    shell = "echo $$ >> runs.txt; until [ -e go ]; do sleep 0.05; done; finish 1"
    job = bridged([*BRIDGE, "--", "sh", "train.sh"], shell=shell, failurePolicy={"serverRestarts": restarts})
    started = job.start()
    [pid] = wait_until(lambda: job.lines("runs.txt"))
    started.kill("server")
    if restarts:
        wait_until(lambda: started.log("server").count("site a connected") > 1)
        (job / "go").touch()
    assert started.wait() == 1 - restarts, started.story()
    assert job.lines("runs.txt") == [pid]
    assert not proc.birth(int(pid))


@nightly
def test_a_closed_round_ends_a_trainer_that_ignores_sigterm_and_its_daemon(bridged):
    shell = "if mkdir once; then trap '' TERM; setsid sleep 999 & echo $! > 0; wait; else touch again; sleep 999; fi"
    job = bridged([*BRIDGE, "--", "sh", "train.sh"], "b", shell, {"rounds": 2, "quorum": 1, "close": "Quorum"})
    hold = "    while not os.path.exists(str(received.current_round)): __import__('time').sleep(0.01)\n"
    (job / "train.py").write_text((job / "train.py").read_text().replace("    k =", f"{hold}    k ="))
    started = job.start()
    wait_until((job / "again").exists)
    assert not proc.birth(int((job / "0").read_text()))
    assert [path.read_text() for path in started.folder.rglob("cancelled")] == ["the round has closed\n"]
    (job / "1").touch()
    assert started.wait() == 0, started.story()


@nightly
def test_a_result_may_arrive_after_the_command_has_ended_and_may_decline(bridged, tmp_path):
    options = ["--folder", str(tmp_path), "--latency-wait", "999"]
    job = bridged([*BRIDGE, *options, "--", "sh", "train.sh"], "b", "touch $task/result.json", {"quorum": 1})
    started = job.start()
    task = next_task(tmp_path)
    wait_until(lambda: (task / "result.json").exists() and not proc.children(bridge_pid(job)))
    finish(task, skip="no new patients")
    assert started.wait() == 0, started.story()
    assert started.missing(0) == {"a": "Declined"}


@nightly
@pytest.mark.skipif(os.getuid() != 0, reason="needs root to run the trainer as another user")
def test_a_trainer_of_another_user_needs_only_the_folders_group(bridged):
    with tempfile.TemporaryDirectory() as name:
        os.chown(name, 0, 4242)
        Path(name).chmod(0o2770)
        started = bridged(["sh", "-c", f"umask 077; exec fedjob bridge --folder {name}"]).start()
        command = ["sh", "-ec", f"{SHELL} cat $task/../status.json; finish 1", "sh", next_task(Path(name))]
        subprocess.run(command, user=4242, group=4242, extra_groups=[], check=True)
        assert started.wait() == 0, started.story()


@nightly
def test_r_sees_each_element_in_its_place(tmp_path):
    need_r()
    given = {
        "cube": np.arange(24, dtype="f4").reshape(2, 3, 4),
        "größe": np.array([-(2**40), -1, 2**31]),
        "flag": np.array([True]),
        "none": np.zeros(0, "i4"),
        "round": np.zeros(125_000),  # R prints its size as 1e+06
    }
    save_file(given, tmp_path / "in")
    code = f"""source("{EXAMPLE}/fedjob.R"); x <- read_tensors("in"); stopifnot(x$cube[2, 1, 3] == 14)
    write_result(list(folder = "."), params = x[c("round", setdiff(names(x), "round"))], metrics = list(p = 2e-5))"""
    subprocess.run(["Rscript", "-e", code], cwd=tmp_path, env={**os.environ, "LC_ALL": "C"}, check=True)
    np.testing.assert_equal(load_file(tmp_path / "result.safetensors"), given)
    assert json.loads((tmp_path / "result.json").read_text())["metrics"] == {"p": 2e-5}


def test_r_pools_named_classes_and_learns_that_it_only_evaluates(bridged):
    need_r()
    job = bridged([*BRIDGE, "--", "Rscript", "train.R"], workflow={"rounds": 0})
    (job / "train.R").write_text("""source("fedjob.R"); task <- read_task(); stopifnot(task$evaluate_only)
    p <- rbind(c(flu = 0.7, cold = 0.2, other = 0.1), c(0.2, 0.5, 0.3), c(0.1, 0.6, 0.3), c(0.1, 0.1, 0.8))
    scores <- list(labels = c(0, 1, 2, 2), probabilities = p, case_dice = cbind(liver = c(0.5, NA, 1)))
    write_result(task, scores = scores, num_examples = 4)""")
    [record] = job.run().history
    expected = {"accuracy": 0.75, "auc_flu": 1, "auc_cold": 2 / 3, "dice_liver": 0.75}
    assert {name: record.metrics[name] for name in expected} == pytest.approx(expected)


@nightly
def test_r_sends_coefficients_only_under_their_names(tmp_path):
    need_r()
    code = f"""source("{EXAMPLE}/fedjob.R"); task <- list(folder = "."); beta <- c(age = 1, dose = 2)
    write_result(task, params = as.list(beta)); write_result(task, params = list(beta = beta))"""
    done = subprocess.run(["Rscript", "-e", code], cwd=tmp_path, capture_output=True, text=True)
    assert "averaged by position" in done.stderr
    assert load_file(tmp_path / "result.safetensors") == {"age": 1, "dose": 2}


@nightly
def test_the_guides_script_for_reticulate(bridged):
    need_r("reticulate")
    job = bridged(["Rscript", "train.R"], workflow={"rounds": 2})
    [script] = [each for each in re.findall(r"```r\n(.*?)```", GUIDE.read_text(), re.S) if "reticulate" in each]
    (job / "train.R").write_text(f"rows <- iris; train <- function(w, rows) w + rbind(0:2, 3:5)\n{script}")
    assert np.array_equal(load(job.run().model)["w"], 3 * W)
