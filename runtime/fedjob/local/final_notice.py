"""Final notices, with which the supervisor tells the server that a site's script will not be restarted."""

from __future__ import annotations

import logging
import threading

from ..errors import TransportError
from ..trust.security.certificates import Credentials

log = logging.getLogger("fedjob.local")
_JOIN_SECONDS = 10.0


class FinalNotices:
    """Sends final notices in threads: the server may be down, and the calling thread is the one that restarts it."""

    def __init__(self) -> None:
        self._over = threading.Event()
        self._threads: list[threading.Thread] = []

    def say(self, address: str, credentials: Credentials, attempt: int, reason: str, message: str) -> None:
        """Send a notice in the background. Retries until the server accepts or rejects it, or `close` is called."""
        arguments = (address, credentials, attempt, reason, message)
        self._threads.append(threading.Thread(target=self._say, args=arguments, name="herald", daemon=True))
        self._threads[-1].start()

    def close(self) -> None:
        """Stop retrying: the server has ended for good."""
        self._over.set()
        for thread in self._threads:
            thread.join(_JOIN_SECONDS)

    def _say(self, address: str, credentials: Credentials, attempt: int, reason: str, message: str) -> None:
        from ..transport.wire.channel import Channel, say_final
        from ..transport.wire.status import PermissionDenied

        pause = 0.1
        while not self._over.is_set():
            channel = Channel(address, "localhost", credentials)
            try:
                say_final(channel, attempt, reason, message)
                break
            except PermissionDenied as e:
                log.warning("server rejected a site's final notice: %s", e)
                break
            except TransportError:  # the server is restarting
                self._over.wait(pause)
                pause = min(pause * 2, 2.0)
            finally:
                channel.close()
