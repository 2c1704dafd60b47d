"""Podman and Docker, whose commands differ in few options."""

from __future__ import annotations

import contextlib
import json
import os
import re
import time
from abc import ABC, abstractmethod
from dataclasses import replace
from pathlib import Path

from . import archives, images
from .engine import EngineError, Image, Invocation, Launch, Remains
from .programs import call

_VISIBLE_GPUS = "NVIDIA_VISIBLE_DEVICES"
_LINE_BYTES = 60_000  # the engines read lines of at most 64 KiB from a file of variables
_DEFAULT_SHARED_MEMORY_BYTES = 64 << 20  # that of both engines
_NEVER = "0001-"  # how a time begins that is not set
_STOPS = {"kill 2", "kill 3", "kill 9", "kill 15", "stop"}  # among Docker's events, with their signal
_LOADED = re.compile(r"Loaded image(?:\(s\)| ID)?: (\S+)")


class _OciEngine(ABC):
    """Implements `Engine`."""

    program: str

    @abstractmethod
    def _own_options(self, launch: Launch) -> list[str]:
        """Return the options of `run` that the other engine lacks."""

    @abstractmethod
    async def _pull(self, name: str) -> None:
        """Pull an image by its qualified name."""

    @abstractmethod
    async def _add_events(self, remains: Remains, name: str, since: str) -> Remains:
        """Add what only the engine's events tell of a container that has started."""

    async def provide_image(self, name: str) -> Image:
        """See `Engine.provide_image`."""
        name = images.qualify(name)
        if not images.is_moving(name):
            try:
                return await self._find_image(name)
            except EngineError:
                pass  # the pull tells why, unless the image is just missing
        await self._pull(name)
        return await self._find_image(name)

    async def load_image(self, archive: Path, name: str, digest: str = "") -> Image:
        """See `Engine.load_image`."""
        name = images.qualify(name)
        archives.find_transport(archive)
        loaded = _LOADED.findall(await call(self.program, "load", "--input", str(archive), seconds=images.PULL_SECONDS))
        if len(loaded) != 1:
            raise EngineError(f"{archive} has {len(loaded)} images, expected one")
        await call(self.program, "tag", loaded[0], name)
        if digest:  # Podman finds a digest only while the image has a tag, and a later load may take the one above
            await call(self.program, "tag", name, images.name_by_digest(name, digest))
        return await self._find_image(name)

    async def has_image(self, name: str) -> bool:
        """See `Engine.has_image`."""
        try:
            await self._find_image(images.qualify(name))
        except EngineError:
            return False
        return True

    async def _find_image(self, name: str) -> Image:
        # By its ID, so that a later pull of the tag changes no container that is about to start.
        found = await call(self.program, "image", "inspect", "--format={{.Id}}", name)
        return Image(found.strip())

    def describe(self, launch: Launch, folder: Path) -> Invocation:
        """See `Engine.describe`."""
        # In a file, as every account can read a command line. Its format has no escapes.
        lines = [f"{name}={value}" for name, value in self._list_variables(launch).items()]
        in_file = [line for line in lines if _fits_line(line)]
        file = folder / "variables"
        arguments = [
            self.program,
            "run",
            f"--name={launch.name}",
            "--pull=never",
            f"--user={os.getuid()}:{os.getgid()}",
            "--network=none",
            "--read-only",
            "--cap-drop=all",
            "--security-opt=no-new-privileges",
            "--security-opt=label=disable",  # else SELinux would have to relabel the site's data
            "--log-driver=none",
            "--no-healthcheck",
            "--entrypoint=",
            f"--env-file={file}",
            *(f"--env={line}" for line in lines if not _fits_line(line)),
            *_list_mounts(launch),
            *_list_resources(launch),
            *([f"--workdir={launch.working_folder}"] if launch.working_folder else []),
            *self._own_options(launch),
            launch.image.reference,
            *launch.command,
        ]
        text = "".join(f"{line}\n" for line in in_file)
        return Invocation(tuple(arguments), files={file: text}, kill=(self.program, "kill", launch.name))

    def _list_variables(self, launch: Launch) -> dict[str, str]:
        # NVIDIA's images ask for all GPUs in this variable, and a machine may have a runtime that obeys.
        return {**launch.variables, _VISIBLE_GPUS: "void"}

    async def inspect(self, name: str) -> Remains:
        """See `Engine.inspect`."""
        if not await self._exists(name):
            return Remains()
        state = json.loads(await call(self.program, "container", "inspect", "--format={{json .State}}", name))
        remains = Remains(
            exists=True,
            has_started=not state["StartedAt"].startswith(_NEVER),
            exit_code=None if state["Running"] else state["ExitCode"],
            out_of_memory=state["OOMKilled"],
            was_stopped=state.get("StoppedByUser", False) or state["Status"] in ("stopping", "removing"),
        )
        return await self._add_events(remains, name, state["StartedAt"]) if remains.has_started else remains

    async def remove(self, name: str) -> None:
        """See `Engine.remove`."""
        if await self._exists(name):
            await call(self.program, "rm", "--force", "--volumes", *self._removal_options(), name)

    async def _exists(self, name: str) -> bool:
        listed = await call(self.program, "ps", "--all", "--quiet", f"--filter=name={name}")
        return bool(listed.strip())

    async def _list_events(self, name: str, since: str, *options: str) -> set[str]:
        listed = await call(self.program, "events", f"--filter=container={name}", f"--since={since}", *options)
        return {line.strip() for line in listed.splitlines()}

    def _removal_options(self) -> list[str]:
        return []


