"""Options that the cluster commands share, named as in kubectl."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated, Literal

import typer

from .runner import refuse

EXIT_CODES = (
    "Exit codes: 0 success (with --watch or --wait: the job completed), 1 the job failed, 2 invalid job file or "
    "option, 3 cluster unreachable, request denied or job not found, 4 --timeout expired, 130 interrupted."
)
_SECONDS = {"s": 1, "m": 60, "h": 3600}

JobName = Annotated[str, typer.Argument(metavar="JOB", help="Name of the job.", show_default=False)]
Namespace = Annotated[
    str | None,
    typer.Option("--namespace", "-n", help="Namespace of the job. Default: the context's.", show_default=False),
]
Context = Annotated[
    str | None,
    typer.Option("--context", help="Kubeconfig context. Default: the current one.", show_default=False),
]
Kubeconfig = Annotated[
    Path | None,
    typer.Option(
        "--kubeconfig", help="Path of the kubeconfig. Default: $KUBECONFIG, else ~/.kube/config.", show_default=False
    ),
]
Format = Annotated[
    Literal["table", "wide", "json", "yaml", "name"], typer.Option("--output", "-o", "--format", help="Output format.")
]
Image = Annotated[
    str,
    typer.Option(
        "--image",
        help="Image of the pod that reads the server's volume. Default: the server's image.",
        show_default=False,
    ),
]


def parse_duration(option: str, given: str | None) -> int | None:
    """Parse a duration in kubectl's format, such as 90s, 10m or 1h30m, into seconds."""
    if given is None:
        return None
    parts = re.findall(r"(\d+)([smh])", given)
    if not parts or "".join(number + unit for number, unit in parts) != given:
        refuse(f"{option}: {given} is not a duration; use e.g. 90s, 10m or 1h30m")
    return sum(int(number) * _SECONDS[unit] for number, unit in parts)
