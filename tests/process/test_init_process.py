"""The first process of a client's container, run as PID 1 of a real PID namespace."""

import ast
import json
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from fedjob.api import PolicySpec
from fedjob.base.environment import RECORD_FILE_VARIABLE
from fedjob.telemetry import site_record
from fedjob_operator import names
from fedjob_operator.controllers.sitejob.manifests.stopping import add_init_process
from fedjob_site.launcher.pod_spec import unescape
from harness.patience import PATIENCE_SECONDS, wait_until

UNSHARE = [shutil.which("unshare") or "unshare", "--map-root-user", "--pid", "--fork", "--kill-child"]
SENDS_WHEN_STOPPED = """
import os, pathlib, signal, time
for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
    signal.signal(number, lambda *_: pathlib.Path("sent").touch())
if not os.fork():
    os.setsid()
    pathlib.Path("started").touch()
time.sleep(600)
"""


@pytest.fixture(params=["python", "another program", "no shell", "no python3"])
def start(request, tmp_path):
    """Start Python code as an image of this kind would."""
    if sys.platform != "linux" or subprocess.run([*UNSHARE, "true"], check=False).returncode:
        pytest.skip("needs PID namespaces")
    prefix = [] if request.param == "python" else [shutil.which("env")]
    path = tmp_path if request.param == "no python3" else Path(sys.executable).parent
    started = []

    def run(code, **variables):
        pod = {"containers": [{"command": [*prefix, sys.executable, "-c", code]}]}
        [client] = add_init_process(pod, PolicySpec(), lacks_shell=request.param == "no shell")["containers"]
        command = [unescape(word).replace(names.STATE_FOLDER, str(tmp_path)) for word in client["command"]]
        environment = {"PATH": path, RECORD_FILE_VARIABLE: str(tmp_path / "termination-log"), **variables}
        started.append(subprocess.Popen([*UNSHARE, *command], cwd=tmp_path, env=environment))
        return started[-1]

    yield run
    for process in started:
        process.kill()
        process.wait()


def stop(container, folder, number=signal.SIGTERM):
    """Signal PID 1 once the script has started. Return the exit code and the container's processes."""
    wait_until((folder / "started").exists)
    processes = psutil.Process(container.pid).children(recursive=True)
    processes[0].send_signal(number)
    return container.wait(PATIENCE_SECONDS), processes


@pytest.mark.security
def test_no_code_of_the_job_runs_after_sigterm(start, tmp_path):
    exit_code, processes = stop(start(SENDS_WHEN_STOPPED), tmp_path)
    assert exit_code == 143
    assert [process.is_running() for process in processes] == [False] * 3
    assert not (tmp_path / "sent").exists()


@pytest.mark.parametrize("start", ["python"], indirect=True)
def test_an_image_may_choose_another_stop_signal(start, tmp_path):
    assert stop(start(SENDS_WHEN_STOPPED), tmp_path, signal.SIGQUIT)[0] == 131
    assert not (tmp_path / "sent").exists()


@pytest.mark.parametrize("start", ["python"], indirect=True)
def test_the_operator_gets_the_counts_of_a_stopped_client(start, tmp_path):
    record = site_record.SiteRecord(rounds=7, bytes_sent=1234, reason="NotComplete")
    (tmp_path / site_record.STATE_RECORD_FILE).write_text(json.dumps({"job": "j", **record.to_dict()}, indent=2))
    stop(start(SENDS_WHEN_STOPPED), tmp_path)
    assert site_record.of_message((tmp_path / "termination-log").read_text()) == record


@pytest.mark.parametrize(("code", "expected"), [("pass", 0), ("exit(3)", 3), ("import os; os.abort()", 134)])
def test_the_container_ends_as_its_script_does(start, code, expected):
    assert start(code).wait(PATIENCE_SECONDS) == expected


@pytest.mark.parametrize("start", ["python"], indirect=True)
def test_a_script_may_signal_its_own_group_and_leave_orphans(start):
    code = """
import os, signal, subprocess
assert not signal.pthread_sigmask(signal.SIG_BLOCK, ())
orphan = int(subprocess.run(["/bin/sh", "-c", "exit 9 & echo $$!"], capture_output=True).stdout)
signal.signal(signal.SIGTERM, signal.SIG_IGN)
os.killpg(0, signal.SIGTERM)
try:
    while True:
        os.kill(orphan, 0)
except ProcessLookupError:
    pass
"""
    assert start(code).wait(PATIENCE_SECONDS) == 0


def test_the_program_has_the_syntax_of_an_old_system_python():
    [client] = add_init_process({"containers": [{"command": ["python"]}]}, PolicySpec(), lacks_shell=False)[
        "containers"
    ]
    assert ast.parse(client["command"][2], feature_version=(3, 6)).body


def test_a_script_does_not_take_a_stray_variable_for_its_rank(start):
    code = "from fedjob.api.config import read_ranks; assert read_ranks().world_size == 1"
    assert start(code, RANK="1", WORLD_SIZE="2").wait(PATIENCE_SECONDS) == 0
