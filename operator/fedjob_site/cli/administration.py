"""Suspension of a site, its images, and the rotation of its key."""

from __future__ import annotations

import asyncio
import contextlib
import time
from pathlib import Path
from typing import Final

from fedjob.base.terminal import say
from fedjob.base.text.formatting import plural
from fedjob.cluster.errors import EXIT_TIMEOUT
from fedjob.errors import ConfigError
from fedjob.trust.security.cards import fingerprint
from fedjob_operator import names
from fedjob_operator.kube import site_key
from fedjob_operator.kube.certificate_secret import encoded

from .. import site_policy, stopping
from ..home import NAMESPACE, Home
from ..store.backend import SqliteCluster
from ..store.database import Database
from . import loading
from .approvals import write_command

_STOP_SECONDS: Final = 90.0  # a script's grace period, and Slurm's
_SERVICE_SECONDS: Final = 5.0  # after which the service may be hung
_LOOK_SECONDS: Final = 0.5


def suspend(home: Home) -> int:
    """Suspend the site, wait until no script runs, and return the exit code."""
    with contextlib.closing(home.open_database()) as database:
        site_policy.suspend(database, is_suspended=True)
        left = asyncio.run(_stop_scripts(home, database))
    if left:
        say(f"the site is suspended, but {plural(left, 'script')} still run; repeat this command", err=True)
        return EXIT_TIMEOUT
    say(f"the site is suspended, and no script runs; to continue: {write_command(home, 'resume')}")
    return 0


async def _stop_scripts(home: Home, database: Database) -> int:
    """Return how many containers and batch jobs are left after the wait. End those that the service does not."""
    deadline = time.monotonic() + _STOP_SECONDS
    stop_at = time.monotonic() + (_SERVICE_SECONDS if home.has_service() else 0)
    while True:
        await asyncio.sleep(_LOOK_SECONDS)  # first, as the service may be starting a container
        left = stopping.count_scripts(home)
        if not left or time.monotonic() > deadline:
            return left
        if time.monotonic() > stop_at:
            await stopping.stop_all(home, database)
            stop_at = time.monotonic() + _SERVICE_SECONDS


def resume(home: Home) -> None:
    """Lift a suspension. Raises ConfigError if the settings have one too."""
    with contextlib.closing(home.open_database()) as database:
        policy = site_policy.suspend(database, is_suspended=False)
    if policy["spec"].get("suspend"):
        command = write_command(home, "apply", "site.yaml")
        raise ConfigError(f"the site's settings have policy.suspend: true; remove that, and run: {command}")
    say("the site runs jobs again" if home.has_service() else "the site runs jobs again once its service runs")


def load_image(home: Home, archive: Path, name: str) -> None:
    """Store the image of an archive. name: "" for the archive's own."""
    loading.store(home, home.read_config(), loading.identify(archive, name))


def rotate_key(home: Home, *, finishes: bool) -> None:
    """Create the next site key unless it exists, or let it replace the present one."""
    with contextlib.closing(home.open_database()) as database:
        cluster = SqliteCluster(database)
        keys = asyncio.run(site_key.load(cluster, NAMESPACE))
        secret = database.get(names.SECRET.name, NAMESPACE, names.SITE_KEY_SECRET)
        assert secret is not None
        if finishes and site_key.NEXT_KEY not in keys:
            raise ConfigError(f"there is no next key; create one with: {write_command(home, 'rotate-key')}")
        if finishes:
            database.replace({**secret, "data": {site_key.KEY: secret["data"][site_key.NEXT_KEY]}})
        elif site_key.NEXT_KEY not in keys:
            database.replace({**secret, "data": secret["data"] | encoded({site_key.NEXT_KEY: site_key.generate()})})
        keys = asyncio.run(site_key.load(cluster, NAMESPACE))

    say(f"site key       {fingerprint(keys[site_key.KEY].public_key())}")
    if not finishes:
        say(f"next site key  {fingerprint(keys[site_key.NEXT_KEY].public_key())}")
        say(f"once the other sites have pinned both, run: {write_command(home, 'rotate-key', '--finish')}", err=True)
