"""Advice for a value that lacks its quotes, such as the 2 in `command: [python, train.py, --epochs, 2]`.  PURE"""

import datetime

from fedjob.jobfile.schema import Schema, fits, type_of

_LONGEST_SPELLING = 60  # characters that a message repeats
_MOST_BITS = 4096  # Python refuses to print much longer integers


def advise_quotes(node: Schema | None, value: object, spelling: str | None) -> str | None:
    """Return what to write for a number, boolean, date or null in a text field, as a phrase that follows "expected".

    node: the field's schema. spelling: the value as it is written in the file, if that is known.
    Returns None for other fields and values, and if the field would reject the value in quotes too.
    """
    if node is None or type_of(node) != "string":
        return None
    is_scalar = isinstance(value, int | float | datetime.date | datetime.time)
    is_spelled_null = value is None and bool(spelling)
    if not is_scalar and not is_spelled_null:
        return None
    if isinstance(value, int) and value.bit_length() > _MOST_BITS:
        return None

    text = spelling or (str(value).lower() if isinstance(value, bool) else str(value))
    if not _accepts(node, text):
        return None
    # Parsing turns 1.10 into 1.1, and suggesting "1.1" would change a version number.
    is_exact = bool(spelling) or not isinstance(value, float | datetime.datetime | datetime.time)
    if is_exact and len(text) <= _LONGEST_SPELLING:
        return f'text; write "{text}"'
    return "text; put it in quotes"


def _accepts(node: Schema, text: str) -> bool:
    if "const" in node:
        return bool(text == node["const"])
    return node.get("minLength", 0) <= len(text) <= node.get("maxLength", len(text)) and fits(node, text)
