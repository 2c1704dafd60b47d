"""The site's connection to its hub: enrolment, renewal, and the exchange of assignments and reports.

    join code ──► enrol, until the hub approves ──► sync, and renew in time ──► …
                     ▲                                  │
                     └───── a new join code ◄───────────┘   the present identity stays in use until the hub answers

Whatever fails is retried; the clients of running jobs do not depend on this connection. They are stopped only if
the hub answers that it has revoked or deleted the site.
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from fedjob import __version__
from fedjob.api import limits
from fedjob.base.text.sanitize import one_line
from fedjob.errors import IdentityError
from fedjob.trust.security import certificates, join_code
from fedjob.trust.security.join_code import JoinCode
from fedjob.trust.security.spiffe import Identity

from .. import names
from ..controllers.common.certificate import renewal_time
from ..controllers.common.conditions import FALSE, TRUE, State
from ..kube import certificate_secret
from ..kube.cluster import ApiError, Cluster
from ..kube.publications import Publications
from ..rate import Rate
from ..resources import link
from ..resources.plan import KMS_UNAVAILABLE, Issue, NotSigned
from ..resources.trust import Trust
from ..settings import Settings
from . import checks, registration, uninstall
from .client import HubClient, HubError
from .registration import Registration
from .site_jobs import SiteJobs

log = logging.getLogger(__name__)

_SETTLE_SECONDS = 0.3  # several changes of a status travel together
_CATALOG_SECONDS = 2.0
_APPROVAL_SECONDS = 2.0
_PAUSES = (0.5, 1.0, 2.0)  # seconds between attempts to reach the hub, with jitter
_FINAL_SECONDS = 10.0  # after a refusal that only a person can resolve
_RENEWAL_PART = 0.1  # of a certificate's life: the least time between two renewals, whatever the clock says
_RENEWAL_RETRY_SECONDS = 60.0  # after a failure, while the present certificate works
_SIGNING_BURST_SECONDS = 120.0
_SKEW_SECONDS = 30.0
_FAREWELL_SECONDS = 5.0
_IDENTITY_LOST = frozenset({"Superseded", "CertificateExpired"})
_REVOKED = frozenset({"NotApproved", "SiteNotFound"})
_WRONG_ADDRESS = frozenset(
    {"HubUnreachable", "NotAHub", "HubNotVerified", "TlsIntercepted", "ClockSkew", "ProxyRefused"}
)


@dataclass
class HubLink:
    """The connection of a site's leading replica. Implements `engine.controller.Signer`.

    cluster: writes only while this replica leads. changed: called when the hub's trust bundle has changed.
    ends: receives the expiry of the site's certificate and of the hub's CA. state: the condition Connected, for people.
    reached: called after each exchange, with the address at which the hub has just proved its identity.
    """

    cluster: Cluster
    settings: Settings
    jobs: SiteJobs
    changed: Callable[[], None]
    ends: dict[str, float] = field(default_factory=dict)
    state: State = field(default_factory=lambda: State(FALSE, "Connecting"))
    reached: Callable[[str], None] = lambda _: None
    _known: Registration | None = None
    _joining: Registration | None = None
    _join_at: float = 0.0
    _not_joined: HubError | None = None  # the answer to a new join code, while the former identity is in use
    _renew_at: float = 0.0  # no renewal before this time, while the present certificate works
    _renewed_at: float = -math.inf
    _client: HubClient | None = None
    _epoch: int = 0  # kept while the hub is away, so that reconnecting costs it no write
    _online: bool = False
    _doubted: bool = False  # the hub does not accept the present certificate
    _ending: bool = False  # the process was told to stop
    _cluster_uid: str = ""
    _announced: str = ""  # the hub's address by its own word, which it repeats until the site confirms it
    _hub_catalog: str | None = None  # digest of the publication that the hub has; None until it has said so
    _news: asyncio.Event = field(default_factory=asyncio.Event)
    _saves: Rate = field(
        default_factory=lambda: Rate(limits.REGISTRATION_WRITES.value / 60, limits.REGISTRATION_WRITES.value)
    )
    _signing_seconds: Rate = field(default_factory=lambda: Rate(limits.SIGNING_WAIT.value, _SIGNING_BURST_SECONDS))

    def __post_init__(self) -> None:
        self._publications = Publications(self.jobs.store)

    @property
    def site(self) -> str:
        """The site's name at its hub, "" until it is enrolled."""
        return self._known.site if self._known is not None else ""

    async def load(self) -> None:
        """Read the site's identity, before its jobs are reconciled."""
        place = self.settings.namespace
        for name in (names.SITE_SECRET, names.JOINING_SECRET):
            raw = await self.cluster.get(names.SECRET, place, name)
            found = registration.from_secret(raw) if raw is not None else None
            if name == names.SITE_SECRET:
                self._known = found
                self.ends.update(found.ends() if found is not None else {})
            else:
                self._joining = found
        space = await self.cluster.get(names.NAMESPACE, "", place)
        self._cluster_uid = str(space["metadata"]["uid"]) if space is not None else ""

    async def follow(self) -> None:
        """Stay connected, until cancelled."""
        try:
            await self._reconnect()
        finally:
            if self._client is not None:
                await self._client.close()

    async def _reconnect(self) -> None:
        """Connect again and again, with pauses after errors."""
        pauses, refused = iter(_PAUSES), False
        while True:
            try:
                await self._join()
                await self._exchange()
                pauses, refused = iter(_PAUSES), False
                continue
            except HubError as e:
                self._doubted = e.reason in _IDENTITY_LOST and not self._doubted
                self._epoch = 0 if e.reason == link.SUPERSEDED else self._epoch
                pause = _FINAL_SECONDS if e.final and not self._doubted else next(pauses, _PAUSES[-1])
                shown = self._not_joined or e  # a new join code is the remedy for the former identity's error
                state = State(FALSE, shown.reason, shown.message)
                if e.reason in _WRONG_ADDRESS:
                    self._try_the_other_address()
                # With a new join code, the first refusal may mean that its key is approved: the next try enrols.
                if e.reason in _REVOKED and (refused or not self._has_new_code()):
                    await self.jobs.stop()
                refused = e.reason in _REVOKED
            except ApiError as e:
                pause, state = _PAUSES[-1], State(FALSE, "ApiFailed", str(e))
            except IdentityError as e:
                pause, state = _PAUSES[-1], State(FALSE, "NoJoinCode", str(e))
            except Exception as e:  # the operator must go on enforcing the policy, whatever the hub sends
                log.exception("cannot process the hub's reply")
                pause, state = _FINAL_SECONDS, State(FALSE, "NotAHub", f"invalid data from the hub: {e}")
                self._try_the_other_address()
            self._online = False
            self.jobs.disconnected()
            self._say(state)
            await asyncio.sleep(pause * random.uniform(0.5, 1.0))

    # ------------------------------------------------------------------------------------------------ identity

    async def _join(self) -> None:
        """Enrol with the join code, unless the present identity came from it."""
        code = self._code()
        if code is None or (self._known is not None and self._known.code == code.digest):
            if self._known is None:
                raise IdentityError("no join code; ask the hub's administrator for one (fedjob site invite)")
            self._not_joined = None
            return
        now = asyncio.get_running_loop().time()
        if now < self._join_at:
            if self._known is not None:
                return
            await asyncio.sleep(self._join_at - now)
        if self._joining is None or self._joining.code != code.digest:
            joining = registration.first(code)
            await self.cluster.apply(registration.to_secret(joining, self.settings.namespace, names.JOINING_SECRET))
            self._joining = joining
        try:
            await self._enrol(code, self._joining)
        except HubError as e:
            waits = e.reason == "NeedsApproval"
            self._join_at = asyncio.get_running_loop().time() + (_APPROVAL_SECONDS if waits else _FINAL_SECONDS)
            if waits:
                key = certificates.requested_key_digest(self._joining.next_request)
                e = HubError(e.reason, f"the hub must approve this site: fedjob site approve {code.site} {key}")
            if self._known is None:
                raise e from None
            self._not_joined = e
            log.warning("the new join code is not accepted yet", extra={"why": str(e)})

    def _has_new_code(self) -> bool:
        """Return whether the site has an identity, and a join code for another."""
        return self._known is not None and (code := self._code()) is not None and code.digest != self._known.code

    async def _enrol(self, code: JoinCode, joining: Registration) -> None:
        client = self._client_of(joining)
        asked = link.Enrol(
            site=code.site,
            secret=code.secret,
            request=joining.next_request.decode(),
            cluster=self._cluster_uid,
            version=__version__,
        )
        made = await client.introduce(link.ENROL, asked, joining.trust.bundle, link.Issued)
        await self._save(checks.certified(joining, made))
        self._epoch, self._online, self._not_joined = 0, False, None
        await self.jobs.leave_others(joining.site, joining.trust_domain)

    def _code(self) -> JoinCode | None:
        """Read the join code from its mounted Secret, which may change at any time."""
        file = self.settings.join_code_file
        text = file.read_text(encoding="utf-8", errors="replace") if file is not None and file.exists() else ""
        try:
            return join_code.read(text) if text.strip() else None
        except IdentityError as e:
            if self._known is None:
                raise
            log.warning("ignoring an invalid join code; the site stays enrolled", extra={"why": str(e)})
            return None

    async def _renew(self, known: Registration) -> Registration:
        """Get the next certificate, for a new key, which is stored before it is sent.

        The present key signs the request, so this works with an expired certificate too, which TLS would not accept.
        """
        if not known.next_key:
            key, made_request = certificates.new_request()
            known = replace(known, next_key=key, next_request=made_request)
            await self._save(known)
        request = known.next_request.decode()
        asked = link.Renew(
            request=request,
            cluster=self._cluster_uid,
            certificate=known.certificate.decode(),
            signature=certificates.signature(known.key, request),
        )
        made = await self._client_of(known).introduce(link.RENEW, asked, known.trust.bundle, link.Issued)
        known = checks.certified(known, made)
        await self._save(known)
        log.info("renewed the site's certificate")
        return known

    async def _renewed(self, known: Registration) -> Registration:
        """Return the identity, with a new certificate if that is due. A failure matters only once the old one is useless."""
        now, loop = datetime.now(UTC), asyncio.get_running_loop()
        present = certificate_secret.describe(known.certificate, known.trust.bundle.encode())
        useless = self._doubted or not (self._online or present.not_before <= now < present.not_after)
        due = present.issuer != known.trust.issuer or now >= renewal_time(present, known.site)
        if not useless and (not due or loop.time() < self._renew_at):
            return known
        if not self._doubted and loop.time() < self._renewed_at + min(_least_seconds(known), _FINAL_SECONDS):
            return known  # it is new: this machine's clock may be wrong, and the hub may accept it
        try:
            known = await self._renew(known)
        except HubError as e:
            if useless:
                raise
            log.warning("cannot renew the site's certificate yet", extra={"why": str(e)})
            self._renew_at = loop.time() + min(_least_seconds(known), _RENEWAL_RETRY_SECONDS)
            return self._known or known  # with the next key, which a repeated request must have
        self._doubted, self._renewed_at, self._renew_at = False, loop.time(), loop.time() + _least_seconds(known)
        return known

    async def _save(self, known: Registration) -> None:
        """Store an identity before anything depends on it."""
        await self._saves.wait()
        await self.cluster.apply(registration.to_secret(known, self.settings.namespace))
        before, self._known = self._known, known
        self.ends.update(known.ends())
        if before is not None and before.trust != known.trust:
            self.changed()

    def _client_of(self, known: Registration) -> HubClient:
        where = known.address, known.trust_domain
        if self._client is None:
            self._client = HubClient(*where, self.settings.proxy_url)
        self._client.address, self._client.trust_domain = where
        return self._client

    def _try_the_other_address(self) -> None:
        """After the hub has moved, its announced address may be wrong, or not work yet."""
        known = self._known
        if known is not None and known.former_address:
            self._known = replace(known, address=known.former_address, former_address=known.address)

    # -------------------------------------------------------------------------------------------------- signer

    @property
    def trust(self) -> Trust:
        """See `Signer.trust`."""
        return self._known.trust if self._known is not None else Trust("", "")

    async def sign(self, issue: Issue, request: bytes) -> tuple[bytes, bytes]:
        """See `Signer.sign`."""
        known = self._known
        if known is None or not self._online:
            raise NotSigned("HubUnreachable", f"the site is not connected to its hub: {self.state.message}")
        if self._signing_seconds.left() < 0:
            raise NotSigned("HubUnreachable", "the hub takes too long to sign certificates")
        loop = asyncio.get_running_loop()
        began = loop.time()
        try:
            asked = link.Sign(job=issue.job_uid, request=request.decode(), cluster=self._cluster_uid)
            made = await self._client_of(known).call(link.SIGN, asked, known.credentials, link.Issued)
            return checks.job_certificate(made, request, Identity(known.trust_domain, issue.job_uid, known.site))
        except HubError as e:
            reason = e.reason if e.reason in ("NotAssigned", KMS_UNAVAILABLE) else "HubUnreachable"
            raise NotSigned(reason, f"the hub did not sign the certificate: {e}") from e
        finally:
            self._signing_seconds.spend(loop.time() - began)

    # ---------------------------------------------------------------------------------------------------- sync

    async def report(self) -> None:
        """Tell the hub each change of a SiteJob's status at once, until cancelled."""
        while True:
            await self._news.wait()
            await asyncio.sleep(_SETTLE_SECONDS)
            self._news.clear()
            known = self._known
            if self._online and known is not None:
                try:
                    await self._sync(known, 0)
                except Exception as e:  # noqa: BLE001 - `_reconnect` meets and shows the same error
                    log.info("cannot report now; the next sync has all", extra={"peer": "hub", "error": str(e)})

    async def follow_catalog(self) -> None:
        """Request a report whenever the site's publication changes, until cancelled."""
        reported = ""
        while True:
            await asyncio.sleep(_CATALOG_SECONDS)
            if (publication := self._read_publication()) != reported:
                reported = publication
                self._news.set()

    def _read_publication(self) -> str:
        known = self._known
        return self._publications.read(self.settings.namespace, known.trust_domain) if known is not None else ""

    async def farewell(self) -> None:
        """Tell the hub if the operator stops because the site is uninstalled."""
        self._ending = True
        try:
            async with asyncio.timeout(_FAREWELL_SECONDS):
                if self._epoch and self._known is not None and await self._is_uninstalled():
                    await self._sync(self._known, 0)
                    log.info("told the hub that the site is uninstalled")
        except (HubError, TimeoutError) as e:
            log.warning("cannot tell the hub why the operator stops", extra={"peer": "hub", "error": repr(e)})

    async def _is_uninstalled(self) -> bool:
        namespace = self.settings.namespace
        return await uninstall.is_uninstalled(self.cluster, self.jobs.store, namespace, ending=self._ending)

    def site_job_changed(self, _: str) -> None:
        """Note that the status of a SiteJob may have changed."""
        self._news.set()

    async def _exchange(self) -> None:
        """Exchange reports and assignments with the hub. Waits there for changes."""
        assert self._known is not None
        known = await self._renewed(self._known)
        reply = await self._sync(known, self.jobs.wait_seconds() if self._online else 0.0)
        self._epoch, self._online = reply.epoch, True
        self.reached(known.address)
        skew = self._client_of(known).skew_seconds
        off = f"; this machine's clock is off by {abs(skew):.0f} s" if abs(skew) > _SKEW_SECONDS else ""
        joining = f"; new join code: {self._not_joined.message}" if self._not_joined else ""
        self._say(State(TRUE, "Connected", f"connected to {known.trust_domain} at {known.address}{off}{joining}"))
        wanted = known
        if reply.trust is not None:
            try:
                wanted = checks.trusting(known, reply.trust)
            except HubError as e:
                log.warning("keeping the present trust bundle", extra={"peer": "hub", "why": e.message})
        if checks.has_moved(known, reply.address):
            wanted = replace(wanted, address=reply.address, former_address=known.address)
        if wanted != known:
            await self._save(wanted)
        self._announced = reply.address or self._announced
        await self.jobs.follow(reply, wanted)

    async def _sync(self, known: Registration, wait: float) -> link.Synced:
        uninstalled = await self._is_uninstalled()
        await self.jobs.inventory.refresh()
        report = self.jobs.report()
        wait = 0.0 if report.more else wait
        publication = self._read_publication()
        catalog_digest = names.digest(publication, 64) if publication else ""
        asked = link.Sync(
            epoch=self._epoch,
            cluster=self._cluster_uid,
            version=__version__,
            bundle=known.trust.digest,
            address=self._announced or known.address,
            held=report.held,
            unknown=self.jobs.unknown(),
            paused=self.jobs.paused,
            wait=wait,
            uninstalled=uninstalled,
            features=link.FEATURES,
            catalog_digest=catalog_digest,
            catalog=None if self._hub_catalog in (None, catalog_digest) else publication,
        )
        reply = await self._client_of(known).call(link.SYNC, asked, known.credentials, link.Synced, wait)
        if why := link.explain_unsupported_hub(reply):
            self._epoch = reply.epoch  # so that a retry costs the hub no write
            raise HubError(link.UNSUPPORTED, why, final=True)
        if reply.epoch != self._epoch:  # the hub may have been restored from a backup, without what it was told
            self.jobs.disconnected()
        self._hub_catalog = reply.catalog_digest
        self.jobs.reported(report, reply.again)
        return reply

    def _say(self, state: State) -> None:
        state = replace(state, message=one_line(state.message, 4096))
        if state != self.state:
            level = logging.INFO if state.status == TRUE else logging.WARNING
            log.log(
                level, "connection to the hub: %s", state.reason, extra={"condition": "Connected", "why": state.message}
            )
        self.state = state


def _least_seconds(known: Registration) -> float:
    """Return the least time between two renewals of a certificate like the present one."""
    present = certificate_secret.describe(known.certificate, known.trust.bundle.encode())
    return (present.not_after - present.not_before).total_seconds() * _RENEWAL_PART
