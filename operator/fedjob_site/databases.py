"""The databases of a site on one machine, as its commands use them outside a pod: in a trial and in a rehearsal."""

from __future__ import annotations

import tempfile
from pathlib import Path

from fedjob.api.snapshot_orders import TRIAL_QUERY, Orders, trim_password
from fedjob.api.v1alpha1.database import PASSWORD_KEY
from fedjob.api.v1alpha1.policy import DataVolume
from fedjob.databases import require_packages
from fedjob.errors import ConfigError
from fedjob.local.run import LocalDatabase

from .config import Config


def describe_access(config: Config, entry: DataVolume) -> LocalDatabase:
    """Return the URL and the password of a dataset's database. Raises ConfigError."""
    database = entry.database
    assert database is not None
    if database.is_file:
        file = config.data_folders[entry.name] / database.file
        return LocalDatabase(f"sqlite:///{file}")
    if database.password_secret is None:
        return LocalDatabase(database.url)
    folder = next(each.path for each in config.file.secrets if each.name == database.password_secret)
    file = Path(folder, PASSWORD_KEY)
    try:
        return LocalDatabase(database.url, trim_password(file.read_text(encoding="utf-8")))
    except (OSError, UnicodeDecodeError) as e:
        raise ConfigError(f"cannot read the password in {file}: {getattr(e, 'strerror', 'it is not UTF-8')}") from None


def try_database(config: Config, entry: DataVolume) -> None:
    """Log in, check the account's rights, and run a query that reads no table. Raises ConfigError."""
    assert entry.database is not None
    access = describe_access(config, entry)
    orders = Orders(url=access.url, query=TRIAL_QUERY, limits=entry.database.limits)
    with require_packages(), tempfile.TemporaryDirectory() as folder:
        from fedjob.databases.snapshot import provide_snapshot

        provide_snapshot(orders, Path(folder), password=access.password)
