"""Nothing of the program reaches a terminal but through `terminal`, `screen` and the formatters of `logs`, which filter it."""

from __future__ import annotations

import ast

import pytest

from harness.sources import ROOT, TEMPLATES, nodes, offenders

WAYS_OUT = {"terminal.py", "screen.py", "logs.py"}
# Bytes of files, documents for programs, and processes of their own whose streams end in a file that is filtered when it is shown.
EXEMPT = {
    "runtime/fedjob/server/read_file.py",  # a file's bytes to a program
    "runtime/fedjob/cluster/sites/read_outputs.py",  # the same
    "runtime/fedjob/cluster/volumes/volume_archive.py",  # an archive and its errors, to a program that filters them
    "runtime/fedjob/server/initial_file.py",  # counts and our own words to a program
    "runtime/fedjob/client/process/cuda_init.py",  # numbers to a program
    "runtime/fedjob/state/audit_archive.py",  # our own words, to a pod's termination message
    "runtime/fedjob/pretrained/provide.py",  # the same
    "runtime/fedjob/server/inputs.py",  # the same
    "runtime/fedjob/cli/image/install.py",  # inside a build, whose lines `image build` filters
    "runtime/fedjob/jobfile/reference.py",  # pages made from our own schema
    "runtime/fedjob/trust/security/handshake_log.py",  # gRPC's lines, parsed and written anew
    "runtime/fedjob/errors.py",  # of the processes that make the first model: their own words, and a name in the job
    "runtime/fedjob/databases/__main__.py",  # to the log of a site's query
    "runtime/fedjob/local/subreaper.py",  # to a site's log file
    "runtime/fedjob/local/pool/fork_server.py",  # the same
    "runtime/fedjob/local/pool/script.py",  # the same
    "operator/fedjob_operator/install_check.py",  # a check of the installation: our own words
}
_CALLS = {"echo", "secho", "confirm", "prompt", "basicConfig", "StreamHandler"}
SOURCES = sorted(
    p
    for room in ("runtime/fedjob", "operator")
    for p in (ROOT / room).rglob("*.py")
    if p.name not in WAYS_OUT and str(p.relative_to(ROOT)) not in EXEMPT and not p.is_relative_to(TEMPLATES)
)


def prints(source: str) -> list[str]:
    """Expressions of `source` that put text on a terminal, past the filter."""
    found = []
    for node in nodes(source):
        if isinstance(node, ast.Call):
            name = ast.unparse(node.func)
            way_out = name in ("print", "Console") or ("." in name and name.rpartition(".")[2] in _CALLS)
            if way_out:
                found.append(name)
            if name == "Live" and not any(k.arg == "console" for k in node.keywords):
                found.append(name)
            if (
                name.endswith(".update")
                and any(k.arg == "refresh" for k in node.keywords)
                and "Harmless(" not in ast.unparse(node)
            ):
                found.append(name)
        if isinstance(node, ast.Attribute) and ast.unparse(node) in ("sys.stdout.write", "sys.stderr.write"):
            found.append(ast.unparse(node))
    return found


def test_no_module_prints_past_the_filter() -> None:
    assert offenders(prints, SOURCES) == {}


@pytest.mark.parametrize(
    "planted",
    [
        "typer.echo(x)",
        "print(x)",
        "Console().print(x)",
        "sys.stdout.write(x)",
        "live.update(view(), refresh=True)",
        "click.secho(x)",
        "logging.basicConfig(level=1)",
        "typer.confirm(x)",
    ],
)
def test_a_new_way_out_is_caught(planted: str) -> None:
    assert prints(planted) != []
