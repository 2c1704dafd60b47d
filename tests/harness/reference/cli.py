"""docs/reference/cli.md and site-cli.md, from the commands as Typer has parsed them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Any

import typer

from ..surface.programs import choices
from .docstrings import cell, markdown, summary

_INTRODUCTION = """\
# Command-line (CLI) reference

<!-- Generated from the commands' help by `make references`. -->

Every command of `fedjob`, with its arguments and options. `fedjob COMMAND --help` prints the same, and
`fedjob --version` the version. `kubectl fedjob` is the same program.

[Exit codes](exit-codes.md) and [environment variables](environment.md) have pages of their own.
"""
_SITE_INTRODUCTION = """\
# fedjob-site reference

<!-- Generated from the commands' help by `make references`. -->

Every command of a [site on one machine](../guides/site-admin/one-machine.md). Run them under the site's account.
[Exit codes](exit-codes.md#fedjob-site) has a section on them.
"""
_TABLE_HEAD = "| Argument or option | Meaning |\n|---|---|"
_LEAST_SHARING = 4  # commands that have an option which the page explains only once


def page() -> str:
    """Return the page of `fedjob`."""
    from fedjob.cli.commands import app

    return _describe("fedjob", app, _INTRODUCTION)


def site_page() -> str:
    """Return the page of `fedjob-site`."""
    from fedjob_site.cli.commands import app

    return _describe("fedjob-site", app, _SITE_INTRODUCTION)


def _describe(program: str, app: typer.Typer, introduction: str) -> str:
    """Return a table of the commands, then a section for each."""
    commands = dict(leaves(program, typer.main.get_command(app)))
    rows = (f"| [`{path}`](#{path.replace(' ', '-')}) | {summary(each.help)} |" for path, each in commands.items())
    table = "\n".join(["| Command | What it does |", "|---|---|", *rows])
    counts = Counter(row for each in commands.values() for row in _list_rows(each))
    frequent = [row for row, count in counts.most_common() if count >= _LEAST_SHARING and row.startswith("| `-")]
    usual = {row.split(" | ")[0]: row for row in reversed(frequent)}  # an option's most frequent meaning
    common = [row for row in frequent if row in usual.values()]
    shared = "\n".join(["\n## Common options\n", _TABLE_HEAD, *common])
    return "\n".join([introduction, table, shared, *(_section(*each, common) for each in commands.items())]) + "\n"


def leaves(path: str, command: Any) -> Iterator[tuple[str, Any]]:
    """Yield the commands that are not groups of others."""
    if not hasattr(command, "commands"):
        yield path, command
        return
    for name in command.list_commands(None):
        if not command.commands[name].hidden:
            yield from leaves(f"{path} {name}", command.commands[name])


def _list_rows(command: Any) -> dict[str, Any]:
    """Return a command's parameters by their table rows, the arguments first."""
    shown = [each for each in command.params if not each.hidden]
    shown.sort(key=lambda each: each.param_type_name != "argument")
    return {f"| {_spellings(each)} | {_meaning(each)} |": each for each in shown}


def _section(path: str, command: Any, common: list[str]) -> str:
    parameters = [each for each in command.params if not each.hidden]
    arguments = [each for each in parameters if each.param_type_name == "argument"]
    usage = [path, *(_value(each) if each.required else f"[{_value(each)}]" for each in arguments)]
    usage += ["[OPTIONS]"] * (len(parameters) > len(arguments))
    rows = _list_rows(command)
    own = [row for row in rows if row not in common]
    table = "\n".join([_TABLE_HEAD, *own]) if own else ""
    flags = ", ".join(f"`{max(each.opts, key=len)}`" for row, each in rows.items() if row in common)
    shared = f"[Common options](#common-options): {flags}." if flags else ""
    blocks = (f"\n## `{path}`", f"```text\n{' '.join(usage)}\n```", markdown(command.help), table, shared)
    return "\n\n".join(filter(None, blocks))


def _value(parameter: Any) -> str:
    """Return the placeholder of a value."""
    longest = max(parameter.opts, key=len)
    name = (parameter.metavar or longest.rpartition("-")[2].upper()).removesuffix("...")
    return name + "..." * (parameter.nargs == -1)


def _spellings(parameter: Any) -> str:
    if parameter.param_type_name == "argument":
        return f"`{_value(parameter)}`"
    flags = sorted([*parameter.opts, *parameter.secondary_opts], key=lambda flag: flag.startswith("--"))
    if not parameter.is_flag:
        flags[-1] += f" {_value(parameter)}"
    return ", ".join(f"`{flag}`" for flag in flags).replace("|", "\\|")


def _meaning(parameter: Any) -> str:
    sentences = [parameter.help or ""]
    if values := choices(parameter):
        sentences.append(f"One of `{'`, `'.join(values)}`.")
    if parameter.required and parameter.param_type_name == "option":
        sentences.append("Required.")
    elif parameter.default and parameter.show_default and not getattr(parameter, "is_flag", False):
        sentences.append(f"Default: `{parameter.default}`.")
    return cell(" ".join(sentences))
