"""The options of `fedjob approve` and `fedjob deny`, and their question."""

from __future__ import annotations

from dataclasses import dataclass

import typer

from ...base.terminal import confirmed
from ...cluster.errors import EXIT_USAGE
from ...cluster.sites.site import Place
from .. import EXIT_INTERRUPTED
from ..cluster.runner import refuse
from ..options import Output


@dataclass(frozen=True)
class Request:
    """The options of both commands. name: of the job. digest: the one that the user has named, if any."""

    place: Place
    name: str
    digest: str | None
    is_full: bool
    timeout_seconds: int
    output: Output


def confirm(question: str, participle: str) -> None:
    """Ask on stderr, and exit unless the answer is yes. participle: such as "approved"."""
    try:
        is_confirmed = confirmed(f"\n{question}")
    except typer.Abort:  # its exit code would be that of a refusal
        refuse(f"\nnothing was {participle}", EXIT_INTERRUPTED)
    if not is_confirmed:
        refuse(f"nothing was {participle}", EXIT_USAGE)
