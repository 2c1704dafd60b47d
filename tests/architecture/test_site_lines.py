"""What a site can make the server log is bounded by `logs.PerSite`, which sees by the record's facts whose line it is."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

from harness.sources import ROOT, nodes, offenders

SOURCES = ROOT / "runtime" / "fedjob"
# All that runs when a site or a stranger calls.
REACHED = sorted(
    path
    for place in (
        "server/rounds",
        "server/state",
        "transport/objects",
        "transport/wire",
        "trust/security/handshake_log.py",
        "server/servicer.py",
        "server/transfers.py",
        "telemetry/conditions.py",
    )
    for path in ((SOURCES / place).glob("*.py") if (SOURCES / place).is_dir() else [SOURCES / place])
    if path.name not in ("wire_pb2.py", "checkpoint_folder.py")  # the latter runs only at the submitter
)
LEVELS = frozenset({"debug", "info", "warning", "error", "exception", "critical", "log"})
WHOSE = frozenset({"site", "condition", "peer"})
# When the server starts, once.
EXCEPTIONS = {
    ("warnings", "warning %s: %s"),  # of the server or its workflow
    ("warnings", "%s: cannot read the warnings of earlier processes: %s"),
    ("attempts", "%s: damaged: %s; ignoring it"),
    ("attempts", "changed since attempt %d: %s"),
    ("attempts", "%s starts again, without the results that it had"),
    ("checkpoint", "cannot sync the checkpoint to disk: %s; retrying %s"),  # at the pace of the disk
    ("checkpoint", "the newest checkpoint is damaged: %s; falling back to the last one synced to disk"),
    ("legacy", "%s: damaged: %r; ignoring it"),
    ("in_flight", "lost the model of %s: %s; its sites get the newest one"),  # at a start of the server
    ("journal", "cannot read which results the last round accepted: %s"),
}


def nobodys(source: str) -> list[tuple[int, str]]:
    """Calls of a logger that do not say whose doing the line is: line and text."""
    found = []
    for node in nodes(source):
        if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in LEVELS):
            continue
        if not ast.unparse(node.func.value).endswith("log"):
            continue
        extra = next((k.value for k in node.keywords if k.arg == "extra"), None)
        keys = {k.value for k in extra.keys if isinstance(k, ast.Constant)} if isinstance(extra, ast.Dict) else set()
        if not keys & WHOSE:
            text = next((a.value for a in node.args if isinstance(a, ast.Constant)), "")
            found.append((node.lineno, str(text)))
    return found


def test_a_line_that_a_site_can_provoke_says_whose_it_is() -> None:
    found = [(path, line, text) for path, lines in offenders(nobodys, REACHED).items() for line, text in lines]
    assert [(path, line, text) for path, line, text in found if (Path(path).stem, text) not in EXCEPTIONS] == []


@pytest.mark.parametrize(
    "planted",
    [
        'log.warning("refused %s", site)',
        'self._log.info("site %s connected", site, extra={"round": 1})',
        'log.log(logging.INFO, "%s is here", site, extra=facts)',
    ],
)
def test_a_planted_one_is_found(planted: str) -> None:
    assert nobodys(planted)
