"""The hub's API and a site's operator in one event loop, over real TLS on loopback.

Objects live in memory, so that a test can count writes and inject failures in milliseconds.
tests/e2e/control_plane/operator/test_remote_sites.py has the same parts with real API servers.
"""

import asyncio
import contextlib
import itertools
import json
import ssl
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import aiohttp
import uvloop

from fedjob import __version__
from fedjob.api import limits
from fedjob.trust.security import tls
from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.hub_api.enrolment import EnrolmentApi
from fedjob_operator.hub_api.registry import Registry
from fedjob_operator.hub_api.server import Endpoint
from fedjob_operator.hub_api.sites import SiteApi
from fedjob_operator.kube.cache import Store
from fedjob_operator.resources import link
from fedjob_operator.settings import SITE, Settings
from fedjob_operator.site_link import registration
from fedjob_operator.site_link.connection import HubLink
from fedjob_operator.site_link.site_jobs import SiteJobs
from fedjob_operator.telemetry.metrics import Metrics

HOST, DOMAIN, NAMESPACE, CLUSTER = "127.0.0.1", "fedjob.local", "fedjob", "uid-fedjob"
DIGEST = "d" * 64
WEEK = timedelta(days=7)


def run(scenario):
    """Run a test's coroutine on the operator's event loop, and fail on an error that nothing has handled."""
    errors = []
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.get_loop().set_exception_handler(lambda _, context: errors.append(context))
        runner.run(scenario)
        assert not errors


async def until(condition, seconds=30):
    async with asyncio.timeout(seconds):
        while not condition():
            await asyncio.sleep(0.01)


def lower(monkeypatch, **values):
    """Change fixed limits for one test."""
    for name, value in values.items():
        monkeypatch.setattr(limits, name, replace(getattr(limits, name), value=value))


class Objects:
    """The objects of a cluster. judge: called with each manifest before it is written, and may raise ApiError."""

    def __init__(self):
        self.store, self.all, self.written, self.judge = Store(), {}, [], lambda _: None
        self._versions = itertools.count(1)

    def put(self, kind, name, metadata=None, **parts):
        """Create or change an object."""
        before = self.all.get((kind, name), {"metadata": {"generation": 0}})
        own = {"name": name, "namespace": NAMESPACE, "uid": f"uid-{name}", "creationTimestamp": "2020-01-01T00:00:00Z"}
        own |= {"resourceVersion": str(next(self._versions))}
        own |= {"generation": before["metadata"]["generation"] + ("spec" in parts)}
        metadata = {**before["metadata"], **(metadata or {}), **own}
        raw = self.all[kind, name] = {**before, **parts, "apiVersion": "v1", "kind": kind, "metadata": metadata}
        if kind != "Secret":
            self.store.see(kind, raw)
        return raw

    async def get(self, kind, _namespace, name):
        """See `Cluster.get`."""
        return {"metadata": {"uid": CLUSTER}} if kind is names.NAMESPACE else self.all.get((kind.name, name))

    async def apply(self, manifest, **_):
        """See `Cluster.apply`."""
        await asyncio.sleep(0)
        self.judge(manifest)
        self.written.append(manifest["kind"])
        return self.put(name=manifest["metadata"]["name"], **manifest)

    async def delete(self, target):
        """See `Cluster.delete`."""
        self.store.gone(target.kind, self.all.pop((target.kind, target.name)))

    def jobs(self):
        """Return the SiteJobs by the UID of their job."""
        return {raw["spec"]["job"]["uid"]: raw for (kind, _), raw in self.all.items() if kind == "SiteJob"}


