"""Running a console until it is stopped: on loopback for one person, or for a team."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
from pathlib import Path
from typing import Final

from fedjob.base.terminal import say
from fedjob.errors import ConfigError
from fedjob.telemetry import logs

from .login import LinkLogin
from .server import ConsoleServer
from .settings import TeamSettings

log = logging.getLogger(__name__)

_CERTIFICATE_SECONDS: Final = 60.0


async def serve_on_loopback(console: ConsoleServer, login: LinkLogin, port: int) -> None:
    """Print the link that logs in, and serve. port: 0 for any free one. Raises ConfigError."""
    logs.as_text(logging.WARNING, "%(asctime)s %(message)s")
    try:
        port = await console.listen("127.0.0.1", port)
    except OSError as e:
        raise ConfigError(f"--port {port}: {e.strerror}; choose another, or leave the option out") from None
    say("open this link in your browser; it works once:", err=True)
    say(login.write_link(port))
    say(f"from another computer, first run there: ssh -L {port}:127.0.0.1:{port} THIS-HOST", err=True)
    say("stop the console with Ctrl-C", err=True)
    await asyncio.Event().wait()


async def serve_team(console: ConsoleServer, settings: TeamSettings) -> None:
    """Serve, and follow the renewals of the certificate. Raises ConfigError."""
    current = create_tls(settings)
    listening = create_tls(settings)
    if listening is not None:
        listening.sni_callback = lambda connection, *_: setattr(connection, "context", current)
    address = None if settings.address == "::" else settings.address  # None also works without IPv6
    try:
        await console.listen(address, settings.port, listening)
    except OSError as e:
        raise ConfigError(f"console.port: cannot listen on {settings.address}:{settings.port}: {e.strerror}") from None
    log.info("the console listens", extra={"url": settings.url, "port": settings.port})
    while True:
        await asyncio.sleep(_CERTIFICATE_SECONDS)
        with contextlib.suppress(ConfigError):  # the files are being replaced
            current = create_tls(settings)


def create_tls(settings: TeamSettings) -> ssl.SSLContext | None:
    """Return the context with the console's certificate, None without one. Raises ConfigError."""
    if settings.certificate_file is None or settings.key_file is None:
        return None
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        context.load_cert_chain(Path(settings.certificate_file), Path(settings.key_file), password="")
    except OSError as e:
        expected = "expected a certificate in PEM, and in keyFile its key without a passphrase"
        raise ConfigError(f"console.certificateFile: {settings.certificate_file}: {e.strerror}; {expected}") from None
    return context
