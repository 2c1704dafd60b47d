"""Subcommands of `fedjob results`, thin over `fedjob.cluster.kept`."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from ...base.terminal import confirmed, emit, say
from ...cluster.access import needs
from ...cluster.errors import EXIT_USAGE
from ...cluster.kept.records import KeptResult, format_time, read_result
from ..options import Output, OutputOption
from . import table
from .options import EXIT_CODES, Context, JobName, Kubeconfig, Namespace
from .runner import on_cluster, refuse

if TYPE_CHECKING:
    from ...cluster.client import Connection

app = typer.Typer(no_args_is_help=True, help="List and delete the results that the hub keeps of deleted jobs.")


@app.command("list", epilog=EXIT_CODES)
def list_(
    everywhere: Annotated[bool, typer.Option("--all-namespaces", "-A", help="List those of all namespaces.")] = False,
    output: Annotated[Output, OutputOption] = "table",
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """List the results of deleted jobs, and when they expire. `fedjob download JOB` downloads them.

    Example: `fedjob results list -n team-a`
    """

    async def work(cluster: Connection) -> None:
        from ...cluster.kept.claims import list_results

        results = await list_results(cluster, "" if everywhere else cluster.namespace)
        if output == "json":
            emit(json.dumps([_to_json(result) for result in results], indent=2) + "\n")
        elif results:
            say(table.text(_list_rows(results, everywhere=everywhere)))
        else:
            place = "any namespace" if everywhere else f"namespace {cluster.namespace}"
            say(f"no results of deleted jobs in {place}", err=True)

    on_cluster(kubeconfig, context, namespace, work, needs=needs.list_results())


def _to_json(result: KeptResult) -> dict[str, object]:
    return {
        "namespace": result.namespace,
        "job": result.job,
        "jobUid": result.job_uid,
        "claim": result.claim,
        "size": result.size,
        "state": result.state,
        "created": format_time(result.created),
        "deleted": format_time(result.deleted) or None,
        "expires": format_time(result.expires) or None,
        "hasSiteUpdates": result.has_site_updates,
    }


def _list_rows(results: Sequence[KeptResult], *, everywhere: bool) -> list[list[str]]:
    rows = [["NAMESPACE", "JOB", "STATE", "DELETED", "EXPIRES", "SIZE", "SITE UPDATES", "CLAIM"]]
    for result in results:
        times = [format_time(time) or "<not set>" for time in (result.deleted, result.expires)]
        updates = "present" if result.has_site_updates else "removed"
        rows.append([result.namespace, result.job, result.state, *times, result.size, updates, result.claim])
    return rows if everywhere else [row[1:] for row in rows]


@app.command(epilog=EXIT_CODES)
def delete(
    name: JobName,
    others: Annotated[
        list[str] | None, typer.Argument(metavar="MORE...", help="Further jobs, such as those of a series.")
    ] = None,
    claim: Annotated[
        str,
        typer.Option(metavar="NAME", help="Only this claim. Default: all of the job's name.", show_default=False),
    ] = "",
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    namespace: Namespace = None,
    context: Context = None,
    kubeconfig: Kubeconfig = None,
) -> None:
    """Delete the results of a deleted job now, for good. A job that exists keeps its own.

    Example: `fedjob results delete digits`
    """
    if not yes and not sys.stdin.isatty():
        refuse("no terminal to ask for confirmation; to delete the results without it, use --yes")
    if claim and others:
        refuse("--claim: names the claim of one job; remove the further jobs")
    names = list(dict.fromkeys([name, *(others or ())]))

    async def work(cluster: Connection) -> int:
        from ...cluster.kept.claims import delete_claim, find_claims

        # All are found first, so that a typo deletes nothing.
        kept = [found for each in names for found in await find_claims(cluster, each, claim)]
        losses = "\n".join(_describe_loss(read_result(each)) for each in kept)
        if not (yes or confirmed(f"{losses}\nThis cannot be undone. Delete?")):
            say("nothing was deleted", err=True)
            return EXIT_USAGE
        for each in kept:
            await delete_claim(cluster, each)
        return 0

    rights = [right for each in names for right in needs.delete_results(each)]
    on_cluster(kubeconfig, context, namespace, work, needs=list(dict.fromkeys(rights)))


def _describe_loss(result: KeptResult) -> str:
    what = "results" if result.state == "Complete" else "last checkpoint"
    return f"this deletes the {what} of {result.job} in namespace {result.namespace} (claim {result.claim})"