class Hub:
    """A hub behind a gateway. closed: the gateway's ports, "api" or "enrolment", that drop new connections."""

    async def start(self):
        """Open the ports, and return the hub."""
        self.objects, self.closed = Objects(), set()
        self.authority = pki.create(DOMAIN, datetime.now(UTC) - 20 * WEEK, 100 * WEEK)
        self._gateway = await asyncio.start_server(self._route, HOST, 0, backlog=1024)
        self.address = f"{HOST}:{self._gateway.sockets[0].getsockname()[1]}"
        settings = Settings(NAMESPACE, "runtime", "hub", gateway=self.address)
        self.registry = Registry(self.objects, self.objects.store, settings, lambda: self.authority, lambda: True)
        self.sites = SiteApi(self.registry, time.monotonic, lambda _: None)
        self.objects.store.site_job_changed = self.sites.changed
        routes = self.sites.routes(), EnrolmentApi(self.registry).routes()
        endpoint = Endpoint(
            self.objects, Metrics(), lambda: self.authority, "hub.test", DOMAIN, WEEK, time.monotonic, *routes
        )
        self.ports = {"api": await endpoint.serve(0, HOST), "enrolment": await endpoint.serve_enrolment(0, HOST)}
        return self

    async def _route(self, reader, writer):
        async def copy(source, sink):
            with contextlib.closing(sink):
                while data := await source.read(2**16):
                    sink.write(data)
                    await sink.drain()

        with contextlib.closing(writer), contextlib.suppress(OSError, RuntimeError, asyncio.CancelledError):
            hello = await reader.read(2**16)
            if (port := "enrolment" if b"enrol." in hello else "api") not in self.closed:
                answers, requests = await asyncio.open_connection(HOST, self.ports[port])
                requests.write(hello)
                await asyncio.gather(copy(reader, requests), copy(answers, writer), return_exceptions=True)

    def member(self, site, age=timedelta(0)):
        """Register a site, and return its credentials, which were issued this long ago."""
        self.objects.put("FederatedSite", site, spec={"type": "Remote", "approved": True})
        return self.authority.issue(pki.HUB_UID, site, (), datetime.now(UTC) - age, WEEK)

    def spec(self, site, uid, **more):
        """Return the spec of a SiteJob."""
        return {
            "trustDomain": DOMAIN, "job": {"name": "job", "namespace": NAMESPACE, "uid": uid, "attempt": 1},
            "site": site, "sites": [site], "server": {"address": self.address, "name": "server"},
            "workflow": {"type": "FedAvg", "rounds": 1}, "trainer": {"image": "image", "command": ["train"]},
            "restarts": {"allowed": 1}, **more,
        }  # fmt: skip

    def assign(self, site, uid, **more):
        """Give a site a job."""
        labels = {names.SITE_LABEL: site, names.REMOTE_LABEL: "true"}
        metadata = {"labels": labels, "annotations": {names.HASH_ANNOTATION: DIGEST}}
        self.objects.put("SiteJob", f"{site}-{uid}", metadata, spec=self.spec(site, uid, **more))

    def _way(self, credentials):
        if credentials is None:
            return ssl.create_default_context(cadata=self.authority.trust.bundle), self.ports["enrolment"]
        return tls.client_context(credentials), self.ports["api"]

    async def connect(self, credentials, first=b""):
        """Open a connection, without credentials to the enrolment port, and send some bytes."""
        context, port = self._way(credentials)
        reader, writer = await asyncio.open_connection(HOST, port, ssl=context, server_hostname=DOMAIN)
        writer.write(first)
        return reader, writer

    async def send(self, credentials, path, body, method="POST", headers=None):
        """Return the status and the JSON of the response."""
        context, port = self._way(credentials)
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        options = {"data": data, "ssl": context, "server_hostname": DOMAIN, "headers": headers}
        async with aiohttp.ClientSession() as session:
            response = await session.request(method, f"https://{HOST}:{port}{path}", **options)
            return response.status, await response.json(content_type=None)

    async def sync(self, credentials, **fields):
        """Send a site's report; see `send`."""
        return await self.send(credentials, link.SYNC, {"cluster": CLUSTER, "version": __version__, **fields})

    async def site(self, name, age=timedelta(0)):
        """Return the operator of an enrolled site, which is not running yet."""
        made, objects = self.member(name, age), Objects()
        known = registration.Registration(
            name, self.address, DOMAIN, "", self.authority.trust, made.cert_pem, made.key_pem
        )
        await objects.apply(registration.to_secret(known, NAMESPACE))
        settings = Settings(NAMESPACE, "runtime", name, controllers=frozenset({SITE}))
        found = HubLink(objects, settings, SiteJobs(objects, objects.store, settings, lambda _: None), lambda: None)
        await found.load()
        return found


@contextlib.asynccontextmanager
async def running(site):
    """Keep a site's operator connected."""
    task = asyncio.create_task(site.follow())
    try:
        yield site
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
