"""`fedjob site`: sites in other clusters, from the invitation to the revocation."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from ...api.v1alpha1.names import FEDERATED_SITE
from ...api.v1alpha1.site import SiteChart
from ...base.program import program
from ...base.terminal import emit, say
from ...base.text.sanitize import one_line
from ...cluster.client import APPLY, FIELD_MANAGER, MERGE, Connection
from ...cluster.errors import EXIT_USAGE, ApiFailure, ClusterError
from ...cluster.jobs import condition
from ...cluster.objects import listed
from ...trust.security import join_code
from ...trust.security.join_code import JoinCode
from . import table
from .formats import print_objects
from .site_install import instructions

_PUBLISHED_SECONDS = 15.0  # the operator needs a few
_UPGRADE_SECONDS = 45.0  # for new replicas to start and take the lease
_PAUSE_SECONDS = 0.5
_HUB_NAMESPACE = "fedjob-system"
_LEAST_DIGITS = 12  # of a key, to name it

Raw = dict[str, Any]


async def invite(cluster: Connection, name: str, namespaces: Sequence[str], valid: timedelta) -> int:
    """Register a site and print a join code for it. namespaces: whose jobs may use the site; none for no change."""
    secret = secrets.token_urlsafe(32)
    end = datetime.fromtimestamp(cluster.now(), UTC) + valid
    invitation = {"secretDigest": join_code.secret_digest(secret), "expiresAt": f"{end:%Y-%m-%dT%H:%M:%SZ}"}
    spec: Raw = {"type": "Remote", "remote": {"invitation": invitation}}
    if namespaces:
        spec["allowedNamespaces"] = list(namespaces)
    site = await _written(cluster, name, spec)
    status = await _published(cluster, name)
    hub = status["connection"]
    code = JoinCode(name, hub["address"], hub["serverNames"][0], hub["caBundle"], secret)
    say(f"Join code for {name}, valid until {invitation['expiresAt']}. Keep it secret.", err=True)
    chart = SiteChart.model_validate(status.get("chart") or {}, extra="ignore")  # the hub may be newer
    for line in instructions(chart, hub.get("version")):
        say(line, err=True)
    say(f"Then here: {program()} site approve {name}{_place(cluster)}", err=True)
    if not site["spec"].get("allowedNamespaces"):
        say("No namespace may use the site yet; repeat with --allow NAMESPACE.", err=True)
    emit(join_code.write(code) + "\n")
    return 0


async def approve(cluster: Connection, name: str, key: str) -> int:
    """Approve the key that has used a site's join code, or its enrolled one. key: the first digits that it shows.

    A site in the hub's own cluster has no key.
    """
    site = await _found(cluster, name)
    if site["spec"].get("type") != "Remote":
        if key:
            raise ClusterError(
                f"{name} is in the hub's own cluster and has no key; run: {program()} site approve {name}{_place(cluster)}"
            )
        await _written(cluster, name, {"approved": True})
        say(f"{name} approved")
        return 0
    keys = keys_of(site)
    if not keys:
        raise ClusterError(
            f"{name} has not used a join code yet; create one with: {program()} site invite {name}{_place(cluster)}"
        )
    if not key:
        say(f"{name} asks to join with the key {keys[0]}", err=True)
        say("Compare it with the one that the site shows: kubectl -n fedjob describe sitepolicy default", err=True)
        say(f"If they are equal: {program()} site approve {name} {keys[0]}{_place(cluster)}", err=True)
        for former in keys[1:]:
            say(f"To admit the installation that enrolled earlier instead, approve its key: {former}", err=True)
        return EXIT_USAGE
    await _written(cluster, name, {"approved": True, "remote": {"approvedKey": named_key(name, keys, key)}})
    say(f"{name} approved")
    return 0


def keys_of(site: Raw) -> list[str]:
    """Return the keys of a FederatedSite that can be approved: the one that asks to join, then the enrolled one."""
    enrolment = (site.get("status") or {}).get("enrolment") or {}
    return list(dict.fromkeys(filter(None, (enrolment.get("requestedKey"), enrolment.get("key")))))


def named_key(name: str, keys: Sequence[str], digits: str) -> str:
    """Return the key of the site `name` that begins with these digits. Raises ClusterError."""
    if len(digits) < _LEAST_DIGITS:
        raise ClusterError(f"KEY has {len(digits)} digits; give at least the first {_LEAST_DIGITS}")
    for key in keys:
        if key.startswith(digits.lower()):
            return key
    raise ClusterError(f"{name} asks to join with another key, {keys[0]}; do not approve a key that the site denies")


async def revoke(cluster: Connection, name: str) -> int:
    """Stop trusting a site at once."""
    await _found(cluster, name)
    await _written(cluster, name, {"approved": False})
    say(f"{name} revoked: the hub rejects its requests, and the servers of running jobs refuse it within 10 s")
    say(
        f"Jobs that lack their quorum without it fail. To admit it again: {program()} site approve {name}{_place(cluster)}",
        err=True,
    )
    return 0


async def show(cluster: Connection, output: str) -> int:
    """Print all sites. output: table, wide, json, yaml or name."""
    what = f"list sites (federatedsites.fedjob.dev) in namespace {cluster.namespace}"
    if output not in ("table", "wide"):
        print_objects(await listed(cluster, FEDERATED_SITE, cluster.namespace, what), output)
        return 0
    _, found = await cluster.call("GET", FEDERATED_SITE.path(cluster.namespace), what, accept=table.ACCEPT)
    if not found.get("rows"):
        say(
            f"no sites in namespace {cluster.namespace}; invite one with: {program()} site invite NAME{_place(cluster)}",
            err=True,
        )
        return 0
    say(table.text(table.rows(found, wide=output == "wide", namespaces=False)))
    sites = await listed(cluster, FEDERATED_SITE, cluster.namespace, what)
    for site in sites["items"]:
        connected = condition(site, "Connected")
        if connected.get("reason") in ("UnsupportedVersion", "SupersededConnection"):
            say(f"warning: {site['metadata']['name']}: {one_line(connected['message'])}", err=True)
    return 0


def _place(cluster: Connection) -> str:
    """Return the option with which a printed command finds the same hub."""
    return "" if cluster.namespace == _HUB_NAMESPACE else f" -n {cluster.namespace}"


async def _found(cluster: Connection, name: str) -> Raw:
    what = f"get the site {name} in namespace {cluster.namespace} (federatedsites.fedjob.dev)"
    try:
        found: Raw = await cluster.get(FEDERATED_SITE.path(cluster.namespace, name), what)
    except ApiFailure as e:
        if e.status != 404 or e.no_such_kind:
            raise
        raise ClusterError(
            f"no site {name} in namespace {cluster.namespace}; see: {program()} site list{_place(cluster)}"
        ) from e
    return found


async def _written(cluster: Connection, name: str, spec: Raw) -> Raw:
    """Change fields of a site's spec, and create the site if it does not exist."""
    what = f"change the site {name} in namespace {cluster.namespace} (create and patch federatedsites.fedjob.dev)"
    path, strict = FEDERATED_SITE.path(cluster.namespace), [("fieldValidation", "Strict")]
    try:
        _, found = await cluster.call("PATCH", f"{path}/{name}", what, query=strict, body={"spec": spec}, content=MERGE)
    except ApiFailure as e:
        if e.status != 404 or e.no_such_kind:
            raise
        made = {
            "apiVersion": FEDERATED_SITE.api_version, "kind": FEDERATED_SITE.name, "metadata": {"name": name}, "spec": spec,
        }  # fmt: skip
        # Unlike a POST, an apply can be allowed for this site alone.
        query = [*strict, ("fieldManager", FIELD_MANAGER)]
        _, found = await cluster.call("PATCH", f"{path}/{name}", what, query=query, body=made, content=APPLY)
    result: Raw = found
    return result


async def _published(cluster: Connection, name: str) -> Raw:
    """Return a site's status once it tells how sites reach the hub. After an upgrade, the old operator may still lead."""
    loop = asyncio.get_running_loop()
    until, processed = loop.time() + _PUBLISHED_SECONDS, False
    while loop.time() < until:
        status: Raw = (await _found(cluster, name)).get("status") or {}
        connection: Raw = status.get("connection") or {}
        if connection.get("address") and connection.get("caBundle"):
            return status
        if connection.get("caBundle") and not processed:
            say("The hub has no gateway.address yet; waiting in case an upgrade is in progress.", err=True)
            until, processed = loop.time() + _UPGRADE_SECONDS, True
        await asyncio.sleep(_PAUSE_SECONDS)
    if processed:
        raise ClusterError(
            "the hub is not reachable from other clusters; set gateway.address in its Helm release. If it is set, "
            f"wait for the upgrade: kubectl -n {cluster.namespace} rollout status deployment"
        )
    raise ClusterError(
        f"no operator has processed the site {name}; check that one runs in namespace {cluster.namespace} "
        "(-n names another)"
    )
