"""Hooks on scikit-learn and transformers that record how a script encodes categories and texts."""

from __future__ import annotations

from typing import Any

from .current import note_after
from .usage import Usage


def hook_one_hot_encoder(preprocessing: Any) -> None:
    """Record the columns that a `OneHotEncoder` returns."""
    encoder = preprocessing.OneHotEncoder
    encoder.transform = note_after(encoder.transform, _note_categories)


def hook_vectorizer(text: Any) -> None:
    """Record each `CountVectorizer` or `TfidfVectorizer` that is used."""
    vectorizer = text.CountVectorizer
    vectorizer.fit_transform = note_after(vectorizer.fit_transform, _note_encoder)
    vectorizer.transform = note_after(vectorizer.transform, _note_encoder)


def hook_tokenizer(tokenization: Any) -> None:
    """Record each tokenizer that is made or called. A script that finds its tokens in a cache calls none."""
    tokenizer = tokenization.PreTrainedTokenizerBase
    tokenizer.__init__ = note_after(tokenizer.__init__, _note_encoder)
    tokenizer.__call__ = note_after(tokenizer.__call__, _note_encoder)


def _note_categories(usage: Usage, encoder: Any, _: Any) -> None:
    names = tuple(map(str, encoder.get_feature_names_out()))
    usage.indicators.update(names)
    usage.note_array(names)


def _note_encoder(usage: Usage, encoder: Any, _: Any) -> None:
    usage.note_encoder(encoder)
