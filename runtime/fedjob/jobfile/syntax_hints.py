"""Causes of syntax errors that a parser's message hides: characters that look like spaces, and comments in JSON."""

import re
import unicodedata

# Text that is copied from a web page or a word processor has them.
_FALSE_SPACE = "[\xa0\u1680\u2000-\u200b\u202f\u205f\u2060\u3000]"
_IN_YAML_SYNTAX = re.compile(rf"(?:^[ -]*|^[^#\"']*?[:,])({_FALSE_SPACE})")
_LINES_BEFORE = 2  # YAML's parser reads such a line as text, and fails in the next one


def false_space(character: str) -> str:
    """Return what is wrong with a character that looks like a space; "" for any other."""
    if not re.fullmatch(_FALSE_SPACE, character):
        return ""
    name = unicodedata.name(character).lower()
    return f"found the character U+{ord(character):04X} ({name}); replace it with an ordinary space"


def false_space_before(yaml: str, line: int) -> tuple[str, int, int] | None:
    """Return message, line and column of a false space where YAML needs a real one, in or just before a line."""
    lines = list(enumerate(yaml.split("\n", line)[:line], 1))
    for number, text in lines[-_LINES_BEFORE - 1 :]:
        if found := _IN_YAML_SYNTAX.search(text):
            return false_space(found[1]), number, found.start(1) + 1
    return None


def in_json(text: str, at: int) -> str:
    """Return the cause of an error at a position of a JSON text; "" if it is none of these."""
    if text.startswith(("//", "/*", "#"), at):
        return "found a comment, which JSON does not allow; remove it, or write the job in YAML"
    return false_space(text[at : at + 1])
