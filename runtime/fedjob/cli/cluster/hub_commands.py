"""Subcommands of `fedjob hub`, thin over `hub_backup` and `hub_restore`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ...base.files import exists
from ...cluster.access import needs
from ..options import Output, OutputOption
from .options import EXIT_CODES, Context, Kubeconfig
from .runner import on_cluster, refuse
from .site_commands import HubNamespace

if TYPE_CHECKING:
    from ...cluster.client import Connection

app = typer.Typer(no_args_is_help=True, help="Back up and restore a hub.")

Folder = Annotated[Path, typer.Argument(metavar="FOLDER", help="Folder of the backup.", show_default=False)]


@app.command(epilog=EXIT_CODES)
def backup(
    folder: Folder,
    output: Annotated[Output, OutputOption] = "table",
    namespace: HubNamespace = "fedjob-system",
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Save the hub's CA, its sites, and all jobs with their volumes in a new folder. Running jobs continue.

    If a volume cannot be read, the backup has everything else, and the exit code is 3.

    Example: `fedjob hub backup hub-backup`
    """
    if exists(folder) and (not folder.is_dir() or any(folder.iterdir())):
        refuse(f"{folder}: exists and is not an empty folder; give each backup a new one")

    async def work(cluster: Connection) -> int:
        from .hub_backup import back_up

        try:
            return await back_up(cluster, folder, output)
        except OSError as e:
            refuse(f"cannot write the backup to {folder}: {e.strerror}")

    on_cluster(kubeconfig, context, namespace, work, needs=needs.hub_backup(namespace))


@app.command(epilog=EXIT_CODES)
def restore(
    folder: Folder,
    output: Annotated[Output, OutputOption] = "table",
    namespace: HubNamespace = "fedjob-system",
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Restore a backup into a hub that was installed with `--set replicas=0`. Unfinished jobs come back suspended.

    Objects that exist stay as they are, so the command can be run again after an interruption.

    Example: `fedjob hub restore hub-backup`
    """

    async def work(cluster: Connection) -> int:
        from . import hub_restore

        try:
            saved = hub_restore.read_backup(folder)
        except ValueError as e:
            refuse(str(e))
        return await hub_restore.restore(cluster, saved, folder, output)

    on_cluster(kubeconfig, context, namespace, work)
