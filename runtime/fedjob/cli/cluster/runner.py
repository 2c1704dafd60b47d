"""Execution of a cluster command: connect, run, and turn every error into one line and an exit code."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import typer

from ...base.program import program
from ...base.terminal import say
from ...cluster.access.rights import Right
from ...cluster.errors import EXIT_USAGE, ClusterError
from ...cluster.events import listening
from ...cluster.printer import Printer
from .. import EXIT_INTERRUPTED

if TYPE_CHECKING:
    from ...cluster.client import Connection

Work = Callable[["Connection"], Awaitable[int | None]]


def on_cluster(
    kubeconfig: Path | None,
    context: str | None,
    namespace: str | None,
    work: Work,
    before: str = "",
    *,
    needs: Sequence[Right] = (),
) -> NoReturn:
    """Connect to the cluster, run `work` and exit with the code that it returns, if any.

    before: text before any error. needs: all permissions of the command, from the module `needs`. After a denial, the
    remedy grants those that the user lacks; a command that makes a single request needs no list.
    """
    raise typer.Exit(from_cluster(kubeconfig, context, namespace, work, before, needs=needs) or 0)


def from_cluster[Result](
    kubeconfig: Path | None,
    context: str | None,
    namespace: str | None,
    work: Callable[[Connection], Awaitable[Result]],
    before: str,
    *,
    needs: Sequence[Right] = (),
) -> Result:
    """Connect to the cluster and return the result of `work`. Exits on an error, as `on_cluster` does."""
    import asyncio  # here, as local commands do not need it

    try:
        from ...cluster.client import Where
        from ...cluster.session import perform
    except ModuleNotFoundError as e:
        refuse(f"{program()} needs the package {e.name} for this command: pip install 'fedjob[cluster]'")

    try:
        with listening(Printer()):
            return asyncio.run(perform(Where(kubeconfig, context, namespace), work, needs))
    except ClusterError as e:
        refuse(f"{before}{e}", e.exit_code)
    except KeyboardInterrupt:
        raise typer.Exit(EXIT_INTERRUPTED) from None


def refuse(message: str, code: int = EXIT_USAGE) -> NoReturn:
    """Exit with one line on stderr."""
    say(message, err=True)
    raise typer.Exit(code)
