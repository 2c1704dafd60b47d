"""Every command that prints a table also prints JSON."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
import typer.main

from fedjob.cli.commands import app

# A new command takes the option, or is added here.
WITHOUT_TABLE = {
    "cancel", "digest", "download", "logs", "manifest", "report", "resume", "schema", "sign", "suspend", "validate",
    "bridge", "new", "track", "upload", "site invite", "site approve", "site revoke", "site download",
    "data mock", "data schema", "console", "results delete",
}  # fmt: skip


def commands(group: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, command in group.commands.items():
        if hasattr(command, "commands"):
            yield from commands(command, f"{prefix}{name} ")
        else:
            yield prefix + name, command


COMMANDS = dict(commands(typer.main.get_command(app)))


@pytest.mark.parametrize("option", ["-o", "--output", "--format"])
@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - WITHOUT_TABLE))
def test_a_command_with_a_table_takes_json(name: str, option: str) -> None:
    command = COMMANDS[name]
    required = [parameter for parameter in command.params if parameter.required]
    arguments = [f"{each.opts[0]}=x" if each.opts[0].startswith("--") else "x" for each in required]
    assert command.make_context(name, [*arguments, option, "json"]).params["output"] == "json"


def test_the_exceptions_are_commands() -> None:
    assert COMMANDS.keys() >= WITHOUT_TABLE
