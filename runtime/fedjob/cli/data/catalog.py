"""`fedjob data catalog`."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Annotated

import typer

from ...base.terminal import emit, say
from ..cluster.options import Context, Kubeconfig, Namespace
from ..cluster.runner import on_cluster, refuse
from ..options import Output, OutputOption

if TYPE_CHECKING:
    from ...cluster.client import Connection

EXIT_CODES = (
    "Exit codes: 0 success, 2 invalid schema or option, 3 cluster unreachable, request denied or not published, "
    "130 interrupted."
)


def catalog(
    site: Annotated[
        str, typer.Argument(metavar="[SITE]", help="Show this site's columns and rules.", show_default=False)
    ] = "",
    schema: Annotated[
        str, typer.Option(metavar="DATA", help="Print only the Table Schema of this dataset.", show_default=False)
    ] = "",
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """List the sites that your jobs may use, with the datasets, images and workflows that they publish.

    Example: `fedjob data catalog hospital-a`
    """
    if schema and not site:
        refuse(f"--schema needs a site: fedjob data catalog SITE --schema {schema}")

    async def work(cluster: Connection) -> None:
        from ...cluster.catalogs.reading import find_catalog, find_schema, list_catalogs
        from .catalog_text import describe_site, describe_sites, to_document

        if schema:
            emit(json.dumps(await find_schema(cluster, site, schema), indent=2) + "\n")
            return
        found = [await find_catalog(cluster, site)] if site else list((await list_catalogs(cluster)).values())
        if output == "json":
            emit(json.dumps([to_document(each) for each in found]) + "\n")
        else:
            say("\n".join(describe_site(found[0]) if site else describe_sites(found)))

    on_cluster(kubeconfig, context, namespace, work)
