"""spec.model.base on the submitter's machine: its files, and the digest that pins them."""

from __future__ import annotations

import functools
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from ..api.v1alpha1.base_model import Base
from ..base import progress
from ..base.text.formatting import names_text
from ..errors import ConfigError
from . import contents, huggingface
from .bundle import Bundle, Digests, OtherDigestError, find_pinned, list_files, list_oldest

_QUICK_BYTES = 1 << 30  # hashed in about a second, so without a progress bar
_RESTORE = "restore the files, or remove spec.model.base.digest for a new job"
_NEW_DIGEST = "scripts get these files only in a new job without spec.model.base.digest"
_UNLISTED = "cannot ask the Hugging Face Hub whether the cached model is complete; scripts get"


@dataclass(frozen=True)
class LocalBase:
    """A base model on this machine. spec: with its digest, its size, and the commit of a download.

    warnings: what the author should know about files that scripts do not get.
    digest_warning: names the files that only a job with a new digest would get; "" if there are none.
    """

    spec: Base
    bundle: Bundle
    digests: Digests
    warnings: tuple[str, ...] = ()
    digest_warning: str = ""

    @property
    def folder(self) -> Path:
        """The folder, whose files may be links. It may have others than `bundle.names`."""
        return self.bundle.folder

    def fill(self, target: Path) -> None:
        """Give a new directory exactly the files that a site gets. Weights are links. Raises OSError."""
        for name in self.bundle.names:
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            if name.endswith(contents.WEIGHTS_SUFFIX):
                (target / name).symlink_to((self.folder / name).resolve())
            else:
                shutil.copyfile(self.folder / name, target / name)


def resolve(base: Base, job_folder: Path, remedy: str = _RESTORE) -> LocalBase:
    """Find or download a base model, and check it. remedy: for files with another digest. Raises ConfigError."""
    with _naming_field(base):
        try:
            return _resolve(base, job_folder)
        except OtherDigestError as e:
            raise ConfigError(f"{e}; {remedy}") from e


def check_files(base: Base, job_folder: Path) -> tuple[str, ...]:
    """Check the folder of a base model, without hashing or downloading anything; return warnings. Raises ConfigError."""
    if base.path is None or base.is_pinned:
        return ()
    with _naming_field(base):
        folder = _check_folder(job_folder / base.path)
        names = list_files(folder)
        return _list_warnings(base, names, _choose_files(folder, names))


@contextmanager
def _naming_field(base: Base) -> Iterator[None]:
    try:
        yield
    except ConfigError as e:
        raise ConfigError(f"{_name_field(base)}: {e}") from e
    except OSError as e:
        raise ConfigError(f"{_name_field(base)}: {e.filename}: {e.strerror}") from e


def _name_field(base: Base) -> str:
    return f"spec.model.base.path: {base.path}" if base.path else f"spec.model.base.name: {base.name}"


def _resolve(base: Base, job_folder: Path) -> LocalBase:
    if base.path is not None:
        folder = _check_folder(job_folder / base.path)
        names = list_files(folder)
        return _pin(base, folder, names, names)
    assert base.name is not None
    # The digest may cover a part of the model, which a download would complete or has completed since.
    if base.digest is not None and (cached := huggingface.find_cached(base.name, base.revision)):
        with suppress(ConfigError, OSError):
            oldest = list_oldest(cached, base.size) if base.size else None
            return _pin_snapshot(base, cached, oldest or list_files(cached))
    return _pin_snapshot(base, huggingface.download(base.name, base.revision, has_digest=base.digest is not None))


def _pin_snapshot(base: Base, folder: Path, names: list[str] | None = None) -> LocalBase:
    """Return a model in the cache of Hugging Face. names: the files to choose from; by default, the commit's."""
    listed = huggingface.list_commit(str(base.name), folder.name)
    base = base.model_copy(update={"revision": folder.name})
    return _pin(base, folder, names or listed or list_files(folder), listed)


def _pin(base: Base, folder: Path, names: list[str], listed: list[str] | None) -> LocalBase:
    """Return the model among these files. listed: all files of its source, None if they are unknown."""
    if base.digest is None:
        bundle = _choose_files(folder, names)
        digests = _compute_digests(bundle)
    else:
        bundle, digests = find_pinned(folder, names, base.digest, _compute_digests)
    warnings = _list_warnings(base, listed or names, bundle)
    if listed is None and base.digest is None:
        warnings += (f"{_name_field(base)}: {_UNLISTED}: {names_text(bundle.names, contents.MOST_NAMED)}",)
    uncovered = contents.describe_uncovered(listed or names, set(bundle.names))
    digest_warning = f"{_name_field(base)}: {uncovered}; {_NEW_DIGEST}" if uncovered else ""
    version = None if contents.fits_format_1(bundle.names) else 2
    spec = base.model_copy(update={"digest": digests.base, "size": bundle.size, "format": version})
    return LocalBase(spec, bundle, digests, warnings, digest_warning)


def _choose_files(folder: Path, names: list[str]) -> Bundle:
    contents.check_weight_formats(names)
    return Bundle.of_files(folder, contents.select(names))


def _list_warnings(base: Base, names: list[str], bundle: Bundle) -> tuple[str, ...]:
    omissions = contents.describe_omissions(names, set(bundle.names))
    return (f"{_name_field(base)}: {omissions}",) if omissions else ()


def _check_folder(path: Path) -> Path:
    if path.is_file():
        raise ConfigError("is a file; name the folder that has the weights, config.json and the tokenizer")
    if not path.is_dir():
        raise ConfigError("no such folder; for a model on the Hugging Face Hub, set name instead of path")
    return path.resolve()


def _compute_digests(bundle: Bundle) -> Digests:
    stats = [(bundle.folder / name).stat() for name in bundle.names]
    return _hash_once(bundle, tuple((stat.st_ino, stat.st_mtime_ns, stat.st_ctime_ns) for stat in stats))


@functools.lru_cache(maxsize=16)
def _hash_once(bundle: Bundle, _versions: object) -> Digests:
    """Return the digests, which each job of a series asks for. _versions: changes when a file does."""
    if bundle.size < _QUICK_BYTES:
        return bundle.compute_digests()
    with progress.bar("checking the base model", bundle.size) as tell:
        return bundle.compute_digests(tell)
