"""`fedjob bridge` in the command's help. A job starts it past this module: see `main`."""

from __future__ import annotations

from typing import Annotated

import typer

from ..training.bridge import LATENCY_SECONDS

EXIT_CODES = "Exit codes: those of a training script; 1 also for a failed trainer or invalid result, 2 invalid option."


def bridge(
    command: Annotated[
        list[str] | None,
        typer.Argument(metavar="-- COMMAND", help="The trainer. Each task's folder is added as the last argument."),
    ] = None,
    folder: Annotated[
        str | None,
        typer.Option(metavar="PATH", help="Folder shared with the trainer. Required without a command."),
    ] = None,
    init: Annotated[bool, typer.Option("--init", help="Ask the trainer for an initial model.")] = False,
    latency_wait: Annotated[
        int, typer.Option(metavar="SECONDS", help="How long to wait for missing or incomplete files of a result.")
    ] = LATENCY_SECONDS,
) -> None:
    """Let a trainer in any language take part in a job, through a folder of JSON and safetensors.

    Use it in `spec.trainer.command`. It runs COMMAND for each task; without one, it waits for a trainer that another
    system starts.

    Example: `fedjob bridge --init -- Rscript train.R`
    """
    from ..training.bridge.main import run

    raise typer.Exit(run(command or [], folder, latency_wait, init=init))
