"""Entry point of `fedjob-site`."""

from __future__ import annotations

import io
import os
import signal
import sys
from importlib.util import find_spec

from fedjob.base.terminal import say_error

_EXIT_USAGE = 2


def main() -> None:
    """Run the command."""
    if sys.platform != "linux":
        say_error("a site needs Linux, with Podman, Apptainer or Docker")
        sys.exit(_EXIT_USAGE)
    if find_spec("aiohttp") is None:
        say_error("fedjob-site needs the package aiohttp: pip install 'fedjob[site]'")
        sys.exit(_EXIT_USAGE)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # the locale's encoding may lack "ε"
            stream.reconfigure(errors="backslashreplace")
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.umask(0o077)
    from .commands import app

    app(prog_name="fedjob-site")


if __name__ == "__main__":
    main()
