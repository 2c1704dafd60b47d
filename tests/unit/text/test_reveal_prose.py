"""Prose keeps the characters that its spelling needs, and shows all other hidden ones."""

import pytest

from fedjob.base.text.reveal import reveal_prose


@pytest.mark.parametrize(
    "text", ["پیش\u200cبینی", "👩\u200d⚕\ufe0f", "❤\ufe0f\u200d🩹", "ന്\u200d", "Herz\xadinsuffizienz"]
)
def test_spelling_stays(text):
    assert reveal_prose(text) == text


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("30\xa0jours\u202f?", "30 jours ?"),
        ("Größe, 心力衰竭 \xada\xad\xad", "Größe, 心力衰竭 <U+00AD>a\xad<U+00AD>"),
        ("ad\u200dmin", "ad<U+200D>min"),
        ("\u200cé\u200c\u200c", "<U+200C>é\u200c<U+200C>"),
        ("é\ufe0f\ufe0f\ufe00", "é\ufe0f<U+FE0F><U+FE00>"),
        ("א\u202e\u200f\n", "א<U+202E><U+200F><U+000A>"),
    ],
)
def test_everything_else_is_visible(text, shown):
    assert reveal_prose(text) == shown
