"""Ctrl-C stops a local run even if it arrives where Python ignores exceptions."""

import pytest

SCRIPT = """
import numpy as np
import fedjob

model = {"w": np.zeros(2)}
fedjob.init(model)
while fedjob.is_running():
    fedjob.receive(into=model)
    model["w"] += 1
    fedjob.send(fedjob.FLModel(params=model))
"""
PRESS = """
import os, signal, sys
from pathlib import Path

def press():
    if list(Path("runs").glob("*/logs")) and not Path("pressed").exists():
        Path("pressed").touch()
        signal.raise_signal(signal.SIGINT)

class Finalized:
    def __del__(self):
        press()

def press_and_catch():
    try:
        press()
    except BaseException:
        pass

def when_opening_a_log(action):
    sys.addaudithook(lambda event, args: event == "open" and str(args[0]).endswith(".log") and action())
"""
PLACES = {
    "fork hook": "os.register_at_fork(after_in_parent=press)",
    "finalizer": "when_opening_a_log(Finalized)",
    "library": "when_opening_a_log(press_and_catch)",
}
COMMAND = """
from fedjob.cli.main import main
sys.argv = ["fedjob", "run", "job.yaml", *{options}]
main()
"""
STARTS = {
    "command": COMMAND.format(options=[]),
    "debug": COMMAND.format(options=["--debug"]),
    "function": """
import fedjob
try:
    fedjob.run("job.yaml")
except KeyboardInterrupt:
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
    sys.exit(130)
""",
}


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("start", "place"),
    [
        ("command", "fork hook"),
        ("function", "finalizer"),
        pytest.param("command", "library", marks=pytest.mark.integration),
        pytest.param("function", "fork hook", marks=pytest.mark.integration),
        pytest.param("debug", "fork hook", marks=pytest.mark.integration),
    ],
)
def test_the_run_stops(new_job, start, place):
    job = new_job(SCRIPT, "a", workflow={"rounds": 3})
    python = job.python("-c", PRESS + PLACES[place] + STARTS[start])
    assert python.wait(120) == 130, job.output
    assert (job / "pressed").exists()
    assert "Traceback" not in job.output
