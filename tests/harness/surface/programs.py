"""What the programs accept and put out: commands, flags, routes, exit codes, metrics, reasons and files."""

from __future__ import annotations

import ast
import dataclasses
import enum
import importlib
import re
import tomllib
import typing
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import typer

from .snapshot import Entry

_STARTED = re.compile(
    r"fedjob\.(server(?!\.(standby|read_file|state)).*|reader|initial|per_task|state\..*|cli\.cluster\..*)|fedjob_operator"
)
_EXITING = (
    "cli.main",
    "cli.run",
    "cli.cluster.runner",
    "cli.cluster.submit",
    "cli.report",
    "cli.cluster.read_file",
    "server",
)
_RUN_FOLDER_PAGE = "docs/guides/data-scientist/local-runs.md"
_METRICS_PAGE = "docs/reference/metrics.md"  # generated from the code
_ROUTE = re.compile(r"(?:web\.|router\.add_)(get|post|put|delete)")


def commands() -> Iterator[Entry]:
    """Yield the commands of `fedjob` and `fedjob-site`, and the flags of the operator."""
    from fedjob.cli.commands import app
    from fedjob_operator.options import _parser
    from fedjob_site.cli.commands import app as site_app

    yield from _command("command fedjob", typer.main.get_command(app))
    yield from _command("command fedjob-site", typer.main.get_command(site_app))
    actions = _parser()._actions
    yield "operator", {"required": [action.option_strings[0] for action in actions if action.required]}
    yield from ((f"operator {flag}", {}) for action in actions for flag in action.option_strings)


def _command(path: str, command: Any) -> Iterator[Entry]:
    required, position = [], 0
    for parameter in command.params:
        positional = parameter.param_type_name == "argument"
        position += positional
        spellings = [f"argument {position}"] if positional else [*parameter.opts, *parameter.secondary_opts]
        required += spellings[:1] * parameter.required
        facts = {"switch": bool(getattr(parameter, "is_flag", False)), "enum": choices(parameter)}
        if isinstance(parameter.default, str | int | float):
            facts["default"] = parameter.default
        yield from ((f"{path} {each}", {k: v for k, v in facts.items() if v != []}) for each in spellings)
    yield path, {"required": required}
    for name, child in getattr(command, "commands", {}).items():
        yield from _command(f"{path} {name}", child)


def choices(parameter: Any) -> list[str]:
    if not hasattr(parameter, "type_descriptor"):  # typer before it had a parser of its own
        return list(getattr(parameter.type, "choices", ()))
    kind = parameter.type_descriptor.annotation
    literal = typing.get_args(kind) if typing.get_origin(kind) is typing.Literal else ()
    return [member.value for member in kind] if isinstance(kind, enum.EnumType) else list(literal)


def exit_codes() -> Iterator[Entry]:
    """Yield the exit codes of the command and the server. Those of scripts are attributes of the errors."""
    for module in _EXITING:
        for name, code in vars(importlib.import_module(f"fedjob.{module}")).items():
            if name.startswith("EXIT_") and isinstance(code, int):
                yield f"exit code of {module.partition('.')[0]}: {name}", {"value": code}


def routes(root: Path) -> Iterator[Entry]:
    """Yield the operator's HTTP routes, and the calls and fields of the protocol."""
    from fedjob.transport.wire.wire_pb2 import DESCRIPTOR

    for path in sorted((root / "operator").rglob("*.py")):
        if _ROUTE.search(source := path.read_text("utf-8")):
            module = importlib.import_module(".".join(path.relative_to(root / "operator").with_suffix("").parts))
            for call in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)):
                if method := _ROUTE.search(ast.unparse(call.func)):
                    route = re.sub(r":[^}]*}", "}", eval(ast.unparse(call.args[0]), vars(module)))  # {name:pattern}
                    yield f"route {method[1].upper()} {route}", {}
    for service in DESCRIPTOR.services_by_name.values():
        yield from ((f"protocol {service.full_name}/{call.name}", {}) for call in service.methods)
    for message in DESCRIPTOR.message_types_by_name.values():
        yield from ((f"protocol {message.name} field {f.number}", {"kind": f.type}) for f in message.fields)


def signals(root: Path) -> Iterator[Entry]:
    """Yield metrics with their labels, alerts, and the reasons of conditions."""
    from fedjob.api.v1alpha1 import reasons

    for row in re.finditer(r"^\| `(fedjob_\w+)` \| (\w+) \|(.*?)\|", (root / _METRICS_PAGE).read_text("utf-8"), re.M):
        yield f"metric {row[1]}", {"kind": row[2]}
        yield from ((f"metric {row[1]} label {label}", {}) for label in re.findall(r"\w+", row[3]))
    alerts = "".join(path.read_text("utf-8") for path in sorted(root.glob("charts/*/files/alerts.yaml")))
    yield from ((f"alert {name}", {}) for name in re.findall(r"- alert: (\w+)", alerts))
    for table in (name for name in vars(reasons) if name.endswith("_CONDITIONS")):
        for kind, condition in getattr(reasons, table).items():
            yield from ((f"reason {table} {kind}/{reason}", {}) for reason in condition.reasons)
    yield from ((f"reason SITE_REASONS {reason}", {}) for reason in getattr(reasons, "SITE_REASONS", ()))


def outputs(root: Path) -> Iterator[Entry]:
    """Yield the files of a run folder with their keys, and the keys that `fedjob run -o json` prints."""
    from fedjob.results.report.results import Results
    from fedjob.telemetry import records

    table = (root / _RUN_FOLDER_PAGE).read_text("utf-8").partition("## The run directory")[2].partition("\n#")[0]
    for cell in re.findall(r"^\| (`.*?) \|", table, re.M):
        yield from ((f"run folder {name}", {}) for name in re.findall(r"`(.+?)`", cell))
    yield from _keys("run folder history.jsonl", records.RoundRecord)
    yield from _keys("run folder metrics.jsonl", records.LoggedValue)
    yield from _keys("run folder status.json", records.Status)
    yield from _keys("command fedjob run prints", Results)


def _keys(path: str, kind: Any) -> Iterator[Entry]:
    if not dataclasses.is_dataclass(kind):
        for member in typing.get_args(kind):
            yield from _keys(path, member)
        return
    for name, annotation in typing.get_type_hints(kind).items():
        key = re.sub(r"_(.?)", lambda found: found[1].upper(), name)
        yield f"{path}.{key}", {}
        yield from _keys(f"{path}.{key}", annotation)


def installation(root: Path) -> Iterator[Entry]:
    """Yield extras, programs, and the variables that a script is given."""
    from fedjob.api import config

    project = tomllib.loads((root / "pyproject.toml").read_text("utf-8"))["project"]
    yield from ((f"extra {name}", {}) for name in project["optional-dependencies"])
    yield from ((f"program {name}", {}) for name in project["scripts"])
    yield from (
        (f"variable {value}", {}) for name, value in vars(config).items() if re.fullmatch("[A-Z].*_VARIABLE", name)
    )


def pod_modules(root: Path) -> Iterator[Entry]:
    """Yield the modules that pods start, in images that may be of another release than the operator."""
    for room in ("runtime", "operator"):
        for path in sorted((root / room).rglob("*.py")):
            if path.name == "__main__.py" or '__name__ == "__main__"' in path.read_text("utf-8"):
                name = ".".join(path.relative_to(root / room).with_suffix("").parts).removesuffix(".__main__")
                if _STARTED.fullmatch(name):
                    yield f"python -m {name}", {}
