"""The command `fedjob console`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from ..base.program import program
from ..errors import ConfigError
from .cluster.options import Context, Kubeconfig
from .cluster.runner import from_cluster, refuse

if TYPE_CHECKING:
    from ..cluster.client import Connection

EXIT_CODES = "Exit codes: 2 invalid option, 3 cluster unreachable or request denied, 130 stopped with Ctrl-C."

Port = Annotated[
    int, typer.Option(min=0, max=65_535, help="Port on 127.0.0.1. Default: a free one.", show_default=False)
]


def console(
    port: Port = 0,
    all_namespaces: Annotated[
        bool, typer.Option("--all-namespaces", "-A", help="Show the studies of all namespaces.")
    ] = False,
    namespace: Annotated[
        str | None,
        typer.Option("--namespace", "-n", help="Of a site, or of jobs. Default: the context's.", show_default=False),
    ] = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Serve the web console on this computer, with your own permissions, and print a link that logs in once.

    At a site it has the jobs to approve and the audit log; at the hub, the studies with their sites and curves.

    Example: `fedjob console -n hospital-a`
    """

    async def serve(cluster: Connection) -> None:
        try:
            from fedjob_console import command
        except ModuleNotFoundError as e:
            raise ConfigError(f"{program()} console needs the package {e.name}: pip install 'fedjob[cluster]'") from e
        await command.serve(cluster, port, all_namespaces=all_namespaces)

    try:
        from_cluster(kubeconfig, context, namespace, serve, "")
    except ConfigError as e:
        refuse(str(e))
