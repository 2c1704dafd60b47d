"""The images that hack/images builds."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from fedjob import __version__
from fedjob_site.engines.archives import read_contents

_NAMES = ("operator", "server", "gateway", "runtime")


@dataclass(frozen=True)
class Images:
    """The images of this checkout. folder: that of the archives. registry, tag: parts of the images' names."""

    folder: Path
    registry: str = "localhost"
    tag: str = __version__
    has_examples: bool = True

    @property
    def operator(self) -> str:
        """The operator's image."""
        return self._named("operator")

    @property
    def server(self) -> str:
        """The image of jobs' servers."""
        return self._named("server")

    @property
    def runtime(self) -> str:
        """The default image of training scripts."""
        return self._named("runtime")

    @property
    def examples(self) -> str:
        """The runtime's image with the packages that the examples import."""
        return self._named("examples")

    @property
    def archives(self) -> list[Path]:
        """The archives, one per image."""
        return self.archives_of(*_NAMES, "examples") if self.has_examples else self.archives_of(*_NAMES)

    def archives_of(self, *names: str) -> list[Path]:
        """The archives of these images."""
        return [self.folder / f"{name}.oci.tar" for name in names]

    def pin(self, name: str) -> str:
        """Return an image, such as runtime, as REPOSITORY:TAG@DIGEST. Nodes and `fedjob-site load` know that name."""
        [archive] = self.archives_of(name)
        return f"{self._named(name)}@{read_contents(archive).digest}"

    def lacking(self) -> str:
        """Return which images are missing, "" if none is."""
        absent = [str(archive) for archive in self.archives if not archive.exists()]
        return f"not built: {', '.join(absent)}; run `hack/images`" if absent else ""

    def _named(self, name: str) -> str:
        return f"{self.registry}/fedjob-{name}:{self.tag}"
