"""Trackers on loopback that the tests cannot run themselves: a hosted MLflow's quirks, and W&B's server."""

from __future__ import annotations

import gzip
import json
import re
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

Reply = tuple[int, dict[str, str], Any]  # status, headers and JSON


@dataclass
class Request:
    """An HTTP request. body: its JSON, {} without any."""

    method: str
    path: str
    body: Any

    def sent_to(self, uri: str) -> Reply:
        """Return another server's reply."""
        with closing(HTTPConnection(uri.removeprefix("http://"))) as connection:
            body = json.dumps(self.body) if self.body else None
            connection.request(self.method, self.path, body, {"Content-Type": "application/json"})
            reply = connection.getresponse()
            return reply.status, {}, json.loads(reply.read() or "{}")


@contextmanager
def serving(answer: Callable[[Request], Reply]) -> Iterator[str]:
    """Yield the address of a server that answers with a function."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            data = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if self.headers.get("Content-Encoding") == "gzip":
                data = gzip.decompress(data)
            body = json.loads(data) if data and self.command == "POST" else {}
            status, headers, reply = answer(Request(self.command, self.path, body))
            data = json.dumps(reply).encode()
            self.send_response(status)
            for name, value in {"Content-Length": str(len(data)), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(data)

        do_GET = do_PUT = do_POST  # noqa: N815

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@dataclass
class WandbRun:
    """A run on the server. exit_codes: of each time that it was finished."""

    name: str = ""
    group: str = ""
    config: str = "{}"
    summary: str = "{}"
    rows: list[str] = field(default_factory=list)
    exit_codes: list[int] = field(default_factory=list)

    @property
    def losses(self) -> list[float]:
        """The values of the metric `loss`."""
        return [row["loss"] for row in map(json.loads, self.rows) if "loss" in row]


class Wandb:
    """One project of a W&B server, as far as the client needs it. The ID of a deleted run stays reserved."""

    def __init__(self) -> None:
        self.runs: dict[str, WandbRun] = {}
        self._deleted: set[str] = set()

    def delete(self, name: str) -> None:
        """Delete the run with this display name."""
        [run_id] = [run_id for run_id, run in self.runs.items() if run.name == name]
        self._deleted.add(run_id)
        del self.runs[run_id]

    def answer(self, request: Request) -> Reply:
        """Return the reply to a request of the client."""
        if request.path.endswith("/file_stream"):
            return self._append(request.path.split("/")[-2], request.body)
        operation = re.search(r"(?:query|mutation) (\w+)", request.body.get("query", ""))
        variables = request.body.get("variables") or {}
        if operation and operation[1] == "UpsertBucket":
            return self._upsert(variables)
        if operation and operation[1] == "RunResumeStatus":
            return 200, {}, {"data": {"model": {"entity": {"name": "team"}, "bucket": self._bucket(variables["name"])}}}
        if operation and operation[1] == "CreateRunFiles":
            return 200, {}, {"data": {"createRunFiles": {"runID": "", "uploadHeaders": [], "files": []}}}
        return 200, {}, {"data": {}}

    def _bucket(self, run_id: str) -> dict[str, Any] | None:
        if (run := self.runs.get(run_id)) is None:
            return None
        return {
            "id": run_id,
            "name": run_id,
            "displayName": run.name,
            "group": run.group,
            "project": {"name": "p", "entity": {"name": "team"}},
            "config": run.config,
            "wandbConfig": '{"t": {}}' if "_wandb" in run.config else "{}",
            "summaryMetrics": run.summary,
            "historyLineCount": len(run.rows),
            "historyTail": json.dumps(run.rows[-1:]),
            "eventsLineCount": 0,
            "eventsTail": "[]",
            "logLineCount": 0,
        }

    def _upsert(self, variables: dict[str, Any]) -> Reply:
        run_id = variables["name"]
        if run_id in self._deleted:
            message = f"run {run_id} was previously created and deleted; try a new run id"
            return 409, {}, {"errors": [{"message": message}]}
        run = self.runs.setdefault(run_id, WandbRun())
        run.name = variables.get("displayName") or run.name
        run.group = variables.get("groupName") or run.group
        run.config = variables.get("config") or run.config
        return 200, {}, {"data": {"upsertBucket": {"bucket": self._bucket(run_id)}}}

    def _append(self, run_id: str, body: dict[str, Any]) -> Reply:
        if (run := self.runs.get(run_id)) is None:
            return 404, {}, {}
        files = {name: file["content"] for name, file in body.get("files", {}).items()}
        run.rows += files.get("wandb-history.jsonl", [])
        run.summary = files.get("wandb-summary.json", [run.summary])[-1]
        if "exitcode" in body:
            run.exit_codes.append(body["exitcode"])
        return 200, {}, {}
