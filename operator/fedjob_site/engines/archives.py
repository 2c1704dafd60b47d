"""Image archives: their format, and the name and digest that they state."""

from __future__ import annotations

import contextlib
import hashlib
import json
import posixpath
import re
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from fedjob.api.limits import IMAGE_INDEX_BYTES
from fedjob.base.text.sanitize import one_line

from .engine import EngineError

OCI: Final = "oci-archive"
_DOCKER: Final = "docker-archive"
_INDEX: Final = "index.json"
_DOCKER_INDEX: Final = "manifest.json"
_BLOBS: Final = "blobs/sha256/"
_EXPECTED: Final = "expected a complete, uncompressed archive from `podman save` or `docker save`"
_MALFORMED: Final = (LookupError, ValueError, TypeError, AttributeError, RecursionError)


@dataclass(frozen=True)
class Contents:
    """What an archive says of its only image; "" for what it does not say. digest: of the image's manifest."""

    name: str = ""
    digest: str = ""


def find_transport(archive: Path) -> str:
    """Return the format of an archive, as engines name it. Raises EngineError."""
    with _opened(archive) as tar:
        members = set(map(posixpath.normpath, tar.getnames()))
    if _DOCKER_INDEX in members:
        return _DOCKER
    if _INDEX in members:
        return OCI
    raise EngineError(f"{archive}: {_EXPECTED}")


def read_contents(archive: Path) -> Contents:
    """Return the name and digest in an archive's index, unverified. Raises EngineError."""
    find_transport(archive)
    with _opened(archive) as tar:
        with contextlib.suppress(*_MALFORMED):
            return _parse_index(_read_json(tar, _INDEX))
        with contextlib.suppress(*_MALFORMED):
            [image] = _read_json(tar, _DOCKER_INDEX)
            return Contents(str(image["RepoTags"][0]))
    return Contents()


def verify_blobs(archive: Path) -> None:
    """Raise EngineError unless an OCI archive has only its index and blobs that match their digests."""
    with _opened(archive) as tar:
        for member in tar:
            name = posixpath.normpath(member.name)
            if member.isdir() or (member.isfile() and name in (_INDEX, "oci-layout")):
                continue
            if not member.isfile() or name != _BLOBS + _hash_member(tar, member):
                raise EngineError(f"{archive}: {one_line(name, 100)} does not match its digest; copy the archive again")


@contextlib.contextmanager
def _opened(archive: Path) -> Iterator[tarfile.TarFile]:
    try:
        with tarfile.open(archive, "r:") as tar:
            yield tar
    except tarfile.TarError as e:
        raise EngineError(f"{archive}: {_EXPECTED}") from e
    except OSError as e:
        raise EngineError(f"{archive}: {e.strerror}") from e


def _read_json(tar: tarfile.TarFile, name: str) -> Any:
    [member] = (each for each in tar.getmembers() if posixpath.normpath(each.name) == name)
    file = tar.extractfile(member)
    if file is None or member.size > IMAGE_INDEX_BYTES.value:
        raise ValueError(name)
    return json.loads(file.read(member.size))


def _parse_index(index: Any) -> Contents:
    [entry] = index["manifests"]
    if not re.fullmatch("sha256:[0-9a-f]{64}", entry["digest"]):
        raise ValueError("digest")
    notes = entry.get("annotations", {})
    name = str(notes.get("io.containerd.image.name") or notes.get("org.opencontainers.image.ref.name", ""))
    return Contents(name if "/" in name else "", entry["digest"])  # the second annotation may be just a tag


def _hash_member(tar: tarfile.TarFile, member: tarfile.TarInfo) -> str:
    file = tar.extractfile(member)
    assert file is not None
    digest = hashlib.sha256()
    while block := file.read(1 << 20):
        digest.update(block)
    return digest.hexdigest()
