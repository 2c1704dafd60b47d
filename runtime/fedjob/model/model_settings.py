"""What a script has changed in the configuration and the tokenizer of a Hugging Face model.  PURE

Theory of operation
-------------------
An export takes its files from the base model. A site only states its changes to them, as JSON within the model's
description, so the final model's header has them. Sender and reader both remove every key with which
`from_pretrained` would run code or open another file.
"""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from ..api.limits import MODEL_SETTINGS_BYTES, MODEL_SETTINGS_FILES

CONFIGURATION = "configuration"
TOKENIZER = "tokenizer"
VOCABULARY_FILE = "tokenizer.json"
TOKENIZER_FILE = re.compile(
    r"(tokenizer|tokenizer_config|special_tokens_map|added_tokens|vocab|normalizer|tekken|chat_template)\.json"
    r"|(processor|preprocessor|video_preprocessor)_config\.json|(vocab|merges)\.txt|bpe\.codes|(source|target)\.spm"
    r"|(tokenizer|spiece|spm|sentencepiece|sentencepiece\.bpe)\.model"
    r"|(chat_template|additional_chat_templates/[A-Za-z0-9_-]{1,64})\.jinja"
)
DTYPES = ("float32", "bfloat16", "float16", "float64")
_UNSAFE_KEY = re.compile(
    r"_.*|auto_map|custom_\w+|trust_remote_code|(attn|experts)_implementation|\w*_(file|files|path|dir|spm)"
    r"|(quantization|kernel|distributed)_config|transformers_weights|init_inputs|vocab|merges|is_local|local_files_only",
    re.DOTALL,
)

# To one file: {"whole": content}, or the keys of the base's JSON object to "set", to "extend" and to "drop".
Change = Mapping[str, Any]


@dataclass(frozen=True)
class ModelSettings:
    """A site's model of transformers, compared with its base.

    architecture: its class. prefix: of its tensors' names in the script's module. dtype: in which it was loaded.
    config, generation: the keys that differ from the base's; all of them if `is_whole`.
    tokenizer: each of its files; empty if it is the base's, None if the site has not seen it.
    missing: CONFIGURATION or TOKENIZER, if the site has not sent its changes to them.
    """

    architecture: str
    prefix: str = ""
    dtype: str = ""
    is_quantized: bool = False
    is_whole: bool = False
    config: Mapping[str, Any] = field(default_factory=dict)
    generation: Mapping[str, Any] = field(default_factory=dict)
    tokenizer: Mapping[str, Change] | None = None
    missing: Sequence[str] = ()

    @property
    def has_text(self) -> bool:
        """Whether it has values that a script has chosen, perhaps from its data."""
        return bool(self.config or self.generation or self.tokenizer)

    @property
    def fits(self) -> bool:
        """Whether it is within the limits."""
        size_bytes = len(zlib.compress(self.encode()))
        return size_bytes <= MODEL_SETTINGS_BYTES.value and len(self.tokenizer or ()) <= MODEL_SETTINGS_FILES.value

    def encode(self) -> bytes:
        """Return it as JSON."""
        return json.dumps(asdict(self), separators=(",", ":")).encode()

    def without_tokenizer(self) -> ModelSettings:
        """Return it with only the fact that the tokenizer has changed."""
        return replace(self, tokenizer=None, missing=(*self.missing, TOKENIZER)) if self.tokenizer else self

    def without_text(self) -> ModelSettings:
        """Return it with only the facts that the configuration and the tokenizer have changed."""
        rest = self.without_tokenizer()
        if not rest.has_text:
            return rest
        return replace(rest, config={}, generation={}, is_whole=False, missing=(CONFIGURATION, *rest.missing))


def choose_settings(known: ModelSettings | None, new: ModelSettings | None) -> ModelSettings | None:
    """Return the settings that a job keeps: the first ones, unless the new ones lack less."""
    if known is None or (new is not None and len(new.missing) < len(known.missing)):
        return new
    return known


