"""The home of a site: the folder with its keys, its settings and its containers' records. No container sees it whole.

site.db      the store, with the site's keys; its version is that of the whole folder
site.yaml    the settings in force          join-code    the last join code
hub.json     where relays connect           lock         held by the service
pods/UID     what belongs to one container  logs/JOB     the output of its scripts
filled/      a marker for each data folder that was last seen with content
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from fedjob.base.files import exists, make_folder
from fedjob.errors import ConfigError
from fedjob_operator import names

from . import config
from .config import FOLDER_PATTERN, Config
from .store.database import Database

NAMESPACE: Final = "fedjob"  # of all objects in the store
HOME_VARIABLE: Final = "FEDJOB_SITE_HOME"
DEFAULT_NAME: Final = "fedjob-site"
_CONFIRMED_FILE: Final = "settings-in-force"


def find_default_home() -> Path:
    """Return the home of the account's first site."""
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / DEFAULT_NAME


@dataclass(frozen=True)
class Home:
    """The folder of one site."""

    path: Path

    @property
    def database_file(self) -> Path:
        """The store."""
        return self.path / "site.db"

    @property
    def config_file(self) -> Path:
        """The copy of `site.yaml` that is in force."""
        return self.path / "site.yaml"

    @property
    def join_code_file(self) -> Path:
        """The last join code."""
        return self.path / "join-code"

    @property
    def hub_file(self) -> Path:
        """The route of the relays."""
        return self.path / "hub.json"

    @property
    def pods(self) -> Path:
        """The folder with a folder for each container."""
        return self.path / "pods"

    @property
    def logs(self) -> Path:
        """The folder with a folder of logs for each job."""
        return self.path / "logs"

    def create(self) -> None:
        """Create the folder, closed to other accounts. Raises ConfigError and OSError."""
        if not re.fullmatch(FOLDER_PATTERN, str(self.path)):
            raise ConfigError(f'{self.path}: engines cannot mount a path with any of , : " % \\; choose another --home')
        make_folder(self.path, 0o700)
        self._check_owner()
        is_site = exists(self.database_file)
        if not is_site and any(self.path.iterdir()):
            raise ConfigError(f"{self.path} has other files; choose a new or empty folder with --home")
        self.path.chmod(0o700)
        with contextlib.closing(Database(self.database_file)) as database:
            # Its UID tells the hub this installation from a copy of it.
            database.apply({"apiVersion": "v1", "kind": names.NAMESPACE.name, "metadata": {"name": NAMESPACE}})

    def open_database(self) -> Database:
        """Open the store of a site that has joined. Raises ConfigError and StateError."""
        self._require_site()
        return Database(self.database_file)

    def read_config(self) -> Config:
        """Return the settings in force. Raises ConfigError, JobFileError and OSError."""
        self._require_site()
        return config.parse(self.config_file.read_text(encoding="utf-8"), str(self.config_file), self.path)

    def identify_settings(self) -> str:
        """Return a text that changes whenever the settings are stored. Raises OSError."""
        found = self.config_file.stat()
        return f"{found.st_ino} {found.st_mtime_ns}"

    def confirm_settings(self, version: str) -> None:
        """Record that the service has put these settings in force."""
        with contextlib.suppress(OSError):  # a full disk must not stop the service
            (self.path / _CONFIRMED_FILE).write_text(version, encoding="utf-8")

    def has_confirmed_settings(self) -> bool:
        """Return whether the service has put the stored settings in force."""
        try:
            return (self.path / _CONFIRMED_FILE).read_text(encoding="utf-8") == self.identify_settings()
        except FileNotFoundError:
            return False

    def lock(self) -> int | None:
        """Take the service's lock, and return its descriptor; None if another process has it. Raises OSError."""
        descriptor = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            return None
        return descriptor

    def has_service(self) -> bool:
        """Return whether the service runs."""
        descriptor = self.lock()
        if descriptor is not None:
            os.close(descriptor)
        return descriptor is None

    def _require_site(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            self._check_owner()
        if not (exists(self.config_file) and exists(self.database_file)):
            raise ConfigError(
                f"{self.path} has no site; run `fedjob-site join` first, or use the account or the --home that has one"
            )

    def _check_owner(self) -> None:
        # Files that root created here would lock the service out.
        if (owner := self.path.stat().st_uid) != os.geteuid():
            raise ConfigError(f"{self.path} belongs to another account; use: sudo -iu '#{owner}' fedjob-site …")
