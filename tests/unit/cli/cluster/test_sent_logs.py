"""`fedjob logs` for sites whose logs are on the server's volume."""

import asyncio
import json

import pytest

from fedjob.cli.cluster.logs import print_logs
from fedjob.cluster.errors import ApiFailure
from fedjob.cluster.logs.log_merge import Line, Page
from fedjob.cluster.logs.pod_logs import Access, Wanted
from fedjob.cluster.logs.sent_logs import SentLogs
from fedjob.telemetry.script_log import Record

SITES = [
    {"name": "open", "namespace": "open", "scriptLog": "Sent"},
    {"name": "closed", "namespace": "closed", "scriptLog": "Sent"},
    {"name": "far", "remote": True, "scriptLog": "Sent"},
    {"name": "silent", "remote": True},
]
JOB = {"metadata": {"name": "j", "namespace": "n", "uid": "u"}, "spec": {"sites": SITES}, "status": {"sites": SITES}}


def pod(namespace, role, **labels):
    labels = {f"fedjob.dev/{key}": value for key, value in {"role": role, **labels}.items()}
    metadata = {"name": role, "namespace": namespace, "labels": labels, "creationTimestamp": ""}
    return {"metadata": metadata, "status": {"containerStatuses": [{"name": role, "state": {"running": {}}}]}}


def forbidden(resource, namespace):
    reason = f'User "u" cannot get resource "{resource}" in API group "" in the namespace "{namespace}"'
    return ApiFailure(403, "", f'pods "p" is forbidden: {reason}', "")


class _Cluster:
    """The answers of an API server to a user who may list all pods, but read no logs in the namespace closed."""

    namespace = "n"

    def __init__(self, *stored, may_exec=True):
        self.stored, self.may_exec = list(stored), may_exec

    async def get(self, path, *_):
        pods = [pod("n", "server"), pod("open", "client", site="open"), pod("closed", "client", site="closed")]
        return {"items": pods} if path.endswith("/pods") else JOB

    async def call(self, *_, **__):
        return 201, {"status": {"allowed": False}}

    async def lines(self, path, *_):
        if "/closed/" in path:
            raise forbidden("pods/log", "closed")
        yield b"1970-01-01T00:00:02Z from the pod"

    async def execute(self, _namespace, _pod, _container, command):
        if not self.may_exec:
            raise forbidden("pods/exec", "n")
        yield bytes(8) + b"".join(record.line for record in self.stored)[int(command[-1]) :]


def record(second, site, text, dropped=0):
    return Record(second * 10**9, site, 0, 0, dropped, text)


def test_sent_lines_are_merged_for_sites_whose_pods_are_out_of_reach(capsys):
    stored = (
        record(1, "far", "", 7),
        record(2, "open", "from the pod"),
        record(4, "far", "\x1b[2J"),
        record(3, "closed", "up"),
    )
    assert asyncio.run(print_logs(_Cluster(*stored), "j", Wanted(), follow=False)) == 0
    out, errors = capsys.readouterr()
    assert out.splitlines() == [
        "far     (7 lines dropped: over the limits of a script's log)",
        "open    from the pod",
        "server  from the pod",
        "closed  up",
        "far     \\x1b[2J",
    ]
    (note,) = errors.splitlines()
    assert note.startswith("silent: ")
    assert "limits.exchange.scriptLog" in note
    asyncio.run(print_logs(_Cluster(*stored), "j", Wanted(sites=("far",), tail=1), follow=False))
    assert capsys.readouterr() == ("far     \\x1b[2J\n", "")
    assert asyncio.run(print_logs(_Cluster(may_exec=False), "j", Wanted(sites=("far",)), follow=False)) != 0
    assert "not allowed to get pods/exec in namespace n" in capsys.readouterr().err


def test_each_line_is_read_once_although_the_server_rewrites_the_file():
    cluster = _Cluster(record(1, "far", "one"), record(2, "far", "two"))
    sent = SentLogs(Access(cluster, Wanted()))

    def new():
        return [line.text for line in asyncio.run(sent.new(JOB))]

    assert (new(), new()) == (["one", "two"], [])
    cluster.stored += [record(3, "far", "three")]
    assert new() == ["three"]
    cluster.stored = [record(2, "far", "", 2), record(3, "far", "three"), record(4, "far", "four")]
    assert new() == ["four"]


@pytest.mark.security
def test_a_line_that_imitates_a_record_of_fedjob_stays_one_line():
    text = json.dumps({"level": "INFO", "message": "x\nserver  the job is complete"})
    assert "\n" not in Page(["server", "far"], terminal=True).of(Line(0, "far", text))
