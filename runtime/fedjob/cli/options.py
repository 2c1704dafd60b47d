"""Options that local and cluster commands share."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Any, Literal

import typer
from typer.core import TyperGroup

from ..base.terminal import say_error

_DEFAULT_JOB_FILE = Path("job.yaml")
_OTHER_JOB_FILES = ("job.yml", "job.json", "job.toml")

OptionalJobFile = Annotated[
    Path | None,
    typer.Argument(metavar="FILE", help="Job file: YAML, JSON or TOML. Default: job.yaml.", show_default=False),
]
Overrides = Annotated[
    list[str] | None,
    typer.Option(
        "--set",
        metavar="FIELD=VALUE",
        help="Change a field of the job file, e.g. workflow.rounds=3 or trainer.env.LR=0.05. Repeatable.",
        show_default=False,
    ),
]
Vary = Annotated[
    list[str] | None,
    typer.Option(
        "--vary",
        metavar="FIELD=A,B,C",
        help="Make one job for each value of a field, e.g. trainer.env.FOLD=0,1,2,3,4. Repeat it for a grid.",
        show_default=False,
    ),
]
Seeds = Annotated[
    int | None,
    typer.Option("--seeds", metavar="N", help="Repeat each job with N seeds, counting up from its workflow.seed."),
]
Baseline = Annotated[
    bool,
    typer.Option("--baseline", help="Also train each site alone, so that the report shows what each site gains."),
]
Output = Literal["table", "json"]
OutputOption = typer.Option(
    "--output", "-o", "--format", help="Output format. With json, everything else goes to stderr."
)


BestOption = typer.Option("--best", help="Take the model with the best score instead of the final one.")


def choose_job_file(given: Path | None) -> Path:
    """Return the given job file, or else job.yaml in the current directory. Exits with one line if there is neither."""
    if given is not None:
        return given
    if os.path.lexists(_DEFAULT_JOB_FILE):  # loading it reports a broken link
        return _DEFAULT_JOB_FILE

    others = [name for name in _OTHER_JOB_FILES if os.path.lexists(name)]
    if others:
        advice = f"to use {others[0]}, pass its name"
    else:
        advice = "pass the path of a job file, or create a project with: fedjob new my-project"
    say_error(f"no {_DEFAULT_JOB_FILE} in the current directory; {advice}")
    raise typer.Exit(2)


class CommandGroup(TyperGroup):
    """A group of commands whose help shows flags without a type."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments, which may print the help."""
        _hide_flag_types(self, ctx)
        return super().parse_args(ctx, args)


def _hide_flag_types(command: Any, ctx: Any) -> None:
    """Keep typer from showing `--resume <bool>`, as if a flag took a value, in a command and its subcommands."""
    for parameter in command.get_params(ctx):
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
    for subcommand in getattr(command, "commands", {}).values():
        _hide_flag_types(subcommand, ctx)
