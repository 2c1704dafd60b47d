"""The values of string and bytes literals. The library misses some escapes, and mistakes others.  PURE"""

from __future__ import annotations

import re

from fedjob.trust.policy.cel import ExpressionError

# A backslash that starts none of these stays. CEL rejects it, but policies rely on it in patterns such as '\d+\.\d+'.
_ESCAPE = re.compile(r"""(\\(?:[abfnrtv\\?"'`]|[0-9]{3}|[xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}))""")
_CONTROLS = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_SURROGATES = range(0xD800, 0xE000)
_LAST_CODE_POINT = 0x10FFFF


def read_string(literal: str) -> str:
    """Return the value of a literal such as 'a' or r"a". Raises ExpressionError."""
    return "".join(piece if isinstance(piece, str) else chr(piece) for piece in _split(literal, in_bytes=False))


def read_bytes(literal: str) -> bytes:
    """Return the value of a literal such as b'a'. Raises ExpressionError."""
    pieces = _split(literal[1:], in_bytes=True)
    return b"".join(piece.encode() if isinstance(piece, str) else bytes([piece]) for piece in pieces)


def _split(literal: str, *, in_bytes: bool) -> list[str | int]:
    """Return the plain text between the quotes, and the number of each escape in it."""
    if literal[0] in "rR":
        return [literal[2:-1]]
    parts = _ESCAPE.split(literal[1:-1])  # text and escapes alternate
    return [_read_escape(part, in_bytes=in_bytes) if index % 2 else part for index, part in enumerate(parts)]


def _read_escape(escape: str, *, in_bytes: bool) -> int:
    letter = escape[1]
    if letter in "xX":
        return int(escape[2:], 16)
    if letter in "uU":
        number = int(escape[2:], 16)
        if not in_bytes and number <= _LAST_CODE_POINT and number not in _SURROGATES:
            return number
    elif not letter.isdigit():
        return ord(_CONTROLS.get(letter, letter))
    elif re.fullmatch("[0-3][0-7][0-7]", escape[1:]):
        return int(escape[1:], 8)
    raise ExpressionError(f"invalid escape {escape} in {'bytes' if in_bytes else 'a string'}")
