"""Plain terminal output. All text but documents is sanitized by `text` first. Tables and live views: `screen`."""

from __future__ import annotations

import contextlib
import os

import typer

from .text.sanitize import lines


def say(message: object, *, err: bool = False) -> None:
    """Print one or more lines. err: to stderr."""
    typer.echo(lines(str(message)), err=err)


def say_error(line: str) -> None:
    """Print a line to stderr; ignore a closed one."""
    with contextlib.suppress(OSError):
        say(line, err=True)


def emit(document: str) -> None:
    """Write a document for a program, or text that is already sanitized, without changes."""
    typer.echo(document, nl=False)


def confirmed(question: str) -> bool:
    """Ask a yes-or-no question on stderr; the default is no."""
    return typer.confirm(lines(question), err=True)


def secret(what: str) -> str:
    """Ask for a secret on stderr, without showing it."""
    return str(typer.prompt(lines(what), hide_input=True, err=True))


def discard_output() -> None:
    """Redirect stdout to /dev/null, so that flushing Python's buffer does not raise again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
