"""Entry point of the CLI: signals, encodings and closed streams. Imports nothing slow, so that Ctrl-C works at once."""

from __future__ import annotations

import contextlib
import io
import os
import signal
import sys
from importlib.util import find_spec
from typing import TYPE_CHECKING, NoReturn

from ..base.environment import ensure_home
from ..base.imports import gc_paused
from ..errors import ConfigError, exit_code_of, require_posix
from . import EXIT_INTERRUPTED

if TYPE_CHECKING:
    from ..local.standby import Standby

_EXIT_UNWRITTEN = 1


def main() -> None:
    """Run `fedjob` or `kubectl fedjob`."""
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:  # else ignored, as after `&` in a script
        signal.signal(signal.SIGINT, _leave)  # until a command starts, see `commands.Commands`
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # the locale's encoding may lack "…"
            stream.reconfigure(errors="backslashreplace")
    ensure_home()
    if sys.argv[1:2] == ["bridge"] and not (sys.argv[2:] == ["--help"] and find_spec("typer")):
        sys.exit(exit_code_of(require_posix) or _bridge())
    if code := exit_code_of(_check_installation):
        sys.exit(code)
    if sys.argv[1:2] != ["run"] or "--help" in sys.argv or "--debug" in sys.argv:
        _command(None)
        return
    from ..local.standby import standby_server

    with standby_server() as standby:
        with gc_paused(freeze=True):
            from . import run  # noqa: F401 - the command would import it with the collector running
        _command(standby)


def _command(standby: Standby | None) -> None:
    with gc_paused(freeze=True):
        from ..base.program import program
        from .commands import app_for

    try:
        try:
            app_for(sys.argv[1:])(prog_name=program(), obj=standby)
        finally:
            _flush()
    except OSError as e:
        _say_unwritten(e)


def _bridge() -> int:
    """Run the one command that training images need, without the packages that they leave out."""
    from ..training.bridge.main import main as bridge

    return bridge(sys.argv[2:])


def _check_installation() -> None:
    require_posix()
    for package in ("typer", "rich"):  # the images leave them out
        if find_spec(package) is None:
            raise ConfigError(f"the fedjob command needs the package {package}: pip install fedjob")


def _leave(*_: object) -> NoReturn:
    """Exit at once: there is nothing to clean up, and an import could swallow or change an exception."""
    try:
        os.write(2, b"interrupted\n")
    finally:
        os._exit(EXIT_INTERRUPTED)


def _flush() -> None:
    if sys.stdout is not None:
        sys.stdout.flush()


def _say_unwritten(error: OSError) -> NoReturn:
    """Exit with one line if stdout caused the error, which writing a newline tells; else raise the error."""
    from ..base.terminal import discard_output, say

    try:
        os.write(1, b"\n")
    except OSError:
        discard_output()
        if not isinstance(error, BrokenPipeError):  # the reader closed the pipe on purpose
            with contextlib.suppress(OSError):  # the terminal has closed: stderr fails as well
                say(f"stdout: {error.strerror}", err=True)
        sys.exit(_EXIT_UNWRITTEN)
    raise error


if __name__ == "__main__":
    main()
