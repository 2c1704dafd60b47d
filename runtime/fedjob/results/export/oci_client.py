"""Requests to a repository of an OCI registry, with basic or token authentication, redirects and retries.

The package oras (0.2) does not fit uploads of an hour: it has no timeouts and no progress, and keeps an expired token.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import ssl
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import requests
from requests.adapters import HTTPAdapter
from requests.utils import DEFAULT_CA_BUNDLE_PATH, parse_dict_header

from ...api.limits import EXPORT_ATTEMPTS, EXPORT_REDIRECTS, EXPORT_WAIT_SECONDS
from ...base.text.formatting import seconds_text
from ...base.text.retry_after import retry_after_seconds
from ...base.text.sanitize import one_line
from ...errors import ExportError
from . import replies
from .replies import host_of, origin
from .target import OciTarget

if TYPE_CHECKING:
    from .oci_login import Login  # needs the extra `oci`, which `fedjob submit` may lack

_TIMEOUT_SECONDS = (60, 900)  # to connect or send a block; for a reply, before which a registry may copy the blob
_REPLY_BYTES = 4 << 20  # the largest manifest that registries are expected to take
_SHOWN_CHARACTERS = 300
_SIZE_LIMIT = (
    "the model is one layer, and registries and their proxies limit its size and upload time "
    "(GitHub's to 10 GB and 10 minutes)"
)
_IMAGE_TYPES = (
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
)
_LARGE_BYTES = 100_000_000  # from here, such limits are common


@dataclass(frozen=True)
class Reply:
    """A reply. url: where it came from. document: its body if that is a JSON object of at most 4 MiB, else empty.

    body: as it was sent, within the same limit.
    """

    url: str
    status: int
    reason: str
    headers: Mapping[str, str]
    document: Mapping[str, Any]
    body: bytes = b""


class _TemporaryError(ExportError):
    """A failure that may pass. wait_seconds: as the registry asks."""

    def __init__(self, text: str, wait_seconds: float = 0) -> None:
        super().__init__(text)
        self.wait_seconds = wait_seconds


def _trust(pool: Any, authorities: Path) -> None:
    """Make a pool verify its server and proxy against a file or folder of CAs.

    The contexts that urllib3 would make reject many private CAs; see `tls_checks`.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.hostname_checks_common_name = False
    if authorities.is_dir():
        context.load_verify_locations(capath=authorities)
    else:
        with contextlib.suppress(OSError):  # requests reports a missing or invalid file
            context.load_verify_locations(cafile=authorities)
    pool.conn_kw["ssl_context"] = context
    if pool.proxy_config is not None:
        pool.conn_kw["proxy_config"] = pool.proxy_config._replace(ssl_context=context)


class _Adapter(HTTPAdapter):
    """Reads a reply that a server sends before it has the whole body, and before it closes the connection.

    urllib3 does so after BrokenPipeError. Python 3.11 reports that as SSLEOFError.
    """

    def get_connection_with_tls_context(self, request: Any, verify: Any, *args: Any, **options: Any) -> Any:
        pool: Any = super().get_connection_with_tls_context(request, verify, *args, **options)
        _trust(pool, Path(verify if isinstance(verify, str) else DEFAULT_CA_BUNDLE_PATH))

        class Connection(pool.ConnectionCls):  # type: ignore[misc]
            def send(self, data: Any) -> None:
                try:
                    super().send(data)
                except ssl.SSLEOFError as e:
                    raise BrokenPipeError from e

        pool.ConnectionCls = Connection
        return pool


class _Session(requests.Session):
    def __init__(self) -> None:
        super().__init__()
        self.mount("https://", _Adapter())

    def get_redirect_target(self, _: requests.Response) -> None:
        """Leave redirects to the caller: requests would turn a write into a GET, and read a reply of any size."""


