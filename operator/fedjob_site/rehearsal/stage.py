"""The machine on which a rehearsal runs: its engine and its images."""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
import sys
from dataclasses import dataclass, field
from pathlib import Path

from fedjob.api import PolicySpec
from fedjob.errors import ConfigError

from ..config import Config, SiteFile
from ..engines.choice import choose_engine
from ..engines.engine import Engine, EngineError, Image
from ..engines.programs import call

log = logging.getLogger("fedjob.local")
_PROGRAMS = ("podman", "docker")


@dataclass(frozen=True)
class Stage:
    """config: of a site, or only an engine. is_site: Secrets and GPUs are those of `config`, and not the user's."""

    config: Config
    is_site: bool = False
    _images: dict[str, Image] = field(default_factory=dict)

    @property
    def engine(self) -> Engine:
        """The engine."""
        return choose_engine(self.config)

    def provide_image(self, name: str) -> Image:
        """Return an image, the same one for all jobs of a series. Raises ConfigError."""
        if name not in self._images:
            log.warning("image: %s, with %s", name, self.config.file.engine)
            try:
                self._images[name] = asyncio.run(self._fetch_image(name))
            except EngineError as e:
                remedy = "use `fedjob-site load`" if self.is_site else "build or load it, or name another with --image"
                raise ConfigError(f"cannot get the image {name}: {e}; {remedy}") from e
        return self._images[name]

    async def _fetch_image(self, name: str) -> Image:
        if name.startswith("localhost/") and not await self.engine.has_image(name):  # a build that no registry has
            raise EngineError(f"{self.config.file.engine} does not have it")
        return await self.engine.provide_image(name)


def find_stage(program: str | None) -> Stage:
    """Return the user's machine. program: podman or docker; default: the first that is installed. Raises ConfigError."""
    if sys.platform != "linux":
        raise ConfigError("--as-site needs Linux, as a site does; use a Linux machine, or a virtual one")
    if os.geteuid() == 0:
        raise ConfigError("--as-site: scripts run under your account, and no site runs them as root; use another one")
    wanted = [program] if program else _PROGRAMS
    installed = next(filter(shutil.which, wanted), None)
    if installed is None:
        raise ConfigError(f"--as-site: cannot find {' or '.join(wanted)} in PATH; install it")
    try:
        asyncio.run(call(installed, "ps", "--quiet"))
    except EngineError as e:
        raise ConfigError(f"--as-site: {e}; repair {installed}, or choose another --engine") from e
    file = SiteFile(engine="Podman" if installed == "podman" else "Docker")
    return Stage(Config(file, PolicySpec(), Path(), {}))
