"""The folders of a pod's data. Their file server may be late or hung, so the event loop never touches them."""

from __future__ import annotations

import asyncio
import logging
import os
import threading
import time
from concurrent.futures import Future
from pathlib import Path
from typing import Final

from ..config import Config, find_overlaps
from ..home import Home
from .pod_spec import PodSpec
from .volumes import MissingError

log = logging.getLogger(__name__)

_ANSWER_SECONDS: Final = 10.0
_TICK_SECONDS: Final = 0.02


class DataFolders:
    """Finds the data of pods, with at most one thread for each dataset."""

    def __init__(self, config: Config, home: Home) -> None:
        self._config = config
        self._home = home
        self._lookups: dict[tuple[str, str], Future[Path]] = {}  # by claim and path within it

    async def locate(self, spec: PodSpec) -> dict[str, Path]:
        """Return the real folder of each mount of data, by its path in the container. Raises MissingError."""
        claims = {each.name: each.persistent_volume_claim for each in spec.volumes}
        # A claim that also holds data must reach the check for overlaps.
        own = self._config.own_claims.keys() - {entry.claim for entry in self._config.policy.data}
        found = {}
        for mount in spec.container.volume_mounts:
            claim = claims[mount.name]
            if claim is not None and claim.claim_name not in own:
                found[mount.mount_path] = await self._await_folder(claim.claim_name, mount.sub_path)
        return found

    async def _await_folder(self, claim: str, sub_path: str) -> Path:
        lookup = self._lookups.get((claim, sub_path))
        if lookup is None or lookup.done():
            lookup = self._lookups[claim, sub_path] = Future()
            # A hung thread of asyncio's executor would keep the service from exiting.
            threading.Thread(target=self._look_up, args=(claim, sub_path, lookup), daemon=True).start()
        deadline = time.monotonic() + _ANSWER_SECONDS
        while not lookup.done():
            if time.monotonic() > deadline:
                raise MissingError("waiting for the site's data: a file system does not respond")
            await asyncio.sleep(_TICK_SECONDS)
        return lookup.result()

    def _look_up(self, claim: str, sub_path: str, lookup: Future[Path]) -> None:
        try:
            lookup.set_result(self._find_folder(claim, sub_path))
        except Exception as e:  # noqa: BLE001 - the caller gets it
            lookup.set_exception(e)

    def _find_folder(self, claim: str, sub_path: str) -> Path:
        top = self._config.claims.get(claim)
        if top is None:
            raise MissingError(f"the site has no claim {claim}")
        # Again for each pod, as links may have changed since the settings were checked.
        if overlap := next(find_overlaps(self._config, self._home.path), ""):
            log.error("no container can get data: %s", overlap)
            raise MissingError("a folder of the site's data overlaps another folder; see the site's log")
        folder = Path(os.path.realpath(top / sub_path))
        if not folder.is_relative_to(os.path.realpath(top)):
            log.error("%s is a link that leaves %s", top / sub_path, top)
            raise MissingError("the folder of the job's data is missing; see the site's log")
        if self._config.file.engine != "Slurm":  # whose batch jobs check on their compute node
            _require_content(folder)
        return folder


def _require_content(folder: Path) -> None:
    """Raise MissingError unless a folder has an entry. A mount point is empty until its file system is mounted."""
    try:
        with os.scandir(folder) as entries:
            why = "" if next(entries, None) else "is empty, and may not be mounted yet"
    except OSError as e:
        why = f"cannot be read ({e.strerror})"
    if why:
        log.error("%s %s", folder, why)
        raise MissingError(f"waiting for the job's data: its folder {why}")
