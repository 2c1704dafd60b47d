"""Client of the KMS: the transit engine of Vault or OpenBao, with a login by the operator's service account."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import logging
import ssl
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import aiohttp
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from fedjob.base.text.sanitize import one_line
from fedjob.base.tls_checks import create_context

from ..settings import Kms
from .pki import KmsKey

log = logging.getLogger(__name__)

RETRY_SECONDS = 2.0
_TIMEOUT_SECONDS = 5.0  # of an operation with its login; a remote site waits 15 s for the hub
_KEY_TYPE = "ecdsa-p256"
_REACH = "check that the KMS runs and is unsealed, and kms.address, kms.caBundle and kms.egress of the hub's chart"
_LOGIN = "check kms.login of the hub's chart, and this role in the KMS"
_KEY = "check that the key exists in the KMS with all its versions, and that the role's policy allows this path"


class KmsError(Exception):
    """The KMS does not sign or create a key now. The message has the cause and the remedy."""


class _DeniedError(KmsError):
    """The token has expired, or its policy does not allow the request."""


@dataclass
class Transit:
    """The client of one replica. It logs each failure once, and the recovery."""

    settings: Kms
    _token: str = field(default="", repr=False)
    _tls: ssl.SSLContext | None = None
    _login: asyncio.Lock = field(default_factory=asyncio.Lock)
    _failed: dict[str, tuple[float, str]] = field(default_factory=dict)  # by operation: when to retry, and the error

    async def new_key(self) -> KmsKey:
        """Add a version to the configured key, and return it. Raises KmsError."""
        name = self.settings.key
        path = f"{self.settings.mount}/keys/{name}"
        async with self._operation(f"add a version to key {name}"):
            kind = (await self._call("GET", path, None))["type"]
            if kind != _KEY_TYPE:
                raise KmsError(f"its type is {kind}, expected {_KEY_TYPE}; set kms.key to a key of this type")
            found = await self._call("POST", f"{path}/rotate", {})
            version = int(found["latest_version"])
            public = load_pem_public_key(found["keys"][str(version)]["public_key"].encode())
            if not isinstance(public, ec.EllipticCurvePublicKey):
                raise TypeError("not an elliptic-curve key")
            return KmsKey(name, version, public)

    async def sign(self, key: KmsKey, data: bytes) -> bytes:
        """Return the ECDSA signature of the SHA-256 of `data`, in DER. Raises KmsError."""
        body = {"input": base64.b64encode(data).decode(), "key_version": key.version, "hash_algorithm": "sha2-256"}
        async with self._operation(f"sign with key {key}"):
            found = await self._call("POST", f"{self.settings.mount}/sign/{key.name}", body)
            signature = base64.b64decode(str(found["signature"]).rpartition(":")[2])
            try:
                key.public.verify(signature, data, ec.ECDSA(hashes.SHA256()))
            except InvalidSignature:
                raise KmsError("it is not the key of the CA; restore the key in the KMS, or replace the CA") from None
            return signature

    @contextlib.asynccontextmanager
    async def _operation(self, what: str) -> AsyncIterator[None]:
        """Bound an operation in time, and turn its errors into KmsError.

        After a failure, one caller at a time retries and the others fail at once, or a silent KMS would occupy
        every worker.
        """
        if what in self._failed:
            retry_at, error = self._failed[what]
            if time.monotonic() < retry_at:
                raise KmsError(error)
            self._failed[what] = time.monotonic() + _TIMEOUT_SECONDS, error
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                yield
        except KmsError as e:
            raise self._failure(what, str(e)) from None
        except TimeoutError:
            raise self._failure(what, f"no response within {_TIMEOUT_SECONDS:.0f} s; {_REACH}") from None
        except (aiohttp.ClientError, OSError) as e:
            self._tls = None  # the CA bundle may have changed
            raise self._failure(what, f"{e}; {_REACH}") from None
        except (AttributeError, KeyError, TypeError, ValueError) as e:  # their text may quote a token
            raise self._failure(what, f"unexpected response ({type(e).__name__}); {_REACH}") from None
        if self._failed.pop(what, None):
            log.info("the KMS works again", extra={"operation": what})

    def _failure(self, what: str, why: str) -> KmsError:
        error = f"cannot {what} at {self.settings.address}: {why}"
        if what not in self._failed or self._failed[what][1] != error:
            log.error("the KMS is unavailable; retrying", extra={"why": error})
        self._failed[what] = time.monotonic() + RETRY_SECONDS, error
        return KmsError(error)

    async def _call(self, method: str, path: str, body: object) -> Any:
        """Return the data of a response. Logs in if there is no token, or if the KMS no longer accepts it."""
        if token := self._token:
            with contextlib.suppress(_DeniedError):
                return (await self._send(method, path, body, token))["data"]
        async with self._login:
            if self._token == token:
                jwt = self.settings.token_file.read_text(encoding="utf-8").strip()  # the kubelet renews it
                login = {"role": self.settings.role, "jwt": jwt}
                found = await self._send("POST", f"{self.settings.login_path}/login", login, "")
                self._token = found["auth"]["client_token"]
        return (await self._send(method, path, body, self._token))["data"]

    async def _send(self, method: str, path: str, body: object, token: str) -> Any:
        if self._tls is None:
            self._tls = await asyncio.to_thread(create_context, cafile=self.settings.ca_file)
        url, headers = f"{self.settings.address}/v1/{path}", {"X-Vault-Token": token} if token else {}
        async with (
            aiohttp.ClientSession(headers=headers) as session,
            # A redirect would take the token to another address.
            session.request(method, url, json=body, ssl=self._tls, allow_redirects=False) as response,
        ):
            if response.status == 200:
                return await response.json()
            text = one_line((await response.text(errors="replace"))[:300])
        remedy = _REACH if not 400 <= response.status <= 500 else _KEY if token else _LOGIN
        raise (_DeniedError if response.status == 403 else KmsError)(f"{path}: {response.status} {text}; {remedy}")
