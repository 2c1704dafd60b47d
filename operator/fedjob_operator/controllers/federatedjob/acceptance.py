"""The condition Accepted of a job: whether the hub can run it, and allows it.  PURE

Each check returns the condition with the reason against the job, or None if it finds nothing.
"""

from __future__ import annotations

from typing import Final

from fedjob.jobfile.empty_fields import PROTECTIONS

from ...resources.pruned_fields import pruned_fields
from ..common.conditions import FALSE, TRUE, State
from . import script, server_bounds, server_jobs, sites
from .context import Context
from .persisted import PersistedState

ACCEPTED: Final = State(TRUE, "Accepted")


def check_job(context: Context) -> State | None:
    """Return the first reason why the job cannot run."""
    return (
        _check_protections(context)
        or _check_exposure(context)
        or check_names(context)
        or _check_script(context)
        or script.missing_workflow(context.spec)
        or _check_gateway(context)
        or sites.admission(context.spec, context.namespace, context.seen)
    )


def _check_protections(context: Context) -> State | None:
    """Check that the API server has dropped no protection that was applied without a value."""
    lines = pruned_fields(context.seen.job, lambda path: path in PROTECTIONS)
    return State(FALSE, "Invalid", "; ".join(lines)) if lines else None


def _check_exposure(context: Context) -> State | None:
    """Check that the job asks for the only type of Service that the hub creates."""
    exposure = context.spec.server.exposure
    if exposure.type == "ClusterIP":
        return None
    why = f"{exposure.type} is not supported; use ClusterIP, as remote sites use the gateway"
    return State(FALSE, "Unsupported", f"spec.server.exposure.type: {why}")


def check_names(context: Context) -> State | None:
    """Check that no object of another owner has a name that the job needs."""
    for child in context.seen.children:
        if not child.owned:
            return State(FALSE, "NameConflict", f"{child.kind} {child.name} exists and has another owner")
    return None


def _check_script(context: Context) -> State | None:
    """Check that the sites have a script to run."""
    if "compatibilityVersion" in context.status:
        return None  # the job started without this check, and its image may contain the script
    return script.missing(context.spec.trainer, context.settings.runtime_image)


def _check_gateway(context: Context) -> State | None:
    """Check that sites in other clusters can reach the server."""
    remote = [site.name for site in context.seen.sites.values() if site.remote]
    if context.settings.gateway or not remote:
        return None
    why = f"{sites.named(remote)}: in another cluster, but the hub has no gateway (gateway.address of its chart)"
    return State(FALSE, "NoGateway", why)


def check_server(context: Context, memory: PersistedState) -> State | None:
    """Check that the job's server is within the hub's bounds."""
    if server_jobs.is_active(context, memory):
        return None  # its spec was checked when it started
    settings = context.make_manifest_input(memory).settings
    objections = "; ".join(server_bounds.objections(context.spec, settings.bounds, settings.runtime_image))
    return State(FALSE, "ServerNotAllowed", objections) if objections else None
