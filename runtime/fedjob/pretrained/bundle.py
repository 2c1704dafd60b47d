"""A base model's folder, seen as one safetensors file in which each of its files is a tensor of bytes.

Uploads and downloads thus treat a base model like any other model. Only the job's server stores it in that form.

Approvals and signatures name a base model by its digest, so unlike an object digest it must resist forgery. It is the
BLAKE3 hash of the bundle's size and of the BLAKE3 hashes of its chunks, which may arrive in any order.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import operator
import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, ClassVar, NamedTuple

from blake3 import blake3

from ..api.limits import BASE_FILES, BASE_NAME, BASE_TEXT_BYTES
from ..errors import CodecError, ConfigError
from ..tensors.safetensors import Layout, TensorSpec, header_length, parse, place_specs
from ..transport.objects import chunks
from ..transport.objects.chunks import CHUNK_BYTES
from . import contents, pickles

_MALFORMED = (CodecError, ValueError, LookupError, TypeError, AttributeError, RecursionError)


class OtherDigestError(ConfigError):
    """A folder has another base model than the pinned one."""

    def __init__(self, found: str, expected: str) -> None:
        super().__init__(f"has digest {found}, expected {expected}")


class Digests(NamedTuple):
    """base: spec.model.base.digest. file: the object digest of the bundle, which an upload verifies."""

    base: str
    file: str


@dataclass(frozen=True)
class Bundle:
    """The files of a base model in a folder. Its methods raise ConfigError and OSError."""

    folder: Path
    layout: Layout

    # For the messages of a download: what the files are, and what to do if the job's server lacks them.
    noun: ClassVar[str] = "base model"
    repair: ClassVar[str] = "suspend the job, and run `fedjob upload {job} --base`"

    @staticmethod
    def check_sizes(sizes: Mapping[str, int]) -> None:
        """Raise ConfigError unless a site accepts files with these paths and sizes in bytes."""
        contents.check(sizes)

    @classmethod
    def lay_out(cls, sizes: Mapping[str, int]) -> Layout:
        """Return the layout of files with these paths and sizes in bytes."""
        cls.check_sizes(sizes)
        return Layout(place_specs([TensorSpec(name, "U8", (size,), 0, 0) for name, size in sorted(sizes.items())]))

    @classmethod
    def of_folder(cls, folder: Path) -> Bundle:
        """Return the base model in a folder, without the folder's other files."""
        return cls.of_files(folder, contents.select(list_files(folder)))

    @classmethod
    def of_files(cls, folder: Path, names: Iterable[str]) -> Bundle:
        """Return the base model that consists of these files of a folder."""
        bundle = cls(folder, cls.lay_out({name: (folder / name).stat().st_size for name in names}))
        bundle.check_files()
        return bundle

    @classmethod
    def of_header(cls, folder: Path, first_chunk: bytes) -> Bundle:
        """Return the base model that a bundle's first chunk announces."""
        try:
            announced = parse(first_chunk[: header_length(first_chunk, CHUNK_BYTES)])
        except CodecError as e:
            raise ConfigError(f"has an invalid list of files: {e}") from e
        layout = cls.lay_out({spec.name: spec.stop - spec.start for spec in announced.specs})
        if layout.header != announced.header:
            raise ConfigError("has an invalid list of files")
        return cls(folder, layout)

    @property
    def size(self) -> int:
        """Size in bytes, with the list of files."""
        return self.layout.size

    @property
    def names(self) -> list[str]:
        """The paths of the files within the folder."""
        return list(self.layout.by_name)

    def read(self, offset: int, size: int) -> bytes:
        """Return bytes of the bundle."""
        pieces = [self.layout.header[offset : offset + size]]
        for spec, start, stop in self.layout.overlapping(offset, offset + size):
            with (self.folder / spec.name).open("rb") as file:
                file.seek(start)
                pieces.append(file.read(stop - start))
            if len(pieces[-1]) < stop - start:
                raise ConfigError(f"{spec.name} has changed while it was read; try again once it is complete")
        return b"".join(filter(None, pieces))  # a single piece is not copied

    def write(self, offset: int, data: bytes | bytearray | memoryview) -> None:
        """Write bytes of the bundle to its files, which must exist."""
        for spec, start, stop in self.layout.overlapping(offset, offset + len(data)):
            shift = self.layout.data_start + spec.start - offset
            with (self.folder / spec.name).open("r+b") as file:
                file.seek(start)
                file.write(memoryview(data)[shift + start : shift + stop])

    def compute_digests(self, tell: Callable[[int, int], None] = lambda *_: None) -> Digests:
        """Read all files. tell: takes the bytes done and the total."""
        hashes, table = bytearray(), bytearray()
        for offset in range(0, self.size, CHUNK_BYTES):
            data = self.read(offset, CHUNK_BYTES)
            hashes += hash_chunk(data)
            table += chunks.digest(data)
            tell(offset + len(data), self.size)
        return Digests(chunks.object_digest(self.size, hashes), chunks.object_digest(self.size, table))

    def check_files(self) -> None:
        """Check that the weights are whole, that no file is a pickle, and that no index sends a loader elsewhere."""
        for name in self.names:
            if not (self.folder / name).is_file():
                raise ConfigError(f"{name} is not a regular file")
            with (self.folder / name).open("rb") as file:
                _check_content(name, file)
            if contents.SAFETENSORS_INDEX.fullmatch(name) or contents.OTHER_INDEX.fullmatch(name):
                self._check_shards(name)

    def _check_shards(self, index: str) -> None:
        folder = index.removesuffix(Path(index).name)
        try:
            shards: Iterable[str] = json.loads((self.folder / index).read_bytes())["weight_map"].values()
            names = sorted({folder + shard for shard in shards})
        except _MALFORMED as e:
            raise ConfigError(f"{index} has no valid weight_map; download it again") from e
        for name in names:
            shard = name.removeprefix(folder)
            is_delivered = name in self.layout.by_name
            is_weights = is_delivered and name.endswith(contents.WEIGHTS_SUFFIX)
            # A bundle of format 1 may have the index of pickles that were left out.
            is_left_out = contents.OTHER_INDEX.fullmatch(index) and not is_delivered and "/" not in shard
            if not (is_weights or is_left_out):
                raise ConfigError(f"{index} lists {name[:128]!a}, which is none of its safetensors files")


