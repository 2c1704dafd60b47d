"""An OpenID Connect provider that can also issue the tokens which no real one does. The nightly tests use Keycloak."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import secrets
import ssl
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

import jwt

from fedjob.trust.policy import signing
from harness.kubernetes import certificates

CLIENT_ID, CLIENT_SECRET = "fedjob-console", "s3cret+/="
APPROVER = "approver@hospital.example"


class Provider(ThreadingHTTPServer):
    """claims: of the next tokens; None removes one. signer: their key. is_revoked: it refuses refresh tokens.

    refusal: its status and error then. user_info: the claims at that endpoint. method: of the client, basic or post.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        certificates.write(folder)
        self.folder, self.ca = folder, folder / "ca.crt"
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(folder / "server.crt", folder / "server.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.issuer = f"https://127.0.0.1:{self.server_port}/staff"
        self.key = signing.read_key(signing.new_key())
        self.grants: dict[str, dict[str, str]] = {}
        (folder / "secret").write_text(f"\ufeff{CLIENT_SECRET}\r\n")  # as Notepad saves it
        self.reset()

    def reset(self) -> None:
        """Issue correct tokens for an approver."""
        self.claims = {"groups": ["staff", "governance"]}
        self.signer, self.life_seconds, self.is_revoked = self.key, 3600.0, False
        self.refusal = 400, "invalid_grant"
        self.user_info = {"sub": "1"}
        self.method = "basic"

    def describe_client(self, port: int, path: str = "") -> dict:
        """Return the settings of a console that serves TLS and logs in here."""
        return {
            "url": f"https://127.0.0.1:{port}{path}",
            "port": port,
            "issuer": self.issuer,
            "clientId": CLIENT_ID,
            "clientSecretFile": str(self.folder / "secret"),
            "caFile": str(self.ca),
            "certificateFile": str(self.folder / "server.crt"),
            "keyFile": str(self.folder / "server.key"),
        }

    def issue(self, nonce: str | None) -> str:
        """Return an ID token."""
        claims = {"iss": self.issuer, "aud": CLIENT_ID, "sub": "1", "email": APPROVER, "nonce": nonce}
        claims |= {"exp": time.time() + self.life_seconds, **self.claims}
        claims = {name: value for name, value in claims.items() if value is not None}
        if self.signer is None:
            return jwt.encode(claims, None, "none")
        return jwt.encode(
            claims,
            jwt.Key.load(self.signer.private, self.signer.algorithm),
            self.signer.algorithm,
            {"kid": self.key.jwk["kid"]},
        )


class _Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        provider, url = self.server, urlsplit(self.path)
        if url.path == "/staff/authorize":
            asked = dict(parse_qsl(url.query))
            provider.grants[code := secrets.token_hex()] = asked
            self._send(
                302, {}, Location=f"{asked['redirect_uri']}?{urlencode({'code': code, 'state': asked['state']})}"
            )
        elif url.path == "/staff/keys":
            self._send(200, {"keys": [provider.key.jwk]})
        elif url.path == "/staff/user":
            self._send(200 if self.headers["Authorization"] == "Bearer access" else 401, provider.user_info)
        else:
            paths = {
                "userinfo_endpoint": "user",
                "authorization_endpoint": "authorize",
                "token_endpoint": "token",
                "jwks_uri": "keys",
            }
            self._send(200, {"issuer": provider.issuer} | {k: f"{provider.issuer}/{v}" for k, v in paths.items()})

    def do_POST(self) -> None:
        provider = self.server
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        credentials = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
        given = {
            "basic": parse_qsl(credentials.replace(":", "=")),
            "post": [(form.get("client_id"), form.get("client_secret"))],
        }
        if given[provider.method] != [(CLIENT_ID, CLIENT_SECRET)]:
            self._send(401, {"error": "invalid_client"})
            return
        grant = provider.grants.pop(form.get("code") or form["refresh_token"], None)  # each works once
        digest = hashlib.sha256(form.get("code_verifier", "").encode()).digest()
        challenge = base64.urlsafe_b64encode(digest).decode().rstrip("=")
        if grant is None or provider.is_revoked or grant.get("code_challenge", challenge) != challenge:
            self._send(provider.refusal[0], {"error": provider.refusal[1]})
        else:
            provider.grants[refresh_token := secrets.token_hex()] = {}
            self._send(
                200,
                {
                    "id_token": provider.issue(grant.get("nonce")),
                    "refresh_token": refresh_token,
                    "access_token": "access",
                },
            )

    def _send(self, status: int, body: dict, **headers: str) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": str(len(content)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_) -> None:
        pass


@contextlib.contextmanager
def serving(folder: Path) -> Iterator[Provider]:
    """Run a provider inside the block."""
    with Provider(folder) as provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        try:
            yield provider
        finally:
            provider.shutdown()