class Podman(_OciEngine):
    """Rootless Podman. GPUs need NVIDIA's CDI specification."""

    program = "podman"

    def _own_options(self, launch: Launch) -> list[str]:
        return [
            "--userns=keep-id",
            "--group-add=keep-groups",  # only crun keeps them
            "--read-only-tmpfs=false",
            # From Podman 4.7 on, the option above also makes the /dev/shm of `--shm-size` read-only.
            f"--tmpfs=/dev/shm:rw,noexec,nosuid,nodev,mode=1777,size={_size_shared_memory(launch)}",
            "--image-volume=ignore",
            "--http-proxy=false",
            "--sdnotify=ignore",
            "--systemd=false",
            *(f"--device=nvidia.com/gpu={gpu}" for gpu in launch.gpus),
        ]

    def _removal_options(self) -> list[str]:
        return ["--time=0"]

    async def _add_events(self, remains: Remains, name: str, since: str) -> Remains:
        # For Podman before 4.7, which lacks StoppedByUser. A machine may have turned events off.
        with contextlib.suppress(EngineError):
            if {"kill", "stop"} & await self._list_events(name, since, "--stream=false", "--format={{.Status}}"):
                return replace(remains, was_stopped=True)
        return remains

    async def _pull(self, name: str) -> None:
        await call(self.program, "pull", "--quiet", f"docker://{name}", seconds=images.PULL_SECONDS)


class Docker(_OciEngine):
    """Docker, through a daemon that runs as root. GPUs need NVIDIA's container toolkit."""

    program = "docker"

    def _own_options(self, launch: Launch) -> list[str]:
        groups = [f"--group-add={group}" for group in os.getgroups()]
        gpus = [f'--gpus="device={",".join(launch.gpus)}"'] if launch.gpus else []
        return [*groups, f"--shm-size={_size_shared_memory(launch)}", *gpus]

    def _list_variables(self, launch: Launch) -> dict[str, str]:
        # Docker copies the proxies of its client's configuration, with their passwords, unless a variable is given.
        proxies = [f"{scheme}_proxy" for scheme in ("http", "https", "ftp", "all")]
        unset = dict.fromkeys([*proxies, *map(str.upper, proxies)], "")
        return unset | {**launch.variables, _VISIBLE_GPUS: ",".join(launch.gpus) or "void"}

    async def _add_events(self, remains: Remains, name: str, since: str) -> Remains:
        layout = '--format={{.Action}} {{index .Actor.Attributes "signal"}}'
        events = await self._list_events(name, since, f"--until={time.time():.6f}", layout)
        if "die" not in events:  # a daemon that restarts stops its containers, and forgets its events
            return replace(remains, exit_code=None)
        return replace(remains, was_stopped=remains.was_stopped or bool(events & _STOPS))

    async def _pull(self, name: str) -> None:
        await call(self.program, "pull", "--quiet", name, seconds=images.PULL_SECONDS)


def _fits_line(line: str) -> bool:
    return "\n" not in line and "\r" not in line and len(line.encode()) < _LINE_BYTES


def _list_mounts(launch: Launch) -> list[str]:
    return [
        f"--mount=type=bind,source={bind.source},target={bind.target}{',readonly' if bind.read_only else ''}"
        for bind in launch.binds
    ]


def _size_shared_memory(launch: Launch) -> int:
    return launch.shared_memory_bytes or _DEFAULT_SHARED_MEMORY_BYTES


def _list_resources(launch: Launch) -> list[str]:
    options = {
        "--memory": launch.memory_bytes,
        "--memory-swap": launch.memory_bytes,  # memory and swap together, so no swap
        "--cpus": launch.cpus,
    }
    return [f"{option}={amount}" for option, amount in options.items() if amount]
