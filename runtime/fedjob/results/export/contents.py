"""The files of an export, which are the same for every target."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from ...errors import CodecError, ConfigError, StateError
from ...model.description import Description
from ...telemetry.records import INPUTS_FOLDER, LINEAGE_FILE
from ...transport.objects.adapter_files import described, write_adapter
from ...transport.objects.tensor_file import file_digest
from ...transport.objects.tokenizer_files import list_names
from ...transport.objects.xgboost_file import write_xgboost
from .card import CARD_FILE, Run
from .lineage import Lineage, identify_base
from .local_base import complete_adapter, find_base
from .source import MODEL_FILE, XGBOOST_FILE

Tell = Callable[[str], None]
_STDERR = 2
_LEFT_AT_SITES = ("TensorsNotExchanged", "TensorsNotIncluded")  # as warnings, only in runs of fedjob 0.5 and earlier


@dataclass(frozen=True)
class Options:
    """The options of `fedjob export` that change its files. destination: the directory; None for a registry."""

    merge: bool = False
    raw: bool = False
    base: Path | None = None
    files: Path | None = None
    destination: Path | None = None
    converter: Path | None = None

    def check(self) -> None:
        """Raise ConfigError for options that no job can satisfy."""
        if self.raw and (self.merge or self.base or self.files):
            raise ConfigError("--raw excludes --merge, --base and --files")
        if self.converter and not self.converter.is_file():
            raise ConfigError(f"--convert: {self.converter} is not a file; name a Python script")
        if self.base and not self.base.is_dir():
            raise ConfigError(f"--base: {self.base} is not a folder")
        if self.files and not (list_names(self.files) or any(self.files.glob("*config.json"))):
            raise ConfigError(f"--files: {self.files} is not a folder with a saved configuration or tokenizer")


@dataclass(frozen=True)
class Contents:
    """An export without its card. model: becomes model.safetensors. others: by their paths in the export."""

    model: Path
    others: Mapping[str, Path]
    lineage: Lineage


@contextmanager
def prepare(run: Run, model: Path, options: Options, tell: Tell) -> Iterator[Contents]:
    """Yield the export of a verified model, partly in temporary files. Raises ConfigError and StateError."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        try:
            lineage = _write_files(run, model, options, folder, tell)
            if lineage.inputs:
                shutil.copytree(model.parent / INPUTS_FOLDER, folder / INPUTS_FOLDER)
            if options.converter:
                _run_converter(options.converter, model, folder)
        except OSError as e:
            raise StateError(f"cannot convert the model in {folder}: {e.strerror}; set TMPDIR") from e
        others = {path.relative_to(folder).as_posix(): path for path in sorted(folder.rglob("*")) if path.is_file()}
        if converted := others.pop(MODEL_FILE, None):
            lineage = _describe_file(lineage, converted)
        yield Contents(converted or model, others, lineage)


def _write_files(run: Run, model: Path, options: Options, folder: Path, tell: Tell) -> Lineage:
    description = _read_description(model)
    is_required = run.spec.model.base or options.merge or options.base or options.files
    if is_required and not options.raw:
        try:
            return _write_pretrained(run, model, options, folder, tell)
        except ConfigError as e:
            raise ConfigError(f"{e} (--raw exports only the job's tensors)") from e
    if write_adapter(model, folder):
        is_local = run.lineage.job.environment == "local"
        complete_adapter(model, folder, run.spec.model.base, is_local=is_local)
        if description.settings and not options.raw:
            tell("to verify the adapter and complete its tokenizer and configuration, pass the base model with --base")
    elif description.settings and not options.raw:
        _try_without_base(run, model, folder, tell)
    else:
        write_xgboost(model, folder / XGBOOST_FILE)
    return run.lineage


def _run_converter(script: Path, model: Path, folder: Path) -> None:
    """Let the user's script add files to the export. It gets a copy of the model, so that it cannot harm the run."""
    if not (folder / MODEL_FILE).exists():
        shutil.copyfile(model, folder / MODEL_FILE)
    given = {path: file_digest(path) for path in folder.rglob("*") if path.is_file()}
    # Its output goes to stderr, as the command's own is the reference of the export.
    exit_code = subprocess.run([sys.executable, script.absolute(), folder], stdout=_STDERR, check=False).returncode
    if exit_code:
        raise ConfigError(f"--convert: {script} has failed with exit code {exit_code}, so nothing was exported")
    changed = [path for path, digest in given.items() if not path.is_file() or file_digest(path) != digest]
    changed += [path for path in (folder / LINEAGE_FILE, folder / CARD_FILE) if path.exists()]
    if changed:
        name = changed[0].relative_to(folder)
        raise ConfigError(
            f"--convert: {script} has written or removed {name}, which is fedjob's; let it only add files"
        )


def _read_description(model: Path) -> Description:
    try:
        return described(model)[1]
    except CodecError:  # it has no header that this version reads, and is passed on as it is
        return Description()


def _try_without_base(run: Run, model: Path, folder: Path, tell: Tell) -> None:
    try:
        _write_pretrained(run, model, Options(), folder, tell)
    except ConfigError:
        shutil.rmtree(folder)  # with config.json, missing weights would load as random numbers
        folder.mkdir()
        tell("exporting only the job's tensors; for from_pretrained, pass the base model's folder with --base")


def _write_pretrained(run: Run, model: Path, options: Options, folder: Path, tell: Tell) -> Lineage:
    try:
        from .pretrained_folder import explain_errors

        with explain_errors():
            return _convert(run, model, options, folder, tell)
    except ModuleNotFoundError as e:
        raise ConfigError(f"this export needs the package {e.name}: pip install torch transformers peft") from e


def _convert(run: Run, model: Path, options: Options, folder: Path, tell: Tell) -> Lineage:
    from . import pretrained_folder

    base = find_base(run.spec.model.base, model.parent, options.base)
    description = _read_description(model)
    sources = pretrained_folder.Sources(model, description, base.folder if base else None, options.files, tell)
    if base is None:
        if options.merge and not sources.is_adapter:
            raise ConfigError("--merge: the job's model has no adapter; export it without --merge")
        if sources.is_adapter:
            raise ConfigError("the job has no spec.model.base; pass the base model's folder with --base")
        pretrained_folder.write_configuration(sources, folder)
        return run.lineage
    if not sources.is_adapter:
        pretrained_folder.write_whole(sources, folder)
        relation = "finetune"
    elif options.merge:
        pretrained_folder.write_merged(sources, folder)
        relation = "finetune"
    else:
        pretrained_folder.write_adapter(sources, folder, base.spec, options.destination)
        relation = "adapter"
    _warn_of_personal_tensors(run, tell, is_adapter=sources.is_adapter)
    return replace(run.lineage, base_model=identify_base(base.spec, relation))


def _warn_of_personal_tensors(run: Run, tell: Tell, *, is_adapter: bool) -> None:
    if any(warning.reason in _LEFT_AT_SITES for warning in run.status.warnings):
        tell("warning: the sites trained tensors that they did not send; the export has the base model's values there")
    elif any(entry.reason in _LEFT_AT_SITES for entry in run.spec.accept or ()):
        tell("warning: the job accepts that sites train tensors without sending them; the export lacks that training")
    elif run.spec.model.exchange.include and not is_adapter:
        tell("tensors outside spec.model.exchange.include have their initial values, even if the sites trained them")


def _describe_file(lineage: Lineage, file: Path) -> Lineage:
    with file.open("rb") as stream:
        sha256 = hashlib.file_digest(stream, "sha256").hexdigest()
    return replace(lineage, model=replace(lineage.model, sha256=sha256, size_bytes=file.stat().st_size))
