"""The CLI builds only the command that it runs."""

import pytest
from typer.main import get_command

from fedjob.cli.commands import app, app_for


def test_each_command_is_built_alone() -> None:
    for name in get_command(app).commands:
        assert list(get_command(app_for([name, "run"])).commands) == [name]


@pytest.mark.parametrize("arguments", [[], ["--help", "run"], ["ru"]])
def test_help_and_suggestions_know_all_commands(arguments: list[str]) -> None:
    assert app_for(arguments) is app
