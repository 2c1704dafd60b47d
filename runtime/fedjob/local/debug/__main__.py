"""`python -m fedjob.local.debug KEYS SOURCE`: the folder of a prepared run's keys, and that of its job file."""

from __future__ import annotations

import atexit
import faulthandler
import logging
import signal
import sys
from pathlib import Path

from ...api.config import read_server
from ...client.process.local_exit import limit_exit
from ...telemetry.logs import TextLines
from ..debug_run import SITES_FILE
from ..mode import SERVER_FILE
from .job import DebugJob
from .output import Output, Stream


def main() -> None:
    """Run the job. The command that has started this process reads its end from the run folder."""
    keys, source = map(Path, sys.argv[1:])
    config = read_server(keys / SERVER_FILE)
    sys.path[:] = [entry for entry in sys.path if Path(entry).absolute() != config.run]  # added by -m
    faulthandler.enable(2)
    _log_server_to(config.run / "logs" / "server.log")
    output = Output(config.run / "logs")
    sys.stdout = Stream(sys.stdout, 1, output)
    sys.stderr = Stream(sys.stderr, 2, output)

    job = DebugJob(config, keys / SITES_FILE, source, output)
    atexit.register(job.run_exit_handlers)
    limit_exit()
    try:
        error = job.run()
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    if isinstance(error, Exception):
        sys.excepthook = lambda *_: None  # it has been printed
        raise error  # an editor's debugger stops where an uncaught exception was raised


def _log_server_to(file: Path) -> None:
    handler = logging.FileHandler(file, encoding="utf-8")
    handler.setFormatter(TextLines("%(asctime)s %(levelname)s %(message)s"))
    logging.root.addHandler(handler)
    logging.root.setLevel(logging.INFO)


if __name__ == "__main__":
    main()
