"""Execution of a cluster command: connect, run, and turn every error into one line and an exit code."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn, TypeVar

import typer

from ...base.terminal import say
from ...cluster.access.rights import Right
from ...cluster.errors import ApiFailure, ClusterError
from .. import EXIT_INTERRUPTED

if TYPE_CHECKING:
    from ...cluster.client import Connection

EXIT_USAGE, EXIT_CLUSTER, EXIT_TIMEOUT = 2, 3, 4

Work = Callable[["Connection"], Awaitable[int]]
Result = TypeVar("Result")


def on_cluster(
    kubeconfig: Path | None,
    context: str | None,
    namespace: str | None,
    work: Work,
    before: str = "",
    *,
    needs: Sequence[Right] = (),
) -> NoReturn:
    """Connect to the cluster, run `work` and exit with the code that it returns.

    before: text before any error. needs: all permissions of the command, from the module `needs`. After a denial, the
    remedy grants those that the user lacks; a command that makes a single request needs no list.
    """
    raise typer.Exit(from_cluster(kubeconfig, context, namespace, work, before, needs=needs))


def from_cluster(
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
        from ...cluster.access.access_review import explain
        from ...cluster.client import Where, connected
    except ModuleNotFoundError as e:
        refuse(f"{program()} needs the package {e.name} for this command: pip install 'fedjob[cluster]'")

    async def run() -> Result:
        async with connected(Where(kubeconfig, context, namespace)) as cluster:
            try:
                return await work(cluster)
            except ApiFailure as e:
                raise ClusterError(await explain(cluster, e, needs)) from e

    try:
        return asyncio.run(run())
    except ClusterError as e:
        refuse(f"{before}{e}", e.exit_code)
    except KeyboardInterrupt:
        raise typer.Exit(EXIT_INTERRUPTED) from None


def refuse(message: str, code: int = EXIT_USAGE) -> NoReturn:
    """Exit with one line on stderr."""
    say(message, err=True)
    raise typer.Exit(code)


def program() -> str:
    """Return the command's name as the user typed it: `fedjob` or `kubectl fedjob`."""
    return "kubectl fedjob" if Path(sys.argv[0]).name.startswith("kubectl") else "fedjob"
