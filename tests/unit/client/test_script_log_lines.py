"""A script's log: who decides that it leaves, which lines do, and what the server keeps of them."""

import asyncio
import base64
import json
import shutil
from types import SimpleNamespace
from urllib.parse import quote

import pytest

from fedjob.api import FedAvg, PolicySpec, Privacy, SiteJobSpec, limits
from fedjob.client.script_log.lines import Lines
from fedjob.client.script_log.masks import Masks
from fedjob.server.script_logs import ScriptLogs
from fedjob.telemetry.script_log import SCRIPT_LOGS_FILE, Allowance, records
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.trust.policy import explanation
from fedjob.trust.policy.decision import Decision
from fedjob.trust.policy.script_log import is_sent
from fedjob.trust.policy.verdict import Objection, Verdict
from fedjob_operator.controllers.common.manifests import wrapper
from harness.script_log import SEND, client_of

NOISE = {"differential": {"unit": "Site", "epsilon": 3, "delta": 1e-5, "clip": 1}, "metrics": "Send"}


def sending(**further):
    return {"limits": {"exchange": {"scriptLog": "Send", **further}}}


@pytest.mark.security
@pytest.mark.parametrize(
    ("policy", "privacy", "stricter"),
    [
        ({**SEND, "floor": {"exchange": {"maxRounds": 9}}}, {}, ""),
        ({**SEND, "floor": {"exchange": {"lastWords": "ExitCode"}}}, {}, "limits.exchange.lastWords: ExitCode"),
        (sending(metrics="Withhold"), {}, "limits.exchange.metrics: Withhold"),
        (SEND, {"metrics": "Withhold"}, "spec.privacy.metrics: Withhold"),
        (SEND, {"secureAggregation": "Masks"}, "spec.privacy.secureAggregation"),
        (SEND, NOISE, "spec.privacy.differential"),
    ],
)
def test_a_stricter_setting_wins_and_is_named(policy, privacy, stricter):
    policy, privacy = PolicySpec.model_validate(policy), Privacy.model_validate(privacy)
    spec = SiteJobSpec.model_construct(privacy=privacy, workflow=FedAvg(rounds=1))
    findings = explanation.of_limits(policy, Decision(Verdict("False", "Refused", ""), (Objection(""),)), spec)
    found = next(each for each in findings if each.subject == "limits.exchange.scriptLog: Send")
    assert (is_sent(policy, privacy), found.result) == ((False, "Skipped") if stricter else (True, "Passed"))
    assert found.reasons[0].endswith(stricter)


@pytest.mark.security
@pytest.mark.parametrize(
    "policy", [{}, sending(lastWords="ExitCode"), {**SEND, "floor": {"exchange": {"scriptLog": "Withhold"}}}]
)
def test_nothing_is_captured_where_the_log_is_withheld(policy):
    command, variables, files = client_of(policy, ["python", "train.py"])
    assert (command[4:], variables, files) == (wrapper.launch(["python", "train.py"]), {}, [])  # after the init process


def shown(*writes, secrets=(), step_seconds=0.0):
    """Return the texts that leave if the sender looks after each write."""
    lines, masks, taken = Lines(), Masks(secrets), []
    for number, data in enumerate(writes):
        lines.add(2, data, number * step_seconds)
        taken += lines.take((number + 1) * step_seconds, last=number == len(writes) - 1)[0]
    return [text for line in taken if (text := masks.text(line.data, whole=line.whole))]


def test_a_progress_bar_is_one_line_every_ten_seconds():
    bar = [b"\r\x1b[32m%d%%\x1b[0m" % percent for percent in range(101)]
    assert shown(*bar, b"\ndone\r\n", step_seconds=0.25) == ["3%", "43%", "83%", "100%", "done"]
    nested = [b"\n\rinner %d\x1b[A" % step for step in range(1000)]
    assert shown(b"\router", *nested) == ["outer", "inner 999"]
    assert shown(b"loading", b"", b"\n", step_seconds=5) == ["loading"]


@pytest.mark.security
def test_a_secret_is_masked_however_it_is_written():
    token, document = "s3cr3t/+'\"\\é-token", '{\n"type": "account",\n"key": "first-line\\nsecond-line"\n}'
    secrets = [f"{token}\n", document, "postgres://me:p%40ssword@db/x", "abcdef", "defghi"]
    data = token.encode()
    forms = token, repr(token)[1:-1], json.dumps(token)[1:-1], quote(token), base64.b64encode(data).decode().strip("=")
    for form in (*forms, "second-line", "p@ssword", "abcdefghi", f"{token[:5]}\x1b[1m{token[5:]}"):
        assert shown(f"<{form}>\n".encode(), secrets=secrets) == ["<***>"]
    assert shown(document.encode(), secrets=secrets) == ["{", "***", "***", "}"]
    assert shown(b"is " + data[:9], data[9:] + b".\n", secrets=secrets, step_seconds=2) == ["is ***", "is ***."]
    assert shown(b"\x1b[m" * 1330 + data + b"\n", secrets=secrets) == ["***"], "cut within the secret"
    assert shown(b'done{"siteRecord":{"rounds":1}}\n') == ["done"]


def test_a_site_that_never_stops_printing_keeps_the_rate_and_the_total():
    allowance, now = Allowance(limits.SCRIPT_LOG_BURST.value, 0.0), 0.0
    while room := allowance.room(now):
        allowance.spend(room)
        assert allowance.used <= limits.SCRIPT_LOG_BURST.value + now * limits.SCRIPT_LOG_RATE.value
        now += 60
    assert (allowance.used, now // 86_400) == (limits.SCRIPT_LOG_TOTAL.value, 12)


@pytest.mark.security
def test_the_server_keeps_the_newest_lines_of_each_site_in_a_hundredth_of_its_volume(tmp_path, monkeypatch):
    volume, path = SimpleNamespace(total=1_000_000, free=500_000), tmp_path / SCRIPT_LOGS_FILE
    monkeypatch.setattr(shutil, "disk_usage", lambda _: volume)

    async def serve(*batches):
        logs = ScriptLogs(tmp_path, {})
        for site, number in batches:
            lines = [wire.ScriptLine(text=f"{number} {line}") for line in range(100)]
            logs.take(site, wire.ScriptLog(number=number, lines=lines, last=True))
            await logs.drain()
            assert path.stat().st_size <= volume.total // 100
        return list(records(path.read_bytes().splitlines(keepends=True)))

    asyncio.run(serve(("quiet", 0), ("quiet", 0), ("loud", 0)))
    path.write_bytes(path.read_bytes() + b"17\tlou")  # the server was killed
    found = asyncio.run(serve(*(("loud", number) for number in range(1, 10))))
    for site, count, last in (("quiet", 100, "0 99"), ("loud", 1000, "9 99")):
        own = [record for record in found if record.site == site]
        assert (sum(record.dropped or 1 for record in own), own[-1].text) == (count, last)
        assert own[-1].used > 35 * count
    volume.free = 50_000
    assert asyncio.run(serve(("loud", 10))) == found