def read_settings(data: Any) -> ModelSettings | None:
    """Return the settings in parsed JSON, without unsafe keys. Raises ValueError, TypeError or AttributeError."""
    if data is None:
        return None
    if not re.fullmatch(r"\w{1,200}", data.get("architecture")):
        raise ValueError("expected the name of a class")
    files = data.get("tokenizer")
    if len(files or ()) > MODEL_SETTINGS_FILES.value:
        raise ValueError("too many files")
    return ModelSettings(
        architecture=data["architecture"],
        prefix=str(data.get("prefix", "")),
        dtype=data["dtype"] if data.get("dtype") in DTYPES else "",
        is_quantized=bool(data.get("is_quantized")),
        is_whole=bool(data.get("is_whole")),
        config=clean(dict(data.get("config", {}))),
        generation=clean(dict(data.get("generation", {}))),
        tokenizer=None if files is None else {name: _read_change(name, each) for name, each in files.items()},
        missing=tuple(part for part in (CONFIGURATION, TOKENIZER) if part in data.get("missing", ())),
    )


def _read_change(name: str, change: Any) -> Change:
    if not TOKENIZER_FILE.fullmatch(name):
        raise ValueError("expected a file of a tokenizer")
    kinds: dict[str, type] = {}
    if name.endswith(".json"):
        kinds = {"whole": dict, "set": dict, "extend": dict, "drop": list}
    elif name.endswith((".jinja", ".txt")):
        kinds = {"whole": str}
    if not all(isinstance(value, kinds.get(kind, ())) for kind, value in change.items()):
        raise ValueError("expected JSON or text")
    json.dumps(change, ensure_ascii=False).encode()  # raises for lone surrogates
    return {kind: clean_file(name, value) for kind, value in change.items()}


def clean_file(name: str, content: Any) -> Any:
    """Return the parsed content of a tokenizer's file without unsafe keys. Those of a vocabulary are tokens."""
    return content if name in (VOCABULARY_FILE, "vocab.json", "added_tokens.json") else clean(content)


def clean(value: Any) -> Any:
    """Return a configuration without the keys that name code or files, at any depth."""
    if isinstance(value, list):
        return [clean(each) for each in value]
    if not isinstance(value, dict):
        return value
    return {key: clean(each) for key, each in value.items() if _is_safe(key, each)}


def _is_safe(key: str, value: Any) -> bool:
    is_label = type(value) is int and key != "trust_remote_code"  # in label2id, under any name
    return is_label or (key, value) == ("__type", "AddedToken") or not _UNSAFE_KEY.fullmatch(key)


def find_change(before: Any, after: Any) -> Change:
    """Return the change that turns the parsed content of a file into another. before: None for a new file."""
    if before == after:
        return {}
    if not (isinstance(before, dict) and isinstance(after, dict)):
        return {"whole": after}
    changed = {key: value for key, value in after.items() if key not in before or before[key] != value}
    extended = {key: more for key, value in changed.items() if (more := _find_additions(before.get(key), value))}
    return {
        "set": {key: value for key, value in changed.items() if key not in extended},
        "extend": extended,
        "drop": [key for key in before if key not in after],
    }


def _find_additions(before: Any, after: Any) -> Any:
    """Return what a list or an object has gained; None if it has changed otherwise."""
    if isinstance(before, list) and isinstance(after, list) and after[: len(before)] == before:
        return after[len(before) :]
    if isinstance(before, dict) and isinstance(after, dict) and before.keys() <= after.keys():
        return {key: value for key, value in after.items() if key not in before or before[key] != value}
    return None


def apply_change(before: Any, change: Change) -> Any:
    """Return the parsed content of a file after a change. Raises KeyError or TypeError if that is for another file."""
    if "whole" in change or not change:
        return change.get("whole", before)
    after = {key: before[key] for key in before if key not in change.get("drop", ())}
    for key, more in change.get("extend", {}).items():
        after[key] = before[key] | more if isinstance(more, dict) else before[key] + more
    return after | change.get("set", {})
