"""A script's log, from the command that a site's operator gives its pod to the volume of a real server."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import pytest
from safetensors.numpy import load

from fedjob.api import config, limits
from fedjob.local.child import AGGREGATOR
from fedjob.telemetry.script_log import SCRIPT_LOGS_FILE, Record, records
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.channel import Channel
from fedjob.trust.audit import chain
from fedjob.trust.security import certificates
from harness.patience import PATIENCE_SECONDS, SCALE, wait_until
from harness.script_log import SEND, client_of

if TYPE_CHECKING:
    from conftest import Hosted

SECRET = "correct-horse-battery"
FLOOD = 30_000
TRAINS = """
import numpy as np, fedjob
fedjob.init({"w": np.zeros(2, np.float32)})
while fedjob.is_running():
    fedjob.send(fedjob.FLModel(params={"w": fedjob.receive().params["w"] + 1}, meta={"num_examples": 1}))
print("after the loop")
"""
CRASHES = f"""
import ctypes, faulthandler, os, sys
faulthandler.enable()
print("MARKER before init", os.environ["TOKEN"])
os.system("echo from a child >&2")
sys.stdin.readline()
for number in range({FLOOD}):
    print("flood", number)
ctypes.string_at(0)
"""


def start(hosted: Hosted, site: str, script: str, policy: Any = SEND, command: Any = None, **variables: str) -> Any:
    """Start a site's container as its manifest says. Its pod's log is in the files `out` and `errors` of its folder."""
    folder = hosted.job / site
    folder.mkdir(exist_ok=True)
    (folder / "train.py").write_text(script)
    if script is CRASHES:  # a file of the job, with the name of a module that the relay needs
        (folder / "uuid.py").write_text("raise SystemExit")
    else:
        (folder / "uuid.py").unlink(missing_ok=True)
    client = client_of(policy, command or [sys.executable, "train.py"])
    for name in client.files:
        (folder / name).touch()
    config.write(folder / "config.json", hosted.settings(site).model_copy(update={"log": "json"}))
    own = {config.CONFIG_VARIABLE: str(folder / "config.json"), config.AUDIT_VARIABLE: str(folder / "audit.jsonl")}
    environment = {**os.environ, **client.variables, **own, "TOKEN": SECRET, "PYTHONUNBUFFERED": "1", **variables}
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    with (folder / "out").open("wb") as out, (folder / "errors").open("wb") as errors:
        return subprocess.Popen(
            client.command, cwd=folder, env=environment, stdin=subprocess.PIPE, stdout=out, stderr=errors
        )


def ends(pod: subprocess.Popen[bytes], typed: bytes = b"") -> int:
    pod.communicate(typed, timeout=PATIENCE_SECONDS * SCALE)
    return pod.returncode


def stored(hosted: Hosted, site: str) -> list[Record]:
    path = hosted.folder / SCRIPT_LOGS_FILE
    lines = path.read_bytes().splitlines(keepends=True) if path.exists() else []
    return [record for record in records(lines) if record.site == site]


def texts(hosted: Hosted, site: str) -> list[str]:
    return [record.text for record in stored(hosted, site)]


def at_the_server(hosted: Hosted) -> bytes:
    return b"".join(path.read_bytes() for path in hosted.folder.rglob("*") if path.is_file())


@pytest.mark.security
def test_a_log_arrives_within_its_bounds_and_only_if_the_policy_sends_it(host: Callable[..., Hosted]) -> None:
    """Site a floods and crashes, then trains. Site b withholds, although its job's command starts the relay itself."""
    hosted = host(["a", "b"], workflow={"rounds": 2, "quorum": 2})
    wait_until(lambda: "listening on port" in hosted.log("server"))
    imitated = client_of(SEND, [sys.executable, "train.py"])
    withholding = start(hosted, "b", f"print('WITHHELD'){TRAINS}", {}, imitated.command, **imitated.variables)
    crashing = start(hosted, "a", CRASHES)
    wait_until(lambda: texts(hosted, "a") == ["MARKER before init ***", "from a child"])
    assert ends(crashing, b"\n") == 128 + signal.SIGSEGV

    whole = [f"MARKER before init {SECRET}", *(f"flood {number}" for number in range(FLOOD))]
    assert hosted.job.lines("a/out") == whole
    errors = [line for line in hosted.job.lines("a/errors") if not chain.logged(line)]
    assert errors[:2] == ["from a child", "Fatal Python error: Segmentation fault"]
    wait_until(lambda: errors[-1] in texts(hosted, "a"))
    first = stored(hosted, "a")
    assert f"flood {FLOOD - 1}" in texts(hosted, "a")
    assert sum(record.dropped or 1 for record in first) == len(whole) + sum(map(bool, errors))
    assert first[-1].used < 4 * limits.SCRIPT_LOG_BURST.value
    entries = [json.loads(line) for line in hosted.job.lines("a/audit.jsonl")]
    assert {entry["purpose"] for entry in entries} == {"ScriptLog"}
    assert sum(entry["bytes"] for entry in entries) == sum(len(record.text) for record in first)

    assert (ends(start(hosted, "a", TRAINS, command=["sh", "-c", "python train.py"])), ends(withholding)) == (0, 0)
    assert hosted.wait() == 0
    assert np.array_equal(load(hosted.model)["w"], [2, 2])
    assert texts(hosted, "a")[-1] == "after the loop"
    assert int((hosted.settings("a").work / "script-log-0.bytes").read_text()) == stored(hosted, "a")[-1].used
    assert [hosted.site(name)["scriptLog"] for name in "ab"] == ["Sent", ""]
    assert "WITHHELD" in hosted.job.lines("b/out")
    assert [word for word in (b"WITHHELD", SECRET.encode(), b'"audit"') if word in at_the_server(hosted)] == []
    assert "flood" not in hosted.log("server")


