"""Building and pushing with buildah, podman or docker."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ...errors import ConfigError, FedJobError
from .reference import Reference
from .text_files import without_credentials

ENGINES = ("buildah", "podman", "docker")  # as `make images`, so that a base that it has built is found
_ANSWER_SECONDS = 10
_OF_INSTALL = re.compile(r"(?:#\d+ )?(?:[\d.]+ )?fedjob: (.*)")  # docker puts step and time first
_DENIED = re.compile(r"unauthorized|denied|authentication required|invalid username|no basic auth|\b40[13]\b", re.I)


class BuildError(FedJobError):
    """The engine could not build the image."""


class PushError(FedJobError):
    """The registry did not take the image."""


@dataclass(frozen=True)
class Engine:
    """A working engine. tell: takes each line that it prints."""

    name: str
    tell: Callable[[str], None]
    plain_http: bool

    def build(
        self, context: Path, secrets: Mapping[str, Path], base: str, image: Reference, platform: str
    ) -> list[str]:
        """Build and tag an image; return the notes of `install`. Raises BuildError."""
        options = (
            ["--progress=plain", "--load"] if self.name == "docker" else ["--layers", "--network=host", *self._tls]
        )
        options += [f"--secret=id={name},src={path}" for name, path in secrets.items()]
        options += [f"--platform={platform}"] if platform else []
        ok, lines = self._run("build", *options, "-f", str(context / "Containerfile"), "-t", str(image), str(context))
        said = list(dict.fromkeys(found[1] for line in lines if (found := _OF_INSTALL.fullmatch(line))))
        if not ok:
            raise BuildError(f"cannot build {image}: {build_failure(self.name, lines, said, base)}")
        return said

    def push(self, image: Reference, scratch: Path) -> str:
        """Push an image; return the digest that it has in the registry. Raises PushError."""
        file = scratch / "digest"
        ok, lines = self._run(
            "push", *([] if self.name == "docker" else [f"--digestfile={file}", *self._tls]), str(image)
        )
        if not ok:
            raise PushError(f"cannot push {image}: {push_failure(self.name, lines, image.host)}; the build is cached")
        text = "\n".join(lines) if self.name == "docker" else f"digest: {file.read_text(encoding='utf-8')}"
        if not (digests := re.findall(r"digest: (sha256:[0-9a-f]{64})", text)):
            raise PushError(f"{self.name} pushed {image}, but named no digest; try another --engine")
        return str(digests[-1])

    @property
    def _tls(self) -> list[str]:
        return ["--tls-verify=false"] if self.plain_http else []

    def _run(self, *arguments: str) -> tuple[bool, list[str]]:
        """Run the engine; return whether it succeeded, and its last lines."""
        lines: deque[str] = deque(maxlen=2000)
        with subprocess.Popen(
            [self.name, *arguments], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            encoding="utf-8", errors="replace", env={**os.environ, "DOCKER_BUILDKIT": "1"},
        ) as process:  # fmt: skip
            try:
                for line in filter(str.strip, process.stdout or ()):
                    lines.append(without_credentials(line.rstrip()))
                    self.tell(lines[-1])
            except BaseException:
                process.terminate()
                raise
        return process.returncode == 0, list(lines)


def working(asked: str | None) -> str:
    """Return the first engine that works. Raises ConfigError."""
    faults = []
    for name in [asked] if asked else ENGINES:
        if not shutil.which(name):
            faults.append(f"{name} is not installed")
            continue
        try:
            subprocess.run([name, "info"], capture_output=True, timeout=_ANSWER_SECONDS, check=True)
        except subprocess.TimeoutExpired:
            return name  # busy: another build holds the lock of its store
        except subprocess.CalledProcessError, OSError:
            faults.append(f"`{name} info` fails")
        else:
            return name
    raise ConfigError(f"no container engine works: {', '.join(faults)}; install or start one")


def build_failure(engine: str, lines: Sequence[str], said: Sequence[str], base: str) -> str:
    """Return cause and remedy of a failed build. said: the lines of `install`."""
    text, last = "\n".join(lines).lower(), lines[-1] if lines else f"{engine} failed"
    if "exec format error" in text:
        return (
            "this machine cannot run programs of the image's platform; install QEMU (qemu-user-static), or build on one"
        )
    if said and "no space left" not in text:
        return said[-1]
    if "creating build container" in text or "failed to resolve source metadata" in text:
        if base.startswith("localhost/"):  # the hub's nodes have imported it
            remedy = "import the hub's runtime.oci.tar into your engine, and pass its tag with --base"
            return f"the base image {base} is in no registry; {remedy}"
        return f"cannot pull the base image {base}: {push_failure(engine, lines, base.partition('/')[0])}"
    return last


def push_failure(engine: str, lines: Sequence[str], host: str) -> str:
    """Return the engine's error about a registry, with the remedy."""
    last = lines[-1] if lines else f"{engine} failed"
    if _DENIED.search(last):
        return f"{last}; log in with `{engine} login {host}`, as a user with access to this repository"
    if "HTTP response to HTTPS" in last:
        how = "list it in the daemon's insecure-registries" if engine == "docker" else "add --plain-http"
        return f"{last}; for a registry without TLS, {how}"
    if "x509" in last:
        return f"{last}; put the registry's CA into /etc/{'docker' if engine == 'docker' else 'containers'}/certs.d/{host}/"
    return f"{last}; check the registry's address, and that the repository exists"