class Repository:
    """A repository to push to. scheme: "https" or "http". tell: informs the user. Requests raise ExportError."""

    _actions = "pull,push"
    _timeout_seconds = _TIMEOUT_SECONDS

    def __init__(self, target: OciTarget, scheme: str, login: Login | None, tell: Callable[[str], None]) -> None:
        self.target = target
        self.url = f"{scheme}://{target.address}/v2/{target.repository}/"
        self._schemes = ("https", scheme)
        self._login = login
        self.tell = tell
        self._authorization = ""
        self._has_replied = False

    def retrying[T](self, step: Callable[[], T], size_bytes: int = 0) -> T:
        """Run some requests, and all of them again after a temporary failure. size_bytes: of what they upload."""
        attempts = count(1)
        while True:
            try:
                return step()
            except _TemporaryError as e:
                attempt = next(attempts)
                seconds = max(e.wait_seconds, 2 ** (attempt - 1))
                if seconds > EXPORT_WAIT_SECONDS.value:
                    raise ExportError(f"{e}; it asks to wait {seconds_text(seconds)}, export again then") from e
                if attempt == EXPORT_ATTEMPTS.value:
                    advice = _SIZE_LIMIT if size_bytes >= _LARGE_BYTES else "export again later"
                    raise ExportError(f"{e}; gave up after {attempt} attempts; {advice}") from e
                self.tell(f"{e}; retrying in {seconds:.0f} s")
                time.sleep(seconds)

    def has(self, path: str) -> bool:
        """Return whether the repository has something at `path`."""
        return self._request("HEAD", path).status == 200

    def read_manifest(self, tag: str, media_types: Iterable[str]) -> Mapping[str, Any]:
        """Return the manifest that a tag names; an empty one if there is none, or if this login may only push."""
        reply = self._request("GET", f"manifests/{tag}", headers={"Accept": ", ".join(media_types)})
        return reply.document if reply.status == 200 else {}

    def write(self, method: str, path: str, body: bytes | Iterable[bytes] = b"", media_type: str = "") -> Reply:
        """Send a request that must succeed. path: below the repository, or an address that the registry named.

        The body is read again for each redirect.
        """
        headers = {"Content-Type": media_type or "application/octet-stream"}
        reply = self._request(method, path, data=body, headers=headers)
        if reply.status not in (201, 202):
            raise ExportError(self._refusal(reply))
        return reply

    def _request(self, method: str, path: str, **options: Any) -> Reply:
        url = replies.resolved(self.url, path)
        if not self._is_own(url):  # the registry's storage gets no credentials
            return self._follow(method, url, "", **options)
        reply = self._follow(method, url, self._authorization, **options)
        if reply.status == 401 and self._is_own(reply.url):  # the first request, or the token has expired
            self._authorization = self._authenticate(reply.headers.get("WWW-Authenticate", ""))
            reply = self._follow(method, url, self._authorization, **options)
        return reply

    def _is_own(self, url: str) -> bool:
        return origin(url) == origin(self.url)

    def _authenticate(self, challenge: str) -> str:
        """Return the Authorization header that answers a challenge."""
        login = self._login
        basic = "Basic " + base64.b64encode(f"{login.username}:{login.password}".encode()).decode() if login else ""
        kind, _, rest = challenge.partition(" ")
        fields = parse_dict_header(rest)
        if kind.lower() != "bearer" or not (realm := fields.get("realm")):
            return basic
        realm = replies.resolved(self.url, realm)
        wanted = {"service": fields.get("service"), "scope": f"repository:{self.target.repository}:{self._actions}"}
        if login and login.identity_token:
            grant = {"grant_type": "refresh_token", "refresh_token": login.identity_token, "client_id": "fedjob"}
            reply = self._follow("POST", realm, "", secret_body=True, data=wanted | grant)
        else:
            reply = self._follow("GET", realm, basic, params=wanted)
        if not (token := reply.document.get("token") or reply.document.get("access_token")):
            raise ExportError(self._refusal(reply, realm))
        return f"Bearer {token}"

    def _follow(self, method: str, url: str, authorization: str, *, secret_body: bool = False, **options: Any) -> Reply:
        """Send a request and follow its redirects. Credentials stay with the origin of `url`."""
        for _ in range(EXPORT_REDIRECTS.value + 1):
            reply = self._send(method, url, authorization, **options)
            if replies.is_temporary(reply.status):
                wait_seconds = retry_after_seconds(reply.headers.get("Retry-After", ""), datetime.now(UTC))
                raise _TemporaryError(self._refusal(reply), wait_seconds)
            if not replies.is_redirect(reply.status, method) or not reply.headers.get("Location"):
                return reply
            url = replies.resolved(url, reply.headers["Location"])
            if origin(url) != origin(reply.url):
                if secret_body:
                    raise ExportError(
                        f"{host_of(reply.url)} redirects the login to {host_of(url)}, which gets no credentials; "
                        "ask the registry's administrator to correct the address of its token service"
                    )
                authorization = ""
            if method == "HEAD" and urlsplit(url).scheme not in self._schemes:
                return reply  # storage without TLS; an upload may still work
            options.pop("params", None)  # the new address has its own
        raise ExportError(
            f"{self.target.host} redirects more than {EXPORT_REDIRECTS.value} times; "
            "ask its administrator to correct its external address"
        )

    def _send(self, method: str, url: str, authorization: str, **options: Any) -> Reply:
        def authorize(request: requests.PreparedRequest) -> requests.PreparedRequest:
            if authorization:  # set here, as ~/.netrc would override a plain header
                request.headers["Authorization"] = authorization
            return request

        if (scheme := urlsplit(url).scheme) not in self._schemes:
            raise ExportError(
                f"{self.target.host} refers to {scheme}://{host_of(url)}, expected HTTPS; "
                "ask its administrator to correct its external address"
            )
        options |= {"auth": authorize, "stream": True, "timeout": self._timeout_seconds}
        try:
            with _Session() as session, session.request(method, url, **options) as response:
                self._has_replied = True
                body = _read_body(response)
                return Reply(url, response.status_code, response.reason, response.headers, _document(body), body)
        except (OSError, ValueError) as e:  # of requests, and of http.client for an invalid header
            raise _failure(host_of(url), e, self._has_replied) from e

    def _refusal(self, reply: Reply, realm: str = "") -> str:
        """Describe a reply that is an error. realm: the token service, if the request went there."""
        host = self.target.host
        match reply.document:
            case {"errors": [{"message": str(reason)}, *_]}:
                pass
            case _:
                reason = reply.reason
        text = f"{host} refused the push to {self.target.repository}: {reply.status} "
        text += one_line(reason, _SHOWN_CHARACTERS)
        if reply.status == 413:
            return f"{text}; {_SIZE_LIMIT}"
        if reply.status not in (401, 403):
            return text
        if origin(reply.url) != origin(realm or self.url):
            other = f"{urlsplit(reply.url).scheme}://{host_of(reply.url)}"
            return f"{text}; it refers to {other}, which gets no credentials; if you trust it, export there"
        cause = "the stored login is wrong or may not push there" if self._login else "found no login"
        return f"{text}; {cause}, log in with: docker login {self.target.login_names[0]}"


