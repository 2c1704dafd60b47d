"""The server's address with a site's channel to it: certificate renewal, and the diagnosis of failed connections."""

from __future__ import annotations

from ...errors import TransportError
from ...transport.wire.channel import Channel
from ...trust.security import tls
from ...trust.security.certificates import Credentials

_RENEW_SECONDS = 10.0


class Endpoint:
    """A server as one site reaches it. The control stream and the transfers share its channel.

    proxy: URL of an HTTP proxy, or "" for a direct connection.
    credentials: The site's newest credentials.
    """

    def __init__(self, address: str, server_name: str, credentials: Credentials, proxy: str) -> None:
        self.address = address
        self.proxy = proxy
        self.credentials = credentials
        self.channel = Channel(address, server_name, credentials, proxy)
        self._server_name = server_name

    def renew(self, credentials: Credentials) -> None:
        """Use renewed credentials for new calls.

        Raises TransportError, and changes nothing, if the server does not answer on a connection with them.
        """
        try:
            self.channel.renew(credentials, _RENEW_SECONDS)
        except TransportError as error:
            raise TransportError(self.diagnose(credentials) or str(error)) from error
        self.credentials = credentials

    def reconnect(self) -> None:
        """Use a new connection for new calls, which skips the back-off of the current one."""
        self.channel.reconnect(self.credentials)

    def diagnose(self, renewed: Credentials | None = None) -> str:
        """Return what is wrong with a connection that uses the current or renewed credentials, or "" if nothing is."""
        if self.proxy:
            return ""  # a direct connection would say nothing about the one through the proxy
        try:
            return tls.diagnose(self.address, renewed or self.credentials, self._server_name)
        except OSError as error:  # a full or read-only directory for its files, or an unreachable network
            return f"diagnosis failed: {error}"
