"""Subcommands of `fedjob site`, thin over `site`."""

from __future__ import annotations

import re
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ...api.limits import OUTPUT_BYTES
from ...cluster.access import needs
from .options import EXIT_CODES, Context, Format, JobName, Kubeconfig
from .runner import on_cluster, refuse

if TYPE_CHECKING:
    from ...cluster.client import Connection

app = typer.Typer(no_args_is_help=True, help="Connect sites in other clusters, and download a site's outputs.")

SiteName = Annotated[str, typer.Argument(metavar="SITE", help="Name of the site.", show_default=False)]
HubNamespace = Annotated[str, typer.Option("--namespace", "-n", help="Namespace of the hub's operator.")]


@app.command(epilog=EXIT_CODES)
def invite(
    name: SiteName,
    allow: Annotated[
        list[str] | None,
        typer.Option(metavar="NAMESPACE", help="Let jobs of this namespace use the site. Repeatable."),
    ] = None,
    hours: Annotated[int, typer.Option(min=1, max=720, help="How long the code can be used.")] = 24,
    namespace: HubNamespace = "fedjob-system",
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Print a join code, with which a site in another cluster connects to this hub.

    The code has the hub's address and CA, and a secret for one site. Send it as you would send a password.
    The commands that install the site go to standard error.

    Example: `fedjob site invite hospital-b --allow team-a > join-code.txt`
    """

    async def work(cluster: Connection) -> int:
        from . import site

        return await site.invite(cluster, name, allow or [], timedelta(hours=hours))

    on_cluster(kubeconfig, context, namespace, work, needs=needs.site(name, "create patch"))


@app.command("list", epilog=EXIT_CODES)
def list_(
    output: Format = "table",
    namespace: HubNamespace = "fedjob-system",
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """List all sites, like `kubectl get federatedsites`.

    Example: `fedjob site list`
    """

    async def work(cluster: Connection) -> int:
        from . import site

        return await site.show(cluster, output)

    on_cluster(kubeconfig, context, namespace, work)


@app.command(epilog=EXIT_CODES)
def approve(
    name: SiteName,
    key: Annotated[
        str,
        typer.Argument(
            metavar="KEY", help="The site's key, or its first 12 digits, as the site shows it.", show_default=False
        ),
    ] = "",
    namespace: HubNamespace = "fedjob-system",
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Approve a site that has used its join code, or was revoked. Without KEY, show the key and change nothing.

    Ask the site's administrator for the key: a different one means that the code was stolen. A site in the hub's
    own cluster has no key, and is approved at once.

    Example: `fedjob site approve hospital-b 5f3a90c2be71`
    """

    async def work(cluster: Connection) -> int:
        from . import site

        return await site.approve(cluster, name, key)

    on_cluster(kubeconfig, context, namespace, work, needs=needs.site(name, "patch"))


@app.command(epilog=EXIT_CODES)
def revoke(
    name: SiteName,
    namespace: HubNamespace = "fedjob-system",
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Revoke the approval of a site, in running jobs too. `fedjob site approve` undoes this.

    Example: `fedjob site revoke hospital-b`
    """

    async def work(cluster: Connection) -> int:
        from . import site

        return await site.revoke(cluster, name)

    on_cluster(kubeconfig, context, namespace, work, needs=needs.site(name, "patch"))


@app.command(epilog=EXIT_CODES)
def download(
    job: JobName,
    to: Annotated[
        Path | None, typer.Option("--output", "-o", metavar="DIR", help="Folder to write to. Default: ./JOB.")
    ] = None,
    folder: Annotated[
        str, typer.Option(help="The job's folder, or its beginning, if the job's name has several.", show_default=False)
    ] = "",
    claim: Annotated[
        str,
        typer.Option(
            help="Claim to read. Default: outputs.claim of the policy, else the job's own.", show_default=False
        ),
    ] = "",
    max_gib: Annotated[int, typer.Option(min=1, help="Most GiB to copy beside the model.")] = OUTPUT_BYTES.value >> 30,
    image: Annotated[
        str, typer.Option(help="Image with Python that reads the claim. Default: the operator's.", show_default=False)
    ] = "",
    namespace: Annotated[
        str | None, typer.Option("--namespace", "-n", help="Namespace of the site. Default: the context's.")
    ] = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Copy what a job has left at a site: the final model, the site's record and the script's files.

    Run it against the site's own cluster, also after the job was deleted. The model's download resumes, and is verified.

    Example: `fedjob site download digits -n hospital-b -o digits`
    """
    if not re.fullmatch("[a-z0-9][a-z0-9.-]*", job):
        refuse(f"JOB: {job!r} is not the name of a job; a SiteJob has it in its column JOB")

    async def work(cluster: Connection) -> None:
        from ...cluster.sites import site_download

        asked = site_download.Request(job, to or Path(job), folder, claim, image, max_gib << 30)
        await site_download.run(cluster, asked)

    on_cluster(kubeconfig, context, namespace, work, needs=needs.site_claim(claim))
