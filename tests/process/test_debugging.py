"""A script's crash, the code after its loop, and `fedjob run --debug`."""

import signal
import subprocess
import sys

import pytest

from harness.patience import PATIENCE_SECONDS

LOOP = """
import numpy as np
import fedjob

model = {"w": np.zeros(4, np.float32)}
fedjob.init(model)
while fedjob.is_running():
    fedjob.receive(into=model)
    %s
    model["w"] += 1
    fedjob.send(fedjob.FLModel(params=model, meta={"num_examples": 10}))
"""
TRAINS = LOOP % 'model["w"] += 1'
ONE_ROUND = {"workflow": {"rounds": 1}}
NIGHTLY = pytest.mark.nightly


@pytest.mark.sample(1)
@pytest.mark.parametrize("options", [(), ("--debug",), pytest.param(("--sites", "3"), marks=NIGHTLY)])
def test_a_crash_prints_one_traceback_with_the_users_file(new_job, options):
    job = new_job(LOOP % '{}["label"]', "ab", failurePolicy={"siteRestarts": 1}, **ONE_ROUND)
    job.run(*options, code=1)
    assert job.output.count("Traceback") == 1
    assert f'Traceback (most recent call last):\n  File "{job / "train.py"}", line 10' in job.output
    assert job.output.partition("\nfailed: ")[0].count("KeyError") == 1
    if "--debug" in options:
        (job / "train.py").write_text(TRAINS)
        assert job.run("--debug", "--resume").history[0].contributors == ("a", "b")


def test_a_script_that_starts_nowhere_stops_a_run_from_python_early(new_job):
    job = new_job("def broken(:", "ab", **ONE_ROUND)
    assert job.python("-c", "import fedjob; fedjob.run('job.yaml')").wait(PATIENCE_SECONDS) == 1
    assert job.output.count('train.py", line 2\n    def broken(:') == 1
    assert "the script starts at no site; a, b: SyntaxError" in job.output


@NIGHTLY
@pytest.mark.parametrize("script", ['{}["label"]', LOOP % '{}["label"]'], ids=["before init", "after init"])
def test_ranks_that_crash_together_print_one_traceback(new_job, script):
    trainer = {"command": ["python", "train.py"], "processesPerNode": 2}
    job = new_job(script, "a", trainer=trainer, failurePolicy={"siteRestarts": 0}, **ONE_ROUND)
    job.run(code=1)
    assert job.output.count("Traceback") == 1, job.output
    assert job.output.count('train.py", line') == 1, job.output
    assert "\nKeyError: 'label'\n" in job.output
    assert "ChildFailedError" not in job.output


PREDICTS = """
import os, time
while not os.path.exists(f"go-{fedjob.get_site_name()}"):
    time.sleep(0.05)
fedjob.log("late", 1.0)
"""


@pytest.mark.nightly
def test_a_run_waits_for_code_after_the_loop_until_ctrl_c(new_job, until):
    job = new_job(TRAINS + PREDICTS, "ab", **ONE_ROUND)
    run = job.start()
    until(lambda: "waiting for the code after the loop at a, b; Ctrl-C" in job.output)
    (job / "go-a").touch()
    until(lambda: "late" in (run.folder / "metrics.jsonl").read_text())
    run.popen.send_signal(signal.SIGINT)
    assert run.wait() == 0, run.story()
    assert "the job's result is kept" in job.output
    assert run.status["state"] == "Complete"


ENDINGS = """
import atexit, concurrent.futures, multiprocessing, threading, time
site = fedjob.get_site_name()
if site == "slow":
    time.sleep(30)
    fedjob.log("late", 1.0)
if site == "thread":
    threading.Thread(target=time.sleep, args=(600,)).start()
if site == "pool":
    concurrent.futures.ThreadPoolExecutor().submit(time.sleep, 600)
if site == "handler":
    atexit.register(time.sleep, 600)
if site == "child":
    multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,)).start()
"""


@NIGHTLY
@pytest.mark.parametrize("options", [(), ("--sites", "5")])
def test_a_run_waits_for_a_slow_script_but_not_for_an_exit_that_hangs(new_job, options):
    hanging = ["child", "handler", "pool", "thread"]
    job = new_job(TRAINS + ENDINGS, ["slow", *hanging], **ONE_ROUND)
    run = job.run(*options)
    assert "late" in (run.folder / "metrics.jsonl").read_text()
    assert not run.status.get("warnings")
    assert "had finished, but a thread, child process or exit handler still ran" in job.output
    assert "ended with" not in job.output
    assert all("ExitTimeout" in run.log(site) for site in hanging)


OWN_STATE = """
import atexit, os, random, sys
import numpy as np
import fedjob, helper, rich

random.seed(sys.argv[1])
np.random.seed(int(os.environ["SEED"]))
atexit.register(lambda: print("leaving", sys.argv[1], helper.calls))
model = {"w": np.zeros(7)}
fedjob.init(model)
while fedjob.is_running():
    fedjob.receive(into=model)
    import helper
    helper.calls += 1
    rich.seen.append(os.environ["SEED"])
    with open("rounds.txt", "a") as file:
        file.write(sys.argv[1])
    sizes = [os.path.getsize(path) for path in ("rounds.txt", os.environ["FEDJOB_DATA"])]
    model["w"] += [random.random(), np.random.rand(), helper.calls, len(rich.seen), hash("age") % 99, *sizes]
    fedjob.log("calls", helper.calls)
    helper.stop()
    fedjob.send(fedjob.FLModel(params=model, meta={"num_examples": int(os.environ["SEED"])}))
"""


def test_debug_stops_at_breakpoints_and_gives_the_model_of_a_normal_run(new_job):
    sites = [
        {"name": name, "args": [name * seed], "data": name, "env": [{"name": "SEED", "value": str(seed)}]}
        for seed, name in enumerate("ab", start=1)
    ]
    job = new_job("", sites, workflow={"rounds": 2})
    (job / "train.py").write_text(OWN_STATE)
    (job / "helper.py").write_text("calls = 0\ndef stop():\n    breakpoint()\n    return\n")
    (job / "rich.py").write_text("seen = []")  # hides a package that the server has imported
    data = ["--data", "a=train.py", "--data", "b=helper.py"]

    def run(*options, typed=""):
        command = [sys.executable, "-P", "-m", "fedjob.cli.main", "run", *data, *options]
        done = subprocess.run(
            command, cwd=job.folder, input=typed, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    run("--set", "trainer.env.PYTHONBREAKPOINT=0")
    shown = run("--debug", typed="p calls * 111\ncontinue\n" * 4)

    normal, debugged = job / "runs/job-01", job / "runs/job-02"
    assert (debugged / "model.safetensors").read_bytes() == (normal / "model.safetensors").read_bytes()
    assert shown.count(f"> {job / 'helper.py'}(") == 4, "the original, in which an editor has its breakpoints"
    assert shown.count("(Pdb) 111") == shown.count("(Pdb) 222") == 2
    assert "--- site b ---\nleaving bb 2\n" in shown
    assert (debugged / "logs/a.log").read_text().endswith("leaving a 2\n")
    assert sorted(value["round"] for value in job.seen("runs/job-02/metrics.jsonl")) == [0, 0, 1, 1]


@NIGHTLY
def test_a_breakpoint_in_a_normal_run_names_the_option(new_job):
    job = new_job(LOOP % "breakpoint()", "a", failurePolicy={"siteRestarts": 0}, **ONE_ROUND)
    job.run(code=1)
    assert "to stop at a breakpoint, add --debug" in job.output
