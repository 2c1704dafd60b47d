"""`fedjob get`: the jobs of one namespace or of all."""

from __future__ import annotations

from ...api.v1alpha1.names import FEDERATED_JOB
from ...base.terminal import say
from ...cluster.client import Connection
from ...cluster.jobs import find
from ...cluster.objects import listed
from . import table
from .formats import print_objects


async def show(cluster: Connection, name: str | None, output: str, *, everywhere: bool) -> int:
    """Print one job, or all. output: table, wide, json, yaml or name."""
    namespace = "" if everywhere else cluster.namespace
    what = "list jobs (federatedjobs.fedjob.dev)" + (
        f" in namespace {namespace}" if namespace else " in all namespaces"
    )
    if output not in ("table", "wide"):
        one = name is not None and await find(cluster, name)
        print_objects(one or await listed(cluster, FEDERATED_JOB, namespace, what), output)
        return 0
    if name is not None:
        await find(cluster, name)  # raises with similar names if there is no such job
    query = [("fieldSelector", f"metadata.name={name}")] if name is not None else []
    _, found = await cluster.call("GET", FEDERATED_JOB.path(namespace), what, query=query, accept=table.ACCEPT)
    if not found.get("rows"):
        say(f"no jobs in {f'namespace {namespace}' if namespace else 'any namespace'}", err=True)
        return 0
    say(table.text(table.rows(found, wide=output == "wide", namespaces=everywhere)))
    return 0
