"""Which files a base model consists of: weights, configuration and tokenizers, and nothing that runs.  PURE

`select` decides what a submitter sends. `check` decides what a site accepts, and depends on no file that is left out.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from pathlib import PurePosixPath

from ..api.limits import BASE_BYTES, BASE_FILES, BASE_NAME, BASE_TEXT_BYTES
from ..base.text.formatting import bytes_text, names_text
from ..errors import ConfigError

WEIGHTS_SUFFIX = ".safetensors"
CONFIG_FILE = "config.json"
# These list the subdirectories of a model of sentence-transformers or diffusers.
_MODULE_LIST = "modules.json"
_PIPELINE_LISTS = ("model_index.json", "modular_model_index.json")
ROOT_FILES = (CONFIG_FILE, "open_clip_config.json", _MODULE_LIST, *_PIPELINE_LISTS)

SAFETENSORS_INDEX = re.compile(r".*\.safetensors(\.\w+)?\.index(\.\w+)?\.json")
OTHER_INDEX = re.compile(r".*\.(bin|pt|pth|ckpt|h5|msgpack)(\.\w+)?\.index(\.\w+)?\.json")
# Hidden directories, the checkpoints and logs of a training, and exports for other runtimes.
IGNORED_DIRECTORY = re.compile(
    r"\..*|__pycache__|checkpoint-[0-9]+|global_step[0-9]+|runs|wandb|(lightning_)?logs|onnx|openvino|coreml"
)

_FORMAT_1_SUFFIXES = r"safetensors|json|txt|model|spm|tiktoken|codes|jinja"
_MODEL_FILE = re.compile(
    rf".+\.(?i:{_FORMAT_1_SUFFIXES}|tokenizer)"
    r"|(.+/)?tokenizer\.model\.v[0-9]\w*"  # Mistral's versions of SentencePiece files
    r"|(.+/)?speaker_embeddings/.+\.npy"  # Bark's voices
)
_MODULE_DIRECTORY = r"additional_chat_templates|[0-9]+_[A-Za-z0-9]+"
_ROUTED_MODULE = re.compile(r"([0-9]+_\w+/)*(\w+_)?[0-9]+_[A-Za-z]\w*")  # as in 1_Router/query_0_Dense
_FORMAT_1_FILE = re.compile(rf"(({_MODULE_DIRECTORY})/)?[^/]+\.(?i:{_FORMAT_1_SUFFIXES})")
# JSON and text files of other names may be the author's data, so they do not make a directory a part of the model.
_LIBRARY_TEXT = re.compile(r"(\w*config|tokenizer|\w*vocab[\w-]*|merges)\.(json|txt)")
# What `from_pretrained` never reads: hidden files and the records of a training.
_RECORD = re.compile(
    r"\..*|training_args\.bin|(optimizer|scheduler|scaler)\.pt|rng_state(_[0-9]+)?\.pth|trainer_state\.json"
    r"|\w+_results\.json|lineage\.json"
)
_SECOND_COPY = "consolidated"  # begins the names of the weights in Mistral's and Meta's own layouts
_DOCUMENT = re.compile(r"(?i)(licen[cs]e|notice|readme)[\w-]*(\.txt|\.rst)?|.*\.(md|pdf|png|jpe?g|gif|svg|webp)")
_OTHER_WEIGHTS = re.compile(r"(\w*pytorch|tf|\w*flax)_model\b.*\.(bin|h5|msgpack)(\..*json)?")
_SAFE_WEIGHTS = re.compile(r"\w*model\b.*\.safetensors")
_PORTABLE = re.compile(r"\w[\w.+-]*(/[\w+-][\w.+-]*)*", re.ASCII)
MOST_NAMED = 32  # files in one message


def select(names: Iterable[str]) -> list[str]:
    """Return those paths of a directory or repository that belong to the base model, sorted."""
    selected = []
    for directory, files in _group(names).items():
        paths = [_join(directory, file) for file in files]
        wanted = [path for path in paths if _is_allowed(path) and not OTHER_INDEX.fullmatch(path)]
        if _is_module(directory) or _is_component(files, wanted):
            selected += wanted
    return sorted(selected)


def select_format_1(names: Iterable[str]) -> list[str]:
    """Return the paths that a digest of format 1 may cover instead. It has no other subdirectories than modules."""
    return sorted(name for name in names if _FORMAT_1_FILE.fullmatch(name) and _is_allowed(name))


def fits_format_1(names: Collection[str]) -> bool:
    """Return whether a site that knows only format 1 accepts a base model of these files."""
    return CONFIG_FILE in names and all(map(_FORMAT_1_FILE.fullmatch, names))


def describe_omissions(names: Iterable[str], delivered: Collection[str]) -> str:
    """Return a warning about the files that a script may miss; "" if there are none."""
    directories = {f"{parent}/" for name in delivered for parent in PurePosixPath(name).parents}
    omitted = set()
    for directory, files in _group(names).items():
        for file in files:
            path = _join(directory, file)
            if path not in delivered and not (_RECORD.fullmatch(file) or _DOCUMENT.fullmatch(file)):
                omitted.add(_shorten(path, directories))
    if not omitted:
        return ""
    return f"scripts get only safetensors, configuration and tokenizers, and so not {_quote(sorted(omitted))}"


def describe_uncovered(names: Iterable[str], delivered: Collection[str]) -> str:
    """Return a warning about the files of a model that were not among those of its digest; "" if there are none."""
    uncovered = [name for name in select(names) if name not in delivered]
    return f"the job's digest does not cover {_quote(uncovered)}" if uncovered else ""


def check_weight_formats(names: Collection[str]) -> None:
    """Raise ConfigError if the model, or a module that it needs, has its weights only in a format that is left out."""
    is_pipeline = any(name in names for name in _PIPELINE_LISTS)
    has_modules = _MODULE_LIST in names
    for directory, files in _group(names).items():
        is_routed = has_modules and _ROUTED_MODULE.fullmatch(directory)
        is_needed = is_pipeline or is_routed or _is_module(directory)
        if is_needed and (found := _find_unconverted(files)):
            raise ConfigError(
                f"has weights only in {_quote([_join(directory, found)])}, but sites accept no pickles and no other "
                "format than safetensors; load the model and save it again with save_pretrained"
            )


def check(sizes: Mapping[str, int]) -> None:
    """Raise ConfigError unless these files make a base model within the limits. sizes: in bytes, by path."""
    if len(sizes) > BASE_FILES.value:
        raise ConfigError(f"has {len(sizes)} files, expected at most {BASE_FILES.value}; save it in larger shards")
    for name, size in sizes.items():
        _check_file(name, size)
        if any(str(parent) in sizes for parent in PurePosixPath(name).parents):
            raise ConfigError(f"has {_quote([name])} within another file")
    if (total := sum(sizes.values())) > BASE_BYTES.value:
        raise ConfigError(f"has {bytes_text(total)}, expected at most {bytes_text(BASE_BYTES.value)}")
    if "adapter_config.json" in sizes:  # `from_pretrained` would look for the base that this file names
        raise ConfigError("is an adapter; merge it into its own base model first, as `fedjob export --merge` does")
    if not any(name in sizes for name in ROOT_FILES):
        raise ConfigError(f"has no {CONFIG_FILE}; expected a model as save_pretrained writes it")
    if not has_weights(sizes):
        raise ConfigError(f"has no {WEIGHTS_SUFFIX} file; expected a model as save_pretrained writes it")


def has_weights(names: Iterable[str]) -> bool:
    """Return whether any of these files holds weights."""
    return any(name.endswith(WEIGHTS_SUFFIX) for name in names)


def _group(names: Iterable[str]) -> dict[str, list[str]]:
    """Return the names of the files in each directory that is not ignored. The top directory is ""."""
    groups = defaultdict(list)
    for name in sorted(names):
        directory, _, file = name.rpartition("/")
        if not _is_ignored(directory):
            groups[directory].append(file)
    return groups


def _join(directory: str, file: str) -> str:
    return f"{directory}/{file}" if directory else file


def _is_ignored(directory: str) -> bool:
    return any(map(IGNORED_DIRECTORY.fullmatch, directory.split("/")))


def _is_allowed(name: str) -> bool:
    directory, _, file = name.rpartition("/")
    if _is_ignored(directory) or _RECORD.fullmatch(file) or file.startswith(_SECOND_COPY):
        return False
    return bool(_MODEL_FILE.fullmatch(name))


def _is_module(directory: str) -> bool:
    """Return whether a directory belongs to the model by its name alone, as the top directory does."""
    return not directory or bool(re.fullmatch(_MODULE_DIRECTORY, directory))


def _is_component(files: Collection[str], wanted: Iterable[str]) -> bool:
    """Return whether a library has saved a part of the model in a subdirectory. wanted: paths of allowed files."""
    is_checkpoint = "trainer_state.json" in files
    is_second_copy = any(file.startswith(_SECOND_COPY) for file in files) and CONFIG_FILE not in files
    if is_checkpoint or is_second_copy or _find_unconverted(files):
        return False
    paths = map(PurePosixPath, wanted)
    return any(path.suffix.lower() not in (".json", ".txt") or _LIBRARY_TEXT.fullmatch(path.name) for path in paths)


def _find_unconverted(files: Collection[str]) -> str:
    """Return a file with a directory's main weights if it has no safetensors in their place; else ""."""
    if any(map(_SAFE_WEIGHTS.fullmatch, files)):
        return ""
    return next(filter(_OTHER_WEIGHTS.fullmatch, files), "")


def _shorten(path: str, directories: Collection[str]) -> str:
    """Return the outermost directory of a path that is none of `directories`, or else the path."""
    parents = (path[: slash.end()] for slash in re.finditer("/", path))
    return next((parent for parent in parents if parent not in directories), path)


def _check_file(name: str, size: int) -> None:
    if len(name) > BASE_NAME.value or not _PORTABLE.fullmatch(name):
        expected = f"at most {BASE_NAME.value} ASCII letters, digits and _.+-"
        raise ConfigError(f"has {_quote([name])}, expected a name of {expected}; rename or remove the file")
    if not _is_allowed(name):
        raise ConfigError(f"has {_quote([name])}, which is no file of weights, configuration or a tokenizer")
    if size > BASE_TEXT_BYTES.value and not name.endswith(WEIGHTS_SUFFIX):
        most = bytes_text(BASE_TEXT_BYTES.value)
        raise ConfigError(f"has {name} of {bytes_text(size)}, but only weights may exceed {most}; remove the file")


def _quote(names: Iterable[str]) -> str:
    return names_text([ascii(name[: BASE_NAME.value]) for name in names], MOST_NAMED)
