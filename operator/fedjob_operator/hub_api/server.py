"""HTTPS endpoint for the progress reports of jobs' servers, on every replica, and for sites in other clusters.

A server proves with its certificate which job it runs; TLS verifies it before any byte of the request is
read. The response tells the server whether to pause or wait, and which sites have departed. Reports are
limited in size and rate, and those of older attempts are rejected.

Sites that have no certificate yet enrol at a port of its own.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import re
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

from aiohttp import web

from fedjob.api import limits
from fedjob.api.v1alpha1.adoption import job_uid
from fedjob.api.v1alpha1.job_report import JobReportSpec
from fedjob.base.text.sanitize import one_line
from fedjob.errors import IdentityError
from fedjob.telemetry.records import Status, from_json
from fedjob.trust.security import certificates, spiffe
from fedjob.trust.security.tls import server_context

from .. import connections, names
from ..ca import pki
from ..ca.keys import Keys
from ..ca.transit import RETRY_SECONDS, KmsError
from ..kube.cluster import ApiError, Cluster
from ..resources import link
from ..resources.plan import Manifest
from ..telemetry.metrics import Metrics
from . import job_report, progress
from .allowance import Allowance
from .answers import Refusal, body

log = logging.getLogger(__name__)

ROUTE = "/v1alpha1/namespaces/{namespace}/federatedjobs/{name}/progress"
REPORT_ROUTE = "/v1alpha1/namespaces/{namespace}/federatedjobs/{name}/report"
_NAME = re.compile("[a-z0-9-]{1,63}")
_TRIES = 5
_MOST_REPORT_VALUES = 16
_MOST_SITES = 256  # of a job
_LEAST_SECONDS = 1.0  # minimum interval between two reports of one job


@dataclass
class Endpoint:
    """The endpoint of one replica.

    authority: returns the hub's CA. life: lifetime of the endpoint's certificate. clock: monotonic seconds.
    sites, enrolment: the routes for sites in other clusters. stores_reports: servers may send their records.
    """

    cluster: Cluster
    metrics: Metrics
    authority: Callable[[], pki.Authority]
    host: str
    trust_domain: str
    life: timedelta
    clock: Callable[[], float]
    sites: Sequence[web.RouteDef] = ()
    enrolment: Sequence[web.RouteDef] = ()
    keys: Keys = field(default_factory=Keys)
    stores_reports: bool = False
    _held: certificates.Credentials | None = None
    _due: asyncio.Event = field(default_factory=asyncio.Event)  # the KMS has to sign a new certificate
    _last: dict[str, tuple[float, int]] = field(default_factory=dict)  # job's UID: time and attempt of its last report
    _allowances: dict[str, Allowance] = field(default_factory=dict)  # by the UID of a job
    _context: ssl.SSLContext | None = None
    _open: ssl.SSLContext | None = None  # requires no certificate

    async def serve(self, port: int, address: str | None = None) -> int:
        """Listen, by default on every address. Return the port.

        Call `renew` before the certificate expires, and when the CA has changed. Raises KmsError before it listens.
        """
        application = web.Application()
        application.router.add_put(ROUTE, self.report)
        if self.stores_reports:
            application.router.add_put(REPORT_ROUTE, self.store_report)
        application.add_routes(self.sites)
        await self._certify()
        assert self._context is not None
        self._context.sni_callback = self._newest  # called at each handshake, even without SNI
        return await connections.serve(application, address, port, limits.HUB_CONNECTIONS.value, self._context, _party)

    async def serve_enrolment(self, port: int, address: str | None = None) -> int:
        """Listen for sites that have no certificate. Call `serve` first. Return the port."""
        application = web.Application()
        application.add_routes(self.enrolment)
        assert self._open is not None
        self._open.sni_callback = self._newest_open
        return await connections.serve(application, address, port, limits.OPEN_CONNECTIONS.value, self._open)

    def renew(self) -> None:
        """Use a new certificate and the current trust bundle for new connections.

        With a key in the KMS, only the trust bundle changes at once, and `renew_for_ever` gets the certificate.
        """
        authority = self.authority()
        if isinstance(authority.current.key, pki.KmsKey):
            self._due.set()
            if self._held is not None:
                self._use(replace(self._held, ca_pem=authority.bundle))
        else:
            self._use(authority.issue(pki.HUB_UID, None, self._hosts, datetime.now(UTC), self.life))

    @property
    def _hosts(self) -> tuple[str, ...]:
        return self.host, self.trust_domain, names.enrolment_host(self.trust_domain)

    async def _certify(self) -> None:
        """Get a new certificate and use it. Raises KmsError."""
        key, request = certificates.new_request()
        while True:
            authority, now = self.authority(), datetime.now(UTC)
            made = await self.keys.sign(authority, request, pki.HUB_UID, None, self._hosts, now, self.life)
            if authority.trust == self.authority().trust:  # the CA may change while the KMS signs
                break
        self._due.clear()
        self._use(certificates.Credentials(key, made, authority.bundle))

    def _use(self, made: certificates.Credentials) -> None:
        self._held = made
        self._context, self._open = server_context(made), server_context(made)
        self._open.verify_mode = ssl.CERT_NONE
        for context in (self._context, self._open):
            context.set_ecdh_curve("prime256v1")  # with one curve, OpenSSL 3.0 needs half the CPU for a handshake
        self.metrics.ends["hub"] = certificates.not_after(made.cert_pem).timestamp()

    async def renew_for_ever(self) -> None:
        """Renew the certificate at half of its lifetime, until cancelled."""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.life / timedelta(seconds=2)):
                    await self._due.wait()
            try:
                await self._certify()
            except KmsError:  # logged by the client; the present certificate stays in use
                self._due.set()
                await asyncio.sleep(RETRY_SECONDS)

    def _newest(self, connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        """Switch a connection to the newest context. Each renewal makes a new one, as a context cannot drop a CA."""
        assert self._context is not None
        connection.context = self._context

    def _newest_open(self, connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        assert self._open is not None
        connection.context = self._open

    async def report(self, request: web.Request) -> web.Response:
        """Handle a report. Responds with `reports.answer`, or with an error.

        400: malformed. 403: of another job. 404: the job is gone. 409: of an older attempt. 413 and 429:
        over a limit. 503: retry.
        """
        try:
            uid = self._job_of(request)
        except IdentityError as e:
            return self._answer(403, "refused", str(e))
        if not all(map(_NAME.fullmatch, request.match_info.values())):  # they become a path at the API server
            return self._answer(400, "malformed", "the path has an invalid namespace or name")
        try:
            report = await self._read(request, uid)
        except Refusal as e:
            return self._answer(e.status, "malformed", e.message)
        except (ValueError, OverflowError, RecursionError) as e:
            return self._answer(400, "malformed", str(e))
        if refusal := self._refusal(uid, report):
            return refusal
        for _ in range(_TRIES):
            try:
                return await self._write(request.match_info["namespace"], request.match_info["name"], uid, report)
            except ApiError as e:
                if not e.conflict:  # after a conflict, the hub has just written its own part of the status
                    job = f"{request.match_info['namespace']}/{request.match_info['name']}"
                    log.warning("cannot write a progress report: %s; the server will retry", e, extra={"job": job})
                    break
        else:
            log.warning(
                "gave up on a progress report after %d conflicts; the server will retry", _TRIES, extra={"job": uid}
            )
        return self._answer(503, "failed", "cannot write the report to the API server; retry")

    async def _read(self, request: web.Request, uid: str) -> Status:
        """Return the report in a request. Raises Refusal, and what Python raises for invalid or nested values."""
        allowance = self._find_allowance(uid)
        await allowance.requests.wait()
        text = await body(request, progress.MAX_BYTES)
        await allowance.milliseconds.wait(0)
        with allowance.milliseconds.timed():
            link.check_values(text, limits.REQUEST_VALUES.value)
            report = from_json(Status, json.loads(text.decode()))
            if len(report.sites) > _MOST_SITES:
                raise ValueError(f"sites has {len(report.sites)} entries, expected at most {_MOST_SITES}")
            return report

    def _find_allowance(self, uid: str) -> Allowance:
        self._last.setdefault(uid, (self.clock() - 2 * _LEAST_SECONDS, 0))  # so that `_forget` finds it
        return self._allowances.setdefault(uid, Allowance())

    async def _write(self, namespace: str, name: str, uid: str, report: Status) -> web.Response:
        job = await self.cluster.get(names.FEDERATED_JOB, namespace, name)
        if job is None or job_uid(job) != uid:
            return self._answer(404, "gone", f"no job {namespace}/{name} has the UID of this certificate")
        try:
            manifest = progress.manifest(job, report, datetime.now(UTC))
        except (ValueError, OverflowError) as e:  # NaN or infinity for a count
            return self._answer(400, "malformed", str(e))
        if progress.is_news(job, manifest):
            self.metrics.reports.labels(await self._apply(manifest)).inc()
        else:
            self.metrics.reports.labels("unchanged").inc()
        wishes = {"storesReports": True} if self.stores_reports else {}
        return web.json_response(progress.answer(job, report.job.attempt) | wishes)

    async def store_report(self, request: web.Request) -> web.Response:
        """Store the records of a server as its job's JobReport. The errors are those of `report`."""
        try:
            await self._store_report(request)
        except IdentityError as e:
            return _describe_error(403, str(e))
        except Refusal as e:
            return _describe_error(e.status, e.message)
        except ValueError as e:
            return _describe_error(400, str(e))
        except ApiError as e:
            job = f"{request.match_info['namespace']}/{request.match_info['name']}"
            log.warning("cannot store a JobReport: %s; the server will retry", e, extra={"job": job})
            return _describe_error(503, f"the API server answers {e.status}; see the operator's log")
        return web.json_response({})

    async def _store_report(self, request: web.Request) -> None:
        uid = self._job_of(request)
        namespace, name = request.match_info["namespace"], request.match_info["name"]
        if not (_NAME.fullmatch(namespace) and _NAME.fullmatch(name)):
            raise ValueError("the path has an invalid namespace or name")
        allowance = self._find_allowance(uid)
        await allowance.requests.wait()
        text = await body(request, job_report.MOST_BYTES)
        if not allowance.report_bytes.take(max(len(text), limits.STORED_REPORT_RATE.value)):
            raise Refusal(429, "TooOften", f"send at most {limits.STORED_REPORT_RATE.value} bytes per second")
        link.check_values(text, _MOST_REPORT_VALUES)
        spec = JobReportSpec.model_validate_json(text)

        job = await self.cluster.get(names.FEDERATED_JOB, namespace, name)
        if job is None or job_uid(job) != uid:
            raise Refusal(404, "Gone", f"no job {namespace}/{name} has the UID of this certificate")
        if spec.attempt < (job.get("status") or {}).get("attempt", 1):
            raise Refusal(409, "Stale", f"attempt {spec.attempt} is over")
        await self.cluster.apply(job_report.manifest(job, spec))

    async def _apply(self, manifest: Manifest) -> str:
        """Write a report, if need be without its metrics. Return the result.

        A report that the API server rejects for good is only logged, as the server still needs the
        response: it says whether to pause.
        """
        for wanted in (manifest, progress.without_metrics(manifest)):
            try:
                await self.cluster.apply(wanted, status=True, manager=names.PROGRESS_MANAGER)
                return "written"
            except ApiError as e:
                if not e.refused:
                    raise
                job = f"{manifest['metadata']['namespace']}/{manifest['metadata']['name']}"
                log.error("the API server rejected a progress report: %s", e, extra={"job": job})
        return "refused"

    def _job_of(self, request: web.Request) -> str:
        """Return the UID of the job whose server sends the request. Raises IdentityError."""
        caller = _identity(request.transport)
        if caller.site is not None or caller.trust_domain != self.trust_domain:
            raise IdentityError(f"{caller} may not report progress; only the servers of jobs may.")
        return caller.job_uid

    def _refusal(self, uid: str, report: Status) -> web.Response | None:
        now, attempt = self.clock(), report.job.attempt
        last, newest = self._last.get(uid, (-_LEAST_SECONDS, 0))
        if report.job.uid != uid:
            return self._answer(
                403, "refused", f"the certificate is for job {uid}, but the report is about {report.job.uid}"
            )
        if attempt < newest:
            return self._answer(409, "stale", f"attempt {attempt} is over; the job is at attempt {newest}")
        if now - last < _LEAST_SECONDS:
            return self._answer(429, "too often", "send at most one report per second")
        self._last[uid] = (now, attempt)
        self._forget(now)
        return None

    def _forget(self, now: float) -> None:
        """Forget jobs that have not reported for a day."""
        for uid in [uid for uid, (last, _) in self._last.items() if now - last > 86_400]:
            del self._last[uid]
            self._allowances.pop(uid, None)

    def _answer(self, code: int, result: str, text: str) -> web.Response:
        self.metrics.reports.labels(result).inc()
        return _describe_error(code, text)


def _describe_error(code: int, text: str) -> web.Response:
    headers = {"Retry-After": "1"} if code in (429, 503) else None
    return web.json_response({"error": one_line(text, 512)}, status=code, headers=headers)


def _identity(transport: asyncio.Transport | None) -> spiffe.Identity:
    """Return the identity in a connection's certificate. Raises IdentityError."""
    certificate = transport.get_extra_info("peercert") if transport else None
    uris = [value for kind, value in (certificate or {}).get("subjectAltName", ()) if kind == "URI"]
    return spiffe.parse_spiffe(uris[0] if len(uris) == 1 else "")


def _party(transport: asyncio.Transport) -> str:
    """Return whose connection this is. A site has many certificates, and revoked ones among them."""
    try:
        who = _identity(transport)
    except IdentityError:
        return connections.STRANGERS
    return f"job {who.job_uid}" if who.site is None else f"certificate of {who.site}"
