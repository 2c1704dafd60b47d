"""The digest of the vocabulary with which a script encodes texts for the global model.  PURE"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from ...model.inputs import digest_texts
from .columns import Shape

_MOST_ADDED = 8  # tokens without a row in the embedding, such as one for padding


def digest_named(tokenizer: Any, personal_rows: int) -> str:
    """Return the digest for a trainer's tokenizer. personal_rows: of the largest embedding that is the site's own."""
    tokens = _read_tokens(tokenizer)
    return _digest_tokens(tokens) if len(tokens) > personal_rows else ""


def digest_recorded(encoders: Collection[Any], exchanged: Collection[Shape], rows: int, personal_rows: int) -> str:
    """Return the digest of the only vocabulary that fits the model; "" if none does, or several do.

    rows: of the largest embedding that may read token IDs.
    """
    lengths = {length for shape in exchanged for length in shape}
    fitting = []
    for encoder in encoders:
        if hasattr(encoder, "vocabulary_"):  # of scikit-learn, with a feature for each token
            if len(encoder.vocabulary_) in lengths and len(encoder.vocabulary_) != personal_rows:
                fitting.append(encoder.vocabulary_)
        elif personal_rows < len(tokens := _read_tokens(encoder)) <= rows + _MOST_ADDED:
            fitting.append(tokens)
    digests = set(map(_digest_tokens, fitting))
    return digests.pop() if len(digests) == 1 else ""


def _read_tokens(tokenizer: Any) -> Mapping[str, int]:
    try:
        return dict(tokenizer.get_vocab())
    except Exception:  # noqa: BLE001 - a tokenizer of code points has none, and one may have failed to load
        return {}


def _digest_tokens(tokens: Mapping[str, int]) -> str:
    return digest_texts(sorted(f"{number} {token}" for token, number in tokens.items()))
