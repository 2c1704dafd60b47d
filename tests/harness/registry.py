"""A real OCI registry on the loopback, a token service and a proxy. `hack/packages registry` installs its programs."""

from __future__ import annotations

import base64
import json
import re
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Literal
from urllib.parse import parse_qsl, urlsplit

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from harness.kubernetes.kube import until
from harness.kubernetes.processes import Processes

USER, PASSWORD, REFRESH_TOKEN = "ada", "correct-horse", "refresh-me"
BASIC = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
HTPASSWD = f"{USER}:$2b$04$WyuGb3avRcBhgKzwfGS4TeMjSphQmMPj6IXtieGYpzXriMQBm5JiO\n"


@contextmanager
def registry(folder: Path, auth: Any = None, **http: Any) -> Iterator[str]:
    """Run a registry and yield its HOST:PORT. auth, http: these sections of its configuration."""
    folder.mkdir()
    storage = {"filesystem": {"rootdirectory": str(folder)}}
    config = {"version": "0.1", "storage": storage, "http": {"addr": "127.0.0.1:0", **http}, "auth": auth}
    (folder / "config.yml").write_text(json.dumps(config))
    processes = Processes(folder)
    processes.start("docker-registry", "serve", str(folder / "config.yml"))

    def listening() -> re.Match[str] | None:
        processes.check()
        return re.search(r'listening on ([\d.:]+)[,"]', (folder / "docker-registry.log").read_text())

    try:
        yield until("the registry to listen", listening)[1]
    finally:
        processes.stop()


def pull(reference: str, folder: Path) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Pull an artifact with skopeo, which verifies its digests. Return its manifest, and its files by name."""
    options = ["--insecure-policy", "--quiet", "--src-tls-verify=false", f"--src-creds={USER}:{PASSWORD}"]
    subprocess.run(["skopeo", "copy", *options, f"docker://{reference}", f"dir:{folder}"], check=True)
    manifest = json.loads((folder / "manifest.json").read_text())
    digests = {layer["annotations"]["org.opencontainers.image.title"]: layer["digest"] for layer in manifest["layers"]}
    return manifest, {name: (folder / digest.removeprefix("sha256:")).read_bytes() for name, digest in digests.items()}


def self_signed(folder: Path) -> dict[str, str]:
    """Write a certificate for the loopback and its key; return their paths as a registry's `http.tls`."""
    tls = {"certificate": str(folder / "tls.crt"), "key": str(folder / "tls.key")}
    names = ["-subj", "/CN=registry", "-addext", "subjectAltName=IP:127.0.0.1"]
    files = ["-out", tls["certificate"], "-keyout", tls["key"]]
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, *files], check=True, capture_output=True
    )
    return tls


@contextmanager
def token_service(tls: dict[str, str]) -> Iterator[dict[str, Any]]:
    """Issue tokens over plain HTTP; yield a registry's `auth`. The first token only pulls, so clients must renew it."""
    issued: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            query = dict(parse_qsl(urlsplit(self.path).query))
            self.reply("token", query, known=self.headers["Authorization"] == f"Basic {BASIC}")

        def do_POST(self) -> None:
            form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
            self.reply("access_token", form, known=form["refresh_token"] == REFRESH_TOKEN)

        def reply(self, field: str, wanted: dict[str, str], *, known: bool) -> None:
            self.send_response(200 if known else 401)
            self.end_headers()
            if known:
                kind, name, actions = wanted["scope"].split(":")
                access = {"type": kind, "name": name, "actions": actions.split(",") if issued else ["pull"]}
                claims = {"iss": "test", "aud": wanted["service"], "exp": int(time.time()) + 3600, "access": [access]}
                issued.append(_jwt(claims, tls))
                self.wfile.write(json.dumps({field: issued[-1]}).encode())

        def log_message(self, *_: Any) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        realm = f"http://127.0.0.1:{server.server_port}/token"
        try:
            yield {
                "token": {"realm": realm, "service": "models", "issuer": "test", "rootcertbundle": tls["certificate"]}
            }
        finally:
            server.shutdown()


@dataclass
class Request:
    """A request to a proxy. What a test changes in `path` goes to the registry."""

    method: str
    path: str
    authorization: str | None
    size_bytes: int


# What a proxy does: None forwards; a status with headers answers without reading the body; "cut" forwards half of the
# body and closes the connection; "lose" forwards the request and closes the connection instead of replying.
Action = tuple[int, dict[str, str]] | Literal["cut", "lose"] | None


@contextmanager
def proxy(to: str, decide: Callable[[Request], Action], tls: dict[str, str] | None = None) -> Iterator[str]:
    """Run a reverse proxy for a server without TLS at HOST:PORT, and yield its own."""

    class Handler(BaseHTTPRequestHandler):
        def handle_any(self) -> None:
            size = int(self.headers.get("Content-Length", 0))
            request = Request(self.command, self.path, self.headers["Authorization"], size)
            if isinstance(action := decide(request), tuple):
                self.reply(*action)
                return
            headers = {**self.headers, "X-Forwarded-Proto": "https" if tls else "http"}
            body = self.rfile.read(size // 2 if action == "cut" else size)
            with closing(HTTPConnection(to)) as upstream:
                upstream.request(self.command, request.path, body, headers)
                if action != "cut" and (response := upstream.getresponse()) and action != "lose":
                    self.reply(response.status, dict(response.headers), response.read())

        do_GET = do_HEAD = do_POST = do_PUT = handle_any  # noqa: N815

        def reply(self, status: int, headers: dict[str, str], body: bytes = b"") -> None:
            self.send_response(status)
            for name, value in {"Content-Length": str(len(body)), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(tls["certificate"], tls["key"])
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def _jwt(claims: dict[str, Any], tls: dict[str, str]) -> str:
    def encoded(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    key = serialization.load_pem_private_key(Path(tls["key"]).read_bytes(), None)
    assert isinstance(key, rsa.RSAPrivateKey)
    certificate = ssl.PEM_cert_to_DER_cert(Path(tls["certificate"]).read_text())
    header = {"typ": "JWT", "alg": "RS256", "x5c": [base64.b64encode(certificate).decode()]}
    signed = b".".join(encoded(json.dumps(part).encode()) for part in (header, claims))
    return (signed + b"." + encoded(key.sign(signed, padding.PKCS1v15(), hashes.SHA256()))).decode()