def find_pinned(
    folder: Path, names: Collection[str], digest: str, compute: Callable[[Bundle], Digests] = Bundle.compute_digests
) -> tuple[Bundle, Digests]:
    """Return the base model with a digest among the files of a folder. Raises ConfigError and OSError."""
    selections = [contents.select(names)]
    if (format_1 := contents.select_format_1(names)) not in selections:
        selections.append(format_1)
    errors: list[Exception] = []
    for selection in selections:
        try:
            bundle = Bundle.of_files(folder, selection)
            digests = compute(bundle)
        except (ConfigError, OSError) as e:
            errors.append(e)
            continue
        if digests.base == digest:
            return bundle, digests
        errors.append(OtherDigestError(digests.base, digest))
    raise errors[0]


def list_oldest(folder: Path, size: int) -> list[str] | None:
    """Return the files that a growing folder had when its bundle had this size, if it ever did. Raises OSError."""
    names = sorted(contents.select(list_files(folder)), key=lambda name: (folder / name).lstat().st_mtime_ns)
    sizes = {name: (folder / name).stat().st_size for name in names}
    with contextlib.suppress(ConfigError):  # too few files for a model
        while (found := Bundle.lay_out(sizes).size) > size:
            sizes.popitem()
        if found == size:
            return list(sizes)
    return None


def hash_chunk(data: bytes | bytearray | memoryview) -> bytes:
    """Return a chunk's part of the base model's digest."""
    return blake3(data).digest()


def list_files(folder: Path) -> list[str]:
    """Return the paths of the files in a folder, apart from hidden ones and ignored directories. Raises OSError.

    A subdirectory that is unreadable, is beyond the limits or links to a parent is listed as a file, and so left out.
    """
    return list(_walk(folder.iterdir(), "", [folder.resolve()]))


def _walk(paths: Iterable[Path], prefix: str, parents: list[Path]) -> Iterator[str]:
    for path in paths:
        name = prefix + path.name
        is_directory = os.path.isdir(path)  # noqa: PTH112 - False without permission, too
        if path.name.startswith(".") or (is_directory and contents.IGNORED_DIRECTORY.fullmatch(path.name)):
            continue
        inner = _read_directory(path, parents) if is_directory and len(name) < BASE_NAME.value else None
        if inner is None:
            yield name
        else:
            yield from _walk(inner, f"{name}/", [*parents, path.resolve()])


def _read_directory(path: Path, parents: Iterable[Path]) -> list[Path] | None:
    if any(parent.is_relative_to(path.resolve()) for parent in parents):
        return None
    with contextlib.suppress(PermissionError), os.scandir(path) as scan:
        entries = [Path(entry) for entry in itertools.islice(scan, BASE_FILES.value + 1)]
        if len(entries) <= BASE_FILES.value:
            return entries
    return None


def _check_content(name: str, file: BinaryIO) -> None:
    is_weights = name.endswith(contents.WEIGHTS_SUFFIX)
    byte_tensors = _find_byte_tensors(file) if is_weights else []
    # Valid safetensors are no archive, although the length of their header may look like the start of one.
    is_archive = (not is_weights or byte_tensors is None) and pickles.is_archive(file)
    if is_archive or pickles.is_pickle(file):
        raise ConfigError(
            f"{name} is a pickle or an archive, which could run code that the sites have not reviewed; remove the "
            "file, and save weights as safetensors"
        )
    if byte_tensors is None:
        raise ConfigError(f"{name} is incomplete or damaged; download it again, or run `git lfs pull`")
    for tensor, start, stop in byte_tensors:
        if pickles.is_embedded(file, start, stop):
            raise ConfigError(f"{name} has a pickle in the tensor {tensor[:128]!a}; save the model without it")


def _find_byte_tensors(file: BinaryIO) -> list[tuple[str, int, int]] | None:
    """Return the name, start and stop of each tensor of bytes; None unless the file has the size that it states.

    Unlike `parse`, this accepts every dtype.
    """
    try:
        length = header_length(file.read(8), BASE_TEXT_BYTES.value)
        entries = json.loads(file.read(length - 8))
        entries.pop("__metadata__", None)
        found = []
        end = 0
        for name, entry in entries.items():
            start, stop = map(operator.index, entry["data_offsets"])
            if not 0 <= start <= stop:
                return None
            end = max(end, stop)
            if entry["dtype"] in ("U8", "I8"):
                found.append((name, length + start, length + stop))
    except _MALFORMED:
        return None
    return found if length + end == file.seek(0, os.SEEK_END) else None