@pytest.mark.security
def test_the_server_bounds_a_client_that_ignores_the_limits(host: Callable[..., Hosted]) -> None:
    """Both sites withdraw: a stops its script, whose last words stay; b connects without a relay."""
    hosted = host(["a", "b"], workflow={"rounds": 1})
    wait_until(lambda: "listening on port" in hosted.log("server"))
    script = "import signal, time\nsignal.signal(15, lambda *_: exit(print('TOO LATE')))\nprint('up')\ntime.sleep(600)"
    stopped, settings = start(hosted, "a", script), hosted.settings("b")
    channel = Channel(settings.server, settings.server_name, certificates.read(settings.tls))
    lines = [wire.ScriptLine(text="\x1b]52;c;\u202e\n1\ta\t0\t0\t0\tforged" + "x" * 4000, age_seconds=-np.inf)] * 100
    for number in range(40):
        batch = wire.ScriptLog(number=number, lines=lines, node=2**32 - 1, last=True)
        assert list(channel.attend(iter([wire.Upward(script_log=batch)]))) == []
    channel.close()
    wait_until(lambda: texts(hosted, "a") == ["up"])
    stopped.terminate()
    assert ends(stopped) == 0
    hosted.puppet("b")
    wait_until(lambda: [hosted.site(name)["scriptLog"] for name in "ab"] == ["Stopped", "Stopped"])
    assert (texts(hosted, "a"), hosted.job.lines("a/out")) == (["up"], ["up", "TOO LATE"])
    assert all(text.isprintable() and len(text.encode()) <= limits.SCRIPT_LOG_LINE.value for text in texts(hosted, "b"))
    assert 0 < (hosted.folder / SCRIPT_LOGS_FILE).stat().st_size < 8 * limits.SCRIPT_LOG_BURST.value


@pytest.mark.nightly
def test_all_ranks_of_a_site_are_heard_through_an_aggregator(host: Callable[..., Hosted]) -> None:
    hosted = host(["a", "b"], workflow={"rounds": 1}, server={"aggregators": 1})
    aggregator = hosted.run.processes[f"{AGGREGATOR}0"]
    script = "import os, time, tqdm\nfor _ in tqdm.trange(10**5): pass\nos.write(1, f'rank {os.environ[\"RANK\"]}\\n'.encode())"
    torchrun = [sys.executable, "-m", "torch.distributed.run", "--nproc-per-node=2", "--standalone", "train.py"]
    with subprocess.Popen(aggregator.command, cwd=aggregator.directory, env=aggregator.environment) as between:
        try:
            wait_until(lambda: "aggregator 0 connected" in hosted.log("server"))
            assert ends(start(hosted, "a", script, command=torchrun)) == 0
            wait_until(lambda: {"rank 0", "rank 1"} <= {*texts(hosted, "a")})
        finally:
            between.kill()
    assert 1 <= sum("it/s" in text for text in texts(hosted, "a")) <= 4