class ImageRepository(Repository):
    """A repository in which a tag is only looked up."""

    _actions = "pull"
    _timeout_seconds = (5, 15)

    def find_digest(self) -> str:
        """Return the digest of the target's tag; for several platforms, that of their index."""
        reply = self._request("GET", f"manifests/{self.target.tag}", headers={"Accept": ", ".join(_IMAGE_TYPES)})
        if reply.status != 200 or reply.document.get("schemaVersion") != 2:
            raise ExportError(f"{self.target.host} answers with HTTP {reply.status} and no manifest")
        return f"sha256:{hashlib.sha256(reply.body).hexdigest()}"  # the header Docker-Content-Digest is optional


def _read_body(response: requests.Response) -> bytes:
    body = b""
    for block in response.iter_content(_REPLY_BYTES):
        body += block
        if len(body) > _REPLY_BYTES:
            return b""
    return body


def _document(body: bytes) -> Mapping[str, Any]:
    try:
        found = json.loads(body)
    except ValueError, RecursionError:
        return {}
    return found if isinstance(found, dict) else {}


def _failure(host: str, error: BaseException, has_replied: bool) -> ExportError:
    """Return the first cause of a failed request, and what to do. Before any reply, the address may be wrong."""
    if not isinstance(error, OSError):  # its text may have the token
        return ExportError(f"{host}: its address or its token is invalid; ask its administrator to correct it")
    while cause := error.__cause__ or error.__context__:
        error = cause
    if isinstance(error, ssl.SSLCertVerificationError):
        remedy = "for a private CA, set REQUESTS_CA_BUNDLE to its certificate file"
        return ExportError(f"{host}: {error.verify_message}; {remedy}")
    if isinstance(error, ssl.SSLError) and error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
        remedy = "to send the model and the login unencrypted, add --plain-http"
        return ExportError(f"{host}: does not use TLS; {remedy}")
    text = f"{host}: {one_line(str(getattr(error, 'strerror', None) or error), _SHOWN_CHARACTERS)}"
    if has_replied or isinstance(error, ConnectionResetError | ssl.SSLEOFError):
        return _TemporaryError(text)
    return ExportError(f"{text}; check the address and the network, then export again")
