"""The file of `spec.model.initial.path` on this machine. Checking it needs no Kubernetes client."""

from __future__ import annotations

import atexit
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

from ...api import JobSpec
from ...api.v1alpha1.fields import byte_count
from ...base.files import exists
from ...base.text.formatting import bytes_text
from ...errors import ConfigError, StateError
from ...model.description import read_description
from ...tensors import precision
from ...transport.objects import checkpoint_folder, model_file
from ...transport.objects.tensor_file import TensorFile, file_digest
from ..errors import JobRejected
from .manifest import Source


@dataclass(frozen=True)
class LocalModel:
    """A model on this machine. config: that of an adapter, b"" for none."""

    path: Path
    digest: str
    size: int
    config: bytes


def with_digest(source: Source) -> Source:
    """Return a job with the digest of its initial model's file. Raises JobRejected if a cluster cannot start from that.

    A job that states the digest does not need the file yet.
    """
    initial, path = source.job.spec.model.initial, source.model_path
    if initial is None or path is None:
        return source
    with rejecting(f"{source.path}: spec.model.initial.path: "):
        if initial.digest and not exists(path):
            return source
        model = read_model(path, initial.digest)
        check_model(model, source.job.spec)
    return replace(source, job=source.job.with_initial_digest(model.digest))


@contextmanager
def rejecting(prefix: str) -> Iterator[None]:
    """Raise JobRejected for a file that the block cannot use. prefix: of the message."""
    try:
        yield
    except (ConfigError, StateError) as e:
        raise JobRejected(f"{prefix}{e}") from e
    except OSError as e:
        raise JobRejected(f"{prefix}{e.filename}: {e.strerror}") from e


def read_model(path: Path, stated: str | None) -> LocalModel:
    """Return the model at a path. stated: the digest that it must have, if any.

    A checkpoint that must be merged or converted becomes a temporary file, which lasts as long as this process.
    """
    scratch = _make_scratch(path.absolute())
    file = checkpoint_folder.prepare(path, scratch / f"{path.resolve().stem}.safetensors", stated)
    size = model_file.layout_of(file).size
    model_file.check_digest(path, digest := file_digest(file), stated)
    return LocalModel(file, digest, size, model_file.adapter_config(file))


@cache
def _make_scratch(_source: Path) -> Path:
    """Return a temporary folder, the same for all jobs that start from one checkpoint."""
    folder = tempfile.mkdtemp(prefix="fedjob-initial-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(folder)


def check_model(model: LocalModel, spec: JobSpec) -> None:
    """Raise ConfigError for a model with which the job would fail after the upload."""
    file, exchange = TensorFile(model.path, model_file.layout_of(model.path), model.digest, b""), spec.model.exchange
    model_file.check_whole(model.path)
    if not file.layout.specs:
        raise ConfigError(f"{model.path}: has no tensors, so there is nothing to train")
    for pattern in precision.unmatched_patterns(list(file.layout.by_name), exchange.include):
        raise ConfigError(f"{model.path}: has no tensor that matches {pattern!r} of spec.model.exchange.include")
    if 2 * model.size > byte_count(spec.server.storage.size):
        raise ConfigError(
            f"{model.path}: has {bytes_text(model.size)}, and the server's volume needs room for it and the final "
            f"model; raise spec.server.storage.size from {spec.server.storage.size} to about (sites + 4) × the model"
        )
    frozen = read_description(file.layout.description).frozen  # these may stay at the sites
    sent = precision.wire_form(precision.master_form(precision.without(file, frozen), exchange.include), exchange.dtype)
    if sent.layout.data_size > exchange.max_size:
        raise ConfigError(
            f"{model.path}: {sent.layout.data_size} bytes would travel, expected at most {exchange.max_size}; raise "
            "spec.model.exchange.maxBytes, or select tensors with spec.model.exchange.include"
        )
    if name := model_file.first_diverged(file, list(sent.layout.by_name)):
        raise ConfigError(
            f"{model.path}: tensor {name!r} has NaN or infinite weights; use a checkpoint from before training "
            f"diverged, or exclude a constant with '!{name}' in spec.model.exchange.include"
        )
