"""What the architecture page promises about the code."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from pathlib import Path

from harness.sources import ROOT, SOURCES, nodes, offenders


def test_the_folder_operator_does_not_shadow_the_standard_library() -> None:
    """With the repository first on the path and no site-packages, `operator` is still Python's own."""
    code = (
        f"import sys; sys.path.insert(0, {str(ROOT)!r}); import collections, json, operator; print(operator.__file__)"
    )
    out = subprocess.run([sys.executable, "-S", "-c", code], capture_output=True, text=True, check=True)
    assert str(ROOT) not in out.stdout


def test_no_test_folder_is_a_package() -> None:
    assert not list((ROOT / "tests").rglob("__init__.py"))


def test_importing_fedjob_loads_nothing_heavy() -> None:
    """A script's start, the operator and `fedjob --help` pay only for what they use."""
    code = "import sys, fedjob, fedjob.api; print([m for m in ('grpc', 'numpy', 'torch', 'cryptography', 'plotly') if m in sys.modules])"
    out = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert out.stdout.strip() == "[]"


def test_the_messages_on_the_wire_are_those_of_wire_proto(tmp_path: Path) -> None:
    """The checked-in code is what the compiler makes of wire.proto today."""
    subprocess.run([ROOT / "hack" / "proto", sys.executable, tmp_path], check=True)
    for name in ("wire_pb2.py", "wire_pb2.pyi"):
        assert (tmp_path / name).read_text() == (ROOT / "runtime" / "fedjob" / "transport" / "wire" / name).read_text()


def test_nothing_is_dispatched_through_strings() -> None:
    """No `__getattr__`, no import by a computed name; except for a user's own code."""

    def attribute_hooks(source):
        functions = (n for n in nodes(source) if isinstance(n, ast.FunctionDef | ast.AsyncFunctionDef))
        return [n.lineno for n in functions if n.name == "__getattr__"]

    def computed_code(source):
        calls = {ast.unparse(n.func) for n in nodes(source) if isinstance(n, ast.Call)}
        return calls & {"importlib.import_module", "__import__", "eval", "exec"}

    assert offenders(attribute_hooks) == {}
    assert (
        offenders(
            computed_code,
            (
                p
                for p in SOURCES
                if p.name
                not in (
                    "model_from_code.py",
                    "custom.py",
                    "extension_modules.py",
                    "preload.py",
                    "script.py",
                    "siblings.py",
                    "site_process.py",
                )
            ),
        )
        == {}
    )


def test_only_keys_are_closed_to_whom_the_umask_lets_in() -> None:
    """Of files that stay, that is: a temporary folder is its process's own. All folders of a machine's site are closed."""
    private = re.compile(r"0o[67]00\b|mkstemp|NamedTemporaryFile")
    assert (
        offenders(
            private.findall,
            (
                p
                for p in SOURCES
                if p.name not in ("certificates.py", "processes.py", "identity.py", "sign.py", "hub_backup.py")
                and p.parts[-2:] != ("local", "snapshots.py")  # patients' rows, from behind a password
                and "fedjob_site" not in p.parts
            ),
        )
        == {}
    )
