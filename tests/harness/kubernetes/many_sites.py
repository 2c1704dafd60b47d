"""Hundreds of sites in one process, each the real client of a site's operator with an identity of its own.

    python -m harness.kubernetes.many_sites KUBECONFIG FOLDER

FOLDER has a file per site, as `write` makes it; the site's namespace has its name. Prints a line of JSON whenever the
number of connected sites or of their SiteJobs changes.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from fedjob.trust.security import certificates
from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.kube.cache import Store
from fedjob_operator.kube.client import ApiServer
from fedjob_operator.resources.trust import Trust
from fedjob_operator.settings import SITE, Settings
from fedjob_operator.site_link import registration
from fedjob_operator.site_link.connection import HubLink
from fedjob_operator.site_link.registration import Registration
from fedjob_operator.site_link.site_jobs import SiteJobs
from fedjob_operator.telemetry.metrics import Metrics


def write(folder: Path, sites: Sequence[str], authority: pki.Authority, address: str) -> dict[str, str]:
    """Write the registration of each site, as its Secret would have it. Return the digest of each site's key."""
    keys = {}
    for site in sites:
        key, request = certificates.new_request()
        made = authority.sign(request, pki.HUB_UID, site, (), datetime.now(UTC), timedelta(days=7))
        trust = Trust(authority.trust.issuer, authority.bundle.decode())
        known = Registration(site, address, authority.trust_domain, "", trust, certificate=made, key=key)
        (folder / site).write_text(json.dumps(registration.to_secret(known, site)))
        keys[site] = certificates.requested_key_digest(request)
    return keys


async def run(kubeconfig: str, folder: Path) -> None:
    """Keep all sites connected."""
    metrics = Metrics()
    cluster = ApiServer(metrics, may_write=lambda: None)
    await cluster.open(kubeconfig)
    links = []
    for file in sorted(folder.iterdir()):
        await cluster.apply(json.loads(file.read_text()))
        settings = Settings(
            file.name, "", "many", controllers=frozenset({SITE}), namespaces=(file.name,), trust_domain="fedjob.local"
        )
        link = HubLink(cluster, settings, SiteJobs(cluster, Store(), settings, lambda _: None), lambda: None)
        await link.load()
        links.append(link)
    tasks = [asyncio.create_task(link.follow()) for link in links]
    before = (0, 0)
    while not any(task.done() for task in tasks):
        connected = sum(link.state.reason == "Connected" for link in links)
        jobs = sum(link.jobs.store.sizes().get(names.SITE_JOB.name, 0) for link in links)
        if (connected, jobs) != before:
            before = connected, jobs
            print(json.dumps({"connected": connected, "jobs": jobs}), flush=True)  # noqa: T201 - its output
        await asyncio.sleep(0.05)
    await asyncio.gather(*tasks)


if __name__ == "__main__":
    asyncio.run(run(sys.argv[1], Path(sys.argv[2])))
