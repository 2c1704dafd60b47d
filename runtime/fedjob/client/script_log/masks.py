"""A line of a script as it may leave: without secrets, colours, and the client's records for its site.  PURE"""

from __future__ import annotations

import base64
import contextlib
import json
import re
from collections.abc import Iterable, Iterator
from urllib.parse import quote, quote_plus, unquote

from ...trust.audit.chain import LOG_FIELD

_CONTROL = re.compile(rb"\x1b\[[0-9;?]{0,32}[A-Za-z]")  # colours and moves of the cursor
_AUDIT = f'{{"{LOG_FIELD}":{{"format":'.encode()
_RECORD = b'{"siteRecord":'  # for the site's operator
_LOGIN = re.compile(r"://[^/:@\s]*:([^/@\s]+)@")
_STRING = re.compile(r'"((?:[^"\\]|\\.)*)"(\s*:)?')  # of JSON, with the colon of a key
_SHORTEST = 4  # bytes of a part of a secret; a shorter one, such as a brace, is everywhere


class Masks:
    """The values to hide, each also line by line and in the encodings in which programs print them."""

    def __init__(self, secrets: Iterable[str]) -> None:
        self._hidden = {form for secret in secrets for form in _forms(secret) if form}

    def text(self, line: bytes, *, whole: bool = True) -> str:
        """Return a line with *** for each secret. whole: False if it may end within one."""
        line = _CONTROL.sub(b"", line.partition(_AUDIT)[0].partition(_RECORD)[0])
        parts, end = list[bytes](), 0
        for start, stop in sorted(span for secret in self._hidden for span in _spans(line, secret, whole=whole)):
            if start > end or not parts:
                parts += [line[end:start], b"***"]
            end = max(end, stop)
        return b"".join([*parts, line[end:]]).decode(errors="backslashreplace").rstrip()


def _spans(line: bytes, secret: bytes, *, whole: bool) -> Iterator[tuple[int, int]]:
    start, sought = -1, secret if whole else secret[:_SHORTEST]
    while (start := line.find(sought, start + 1)) >= 0:
        if secret.startswith(line[start : start + len(secret)]):
            yield start, start + len(secret)


def _forms(secret: str) -> Iterator[bytes]:
    yield _bytes(secret.strip())
    for value in {secret, secret.strip(), *_within(secret)}:
        data = _bytes(value)
        parts = [part.strip() for part in re.split(rb"[\n\r\b]", _CONTROL.sub(b"", data))]
        if len(data) >= _SHORTEST:
            escaped = repr(value)[1:-1], repr(data)[2:-1], json.dumps(value)[1:-1]
            parts += map(_bytes, (*escaped, quote(data), quote(data, safe=""), quote_plus(data)))
            parts.append(base64.b64encode(data).rstrip(b"="))
        yield from (part for part in parts if len(part) >= _SHORTEST)


def _within(secret: str) -> Iterator[str]:
    """Yield what a script takes out of a secret: the password of a URL, the values of a JSON document."""
    for password in _LOGIN.findall(secret):
        yield from (password, unquote(password))
    for text, colon in _STRING.findall(secret) if secret.lstrip().startswith(("{", "[")) else ():
        if not colon:
            with contextlib.suppress(ValueError):
                yield json.loads(f'"{text}"').encode(errors="replace").decode()


def _bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
