"""What the launcher asks of a container engine."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from fedjob.errors import FedJobError


class EngineError(FedJobError):
    """A program of the engine, or of Slurm, has failed. The message has the end of its output."""


@dataclass(frozen=True)
class Image:
    """An image on this machine. reference: by which the engine runs it. working_folder: if the engine ignores it."""

    reference: str
    working_folder: str = ""


@dataclass(frozen=True)
class Bind:
    """A file or folder of the machine in a container."""

    source: Path
    target: str
    read_only: bool = True


@dataclass(frozen=True)
class Launch:
    """A container. Every engine runs it under the service's account, without capabilities, new privileges or a
    network, with a seccomp filter and a read-only root, and with nothing of the machine but `binds`.

    binds: those of a folder come before those within it. working_folder: "" for the image's.
    gpus: NVIDIA's indexes or UUIDs. has_allocated_gpus: it gets those that Slurm has allocated instead.
    """

    name: str
    image: Image
    command: tuple[str, ...]
    variables: Mapping[str, str] = field(default_factory=dict)
    binds: tuple[Bind, ...] = ()
    working_folder: str = ""
    shared_memory_bytes: int | None = None
    memory_bytes: int | None = None
    cpus: float | None = None
    gpus: tuple[str, ...] = ()
    has_allocated_gpus: bool = False


@dataclass(frozen=True)
class Invocation:
    """The engine's process, which lasts as long as the container and exits with its code.

    variables: to add to its environment. None of them has a name that a job has chosen, as that could reconfigure the
    engine. files: to write first, by path. kill: a command that ends the container; empty if it is a child process.
    """

    arguments: tuple[str, ...]
    variables: Mapping[str, str] = field(default_factory=dict)
    files: Mapping[Path, str] = field(default_factory=dict)
    kill: tuple[str, ...] = ()

    def write_files(self) -> None:
        """Write its files. Raises OSError."""
        for path, text in self.files.items():
            path.write_text(text, encoding="utf-8")


@dataclass(frozen=True)
class Remains:
    """An engine's record of a container.

    exit_code: None unless the engine has seen its end. was_stopped: by a command such as `podman stop`.
    """

    exists: bool = False
    has_started: bool = False
    exit_code: int | None = None
    out_of_memory: bool = False
    was_stopped: bool = False


class Engine(Protocol):
    """A container engine. Its coroutines raise EngineError."""

    async def provide_image(self, name: str) -> Image:
        """Return an image by its name in a job. Pulls it if it is missing, or if its tag is latest."""

    async def load_image(self, archive: Path, name: str, digest: str = "") -> Image:
        """Store the image in an OCI or Docker archive under a name with a tag.

        digest: that of the archive's index. If the engine can verify it, the image gets that name too.
        """

    async def has_image(self, name: str) -> bool:
        """Return whether an image is on this machine."""

    def describe(self, launch: Launch, folder: Path) -> Invocation:
        """Return how to run a container. folder: a private one, for the invocation's files. Does no I/O."""

    async def inspect(self, name: str) -> Remains | None:
        """Return the record of a container; None if this engine keeps no records."""

    async def remove(self, name: str) -> None:
        """Kill and delete a container if it exists."""
