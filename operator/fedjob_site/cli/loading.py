"""Loading an image from an archive, for `fedjob-site load` and `join --load`."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from fedjob.base.terminal import say
from fedjob.errors import ConfigError

from .. import systemd
from ..config import Config
from ..engines import archives, images
from ..engines.choice import choose_engine
from ..engines.engine import EngineError
from ..home import Home

_KEEPS_DIGEST: Final = "use a registry, or Podman or Apptainer with an archive from `podman save --format oci-archive`"


@dataclass(frozen=True)
class ArchivedImage:
    """name: with a tag. digest: "" if the archive has none. needs_digest: the user has named it."""

    archive: Path
    name: str
    digest: str
    needs_digest: bool


def identify(archive: Path, given: str = "") -> ArchivedImage:
    """Return the names for an archive's image. given: "" for its own. Raises ConfigError and EngineError."""
    contents = archives.read_contents(archive)
    name = given or contents.name
    if not name:
        raise ConfigError(f"{archive} does not name one image; give the name with `fedjob-site load FILE IMAGE`")
    subject = "IMAGE" if given else archive
    wanted = images.qualify(name).partition("@")[2]
    if wanted and not contents.digest:
        raise ConfigError(f"{subject}: the name has a digest, but the archive has none; {_KEEPS_DIGEST}")
    if wanted and wanted != contents.digest:
        remedy = "ask for the original archive, as saving an image again can change its digest"
        raise ConfigError(f"{subject}: the name has {wanted}, but the archive has {contents.digest}; {remedy}")

    tagged = images.qualify(name.partition("@")[0])
    if images.is_moving(tagged) and not wanted:
        raise ConfigError(f"{subject}: got {name}, expected a name with another tag; latest is pulled for every run")
    if images.is_moving(tagged):
        tagged = images.name_by_digest(tagged, wanted)
    return ArchivedImage(archive, tagged, contents.digest, needs_digest=bool(wanted))


def store(home: Home, config: Config, image: ArchivedImage) -> None:
    """Load an image, and print the names by which jobs can use it. Raises EngineError."""
    say(f"loading {image.archive}; a large image takes minutes", err=True)
    os.environ.update(systemd.find_variables(home, config))
    engine = choose_engine(config)
    asyncio.run(engine.load_image(image.archive, image.name, image.digest))
    say(f"stored {image.name}")
    if not image.digest:
        return

    pinned = images.pin(image.name, image.digest)
    if asyncio.run(engine.has_image(pinned)):
        say(f"stored {pinned}")
        return
    problem = f"{config.file.engine} has not kept the digest, so jobs must use the tag; to pin it, {_KEEPS_DIGEST}"
    if image.needs_digest:
        raise EngineError(problem)
    say(f"note: {problem}", err=True)
