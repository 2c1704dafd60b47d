"""Certificate renewal: watches the credential files of a running process.

To renew a certificate, its issuer replaces the files; in a pod, the kubelet does so by switching a symbolic
link. New credentials come into use only once they are complete and valid: key, certificate and CA belong
together, and the dates are current. Until then, the process keeps its current ones.
"""

from __future__ import annotations

import logging
import random
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from ...base.text.formatting import cause
from ...errors import IdentityError, TransportError
from . import certificates
from .certificates import CA_FILE, CERT_FILE, KEY_FILE, Credentials
from .spiffe import Identity

log = logging.getLogger("fedjob")
_jitter = random.SystemRandom()  # the global generator belongs to the script, which may have seeded it

_LOOK_SECONDS = 2.0  # a check costs three stat calls; the kubelet takes up to a minute to update a mounted Secret
_Stamp = tuple[tuple[int, int, int], ...]


class CertWatcher:
    """The current credentials in a folder. Thread-safe.

    expect: identity of this process. Raises IdentityError if the folder cannot be read. The initial
    credentials are not validated.
    """

    def __init__(self, folder: Path, expect: Identity) -> None:
        self._folder = folder
        self._expect = expect
        self._lock = threading.Lock()
        self._stamp = self._look()
        self._held = certificates.read(folder)
        self._complaint = ""

    def current(self) -> Credentials:
        """Return the newest valid credentials. Reads the files again if their metadata has changed."""
        with self._lock:
            stamp = self._look()
            if stamp != self._stamp:
                self._take(stamp)
            return self._held

    def not_after(self) -> float:
        """Return when the current certificate expires, in seconds since the epoch."""
        return certificates.not_after(self.current().cert_pem).timestamp()

    def _take(self, stamp: _Stamp) -> None:
        try:
            found = certificates.read(self._folder)
            wrong = " ".join(certificates.problems(found, datetime.now(UTC), self._expect))
        except IdentityError as e:
            found, wrong = self._held, str(e)
        if wrong:  # the files may be incomplete: the next call reads them again
            if cause(wrong) != cause(self._complaint):
                log.warning(
                    "ignoring invalid renewed certificate in %s; keeping the current one: %s", self._folder, wrong
                )
            self._complaint = wrong
            return
        self._stamp, self._complaint = stamp, ""
        if found != self._held:
            self._held = found
            log.info(
                "renewed the certificate of %s; valid until %s", self._expect, certificates.not_after(found.cert_pem)
            )

    def _look(self) -> _Stamp:
        """Return metadata that changes whenever the files do; () while a file is missing."""
        try:
            found = [(self._folder / name).stat() for name in (KEY_FILE, CERT_FILE, CA_FILE)]
        except OSError:
            return ()
        return tuple((s.st_ino, s.st_size, s.st_mtime_ns) for s in found)


class Renewal:
    """Passes renewed credentials of a `CertWatcher` to `use`, from a background thread, until closed.

    held: credentials already in use. use: may raise TransportError, and is then called again with the same
    credentials.
    """

    def __init__(self, watcher: CertWatcher, held: Credentials, use: Callable[[Credentials], None]) -> None:
        self._watcher = watcher
        self._held = held
        self._use = use
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._follow, name="fedjob-renewal", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop watching."""
        self._over.set()

    def _follow(self) -> None:
        complaint = ""
        while not self._over.wait(_LOOK_SECONDS * _jitter.uniform(0.5, 1.5)):  # spreads the load of many sites
            newest = self._watcher.current()
            if newest == self._held:
                continue
            try:
                self._use(newest)
            except TransportError as e:
                if cause(str(e)) != cause(complaint):
                    log.warning("failed to switch to the renewed certificate: %s; retrying", e)
                complaint = str(e)
            else:
                self._held, complaint = newest, ""
