"""The folders of a pod's data. Their file server may be late or hung, so the event loop never touches them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Final

from fedjob.base.files import atomic_write, exists, make_folder
from fedjob_operator import names

from ..config import Config, find_overlaps
from ..home import Home
from . import faults
from .pod_spec import PodSpec
from .volumes import MissingError

log = logging.getLogger(__name__)

_ANSWER_SECONDS: Final = 10.0
_OTHERS_SECONDS: Final = 2.0  # for the datasets that a pod does not use
_TICK_SECONDS: Final = 0.02


class _Lookup:
    """A call in a thread of its own. A hung thread of asyncio's executor would keep the service from exiting."""

    def __init__(self, find: Callable[[], Path]) -> None:
        self.future: Future[Path] = Future()
        self._began = time.monotonic()
        threading.Thread(target=self._run, args=(find,), daemon=True).start()

    async def wait(self, seconds: float) -> Path | None:
        """Return the result, or None once the call has lasted for this long."""
        while not self.future.done():
            if time.monotonic() > self._began + seconds:
                return None
            await asyncio.sleep(_TICK_SECONDS)
        return self.future.result()

    def _run(self, find: Callable[[], Path]) -> None:
        try:
            self.future.set_result(find())
        except Exception as e:  # noqa: BLE001 - the caller gets it
            self.future.set_exception(e)


class DataFolders:
    """Finds the data of pods, and starts no lookup again while it hangs."""

    def __init__(self, config: Config, home: Home) -> None:
        self._config = config
        self._home = home
        self._lookups: dict[tuple[str, str] | Path, _Lookup] = {}  # by claim and path within it, or by a claim's folder
        tops = [config.claims[entry.claim] for entry in config.policy.data if entry.claim]
        self._resolved = {top: top for top in tops}  # their real paths, as last seen
        self._named: dict[Path, Path] = {}  # the folders in the settings, by their real paths

    def survey(self) -> None:
        """Note in the background which folders have content, for a site that has joined with an earlier release."""
        for folder in self._config.data_folders.values():
            threading.Thread(target=self._find_problem, args=(folder,), daemon=True).start()

    def needs_content(self, located: Path) -> bool:
        """Return whether a folder from `locate` can be empty only by a fault."""
        return exists(_name_marker(self._home, self._named[located]))

    async def locate(self, spec: PodSpec) -> dict[str, Path]:
        """Return the real folder of each mount of data, by its path in the container. Raises MissingError."""
        claims = {each.name: each.persistent_volume_claim for each in spec.volumes}
        # A claim that also holds data must reach the check for overlaps.
        own = self._config.own_claims.keys() - {entry.claim for entry in self._config.policy.data}
        found = {}
        for mount in spec.container.volume_mounts:
            claim = claims[mount.name]
            if claim is not None and claim.claim_name not in own:
                found[mount.mount_path] = await self.await_folder(claim.claim_name, mount.sub_path)
        return found

    async def await_folder(self, claim: str, sub_path: str) -> Path:
        """Return the real folder of a path within a claim of data. Raises MissingError."""
        top = self._config.claims.get(claim)
        if top is None:
            raise MissingError(f"the site has no claim {claim}", faults.DATA)
        others = await self._resolve_others(top)
        lookup = self._start((claim, sub_path), partial(self._find_folder, top, sub_path, others))
        folder = await lookup.wait(_ANSWER_SECONDS)
        if folder is None:
            raise MissingError("waiting for the site's data: a file system does not respond", faults.DATA)
        self._named[folder] = top / sub_path
        return folder

    async def _resolve_others(self, own: Path) -> dict[Path, Path]:
        """Return the real paths of the other datasets. One that hangs keeps its last, so that it delays no other."""
        lookups = {top: self._start(top, partial(_resolve, top)) for top in self._resolved if top != own}
        for top, lookup in lookups.items():
            self._resolved[top] = await lookup.wait(_OTHERS_SECONDS) or self._resolved[top]
        return {top: self._resolved[top] for top in lookups}

    def _start(self, key: tuple[str, str] | Path, find: Callable[[], Path]) -> _Lookup:
        if key not in self._lookups or self._lookups[key].future.done():
            self._lookups[key] = _Lookup(find)
        return self._lookups[key]

    def _find_folder(self, top: Path, sub_path: str, others: Mapping[Path, Path]) -> Path:
        # Again for each pod, as links may have changed since the settings were checked.
        if overlap := next(find_overlaps(self._config, self._home.path, others), ""):
            log.error("no container can get data: %s", overlap)
            raise MissingError("a folder of the site's data overlaps another folder; see the site's log", faults.DATA)
        folder = _resolve(top / sub_path)
        if not folder.is_relative_to(_resolve(top)):
            log.error("%s is a link that leaves %s", top / sub_path, top)
            raise MissingError("the folder of the job's data is missing; see the site's log", faults.DATA)
        why = self._find_problem(top / sub_path)
        if why and self._config.file.engine != "Slurm":  # whose batch jobs check on their compute node
            log.error("%s %s", folder, why)
            raise MissingError(f"waiting for the job's data: its folder {why}", faults.DATA)
        return folder

    def _find_problem(self, folder: Path) -> str:
        """Return why a folder is unusable, "" if it is not. Only its past tells a bare mount point from an empty dataset."""
        try:
            with os.scandir(folder) as entries:
                has_content = any(entries)
        except OSError as e:
            return f"cannot be read ({e.strerror})"
        if has_content:
            with contextlib.suppress(OSError):
                record_content(self._home, folder, has_content=True)
        elif exists(_name_marker(self._home, folder)):
            return "is empty, and may not be mounted yet; if it is meant to be empty, run `fedjob-site apply`"
        return ""


def record_content(home: Home, folder: Path, *, has_content: bool) -> None:
    """Record whether jobs must wait when they find a data folder empty. Raises OSError."""
    marker = _name_marker(home, folder)
    if not has_content:
        marker.unlink(missing_ok=True)
    elif not marker.exists():
        make_folder(marker.parent)
        atomic_write(marker, b"")


def _name_marker(home: Home, folder: Path) -> Path:
    return home.path / "filled" / names.digest(str(folder), 24)


def _resolve(path: Path) -> Path:
    return Path(os.path.realpath(path))
