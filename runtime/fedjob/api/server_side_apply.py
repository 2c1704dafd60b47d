"""The request body of a server-side apply.  PURE

The API server parses it as YAML, which is almost a superset of JSON: it rejects the surrogate pairs with which JSON
escapes a character above U+FFFF, such as an emoji, and it rejects or folds some characters if they are not escaped.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

# With a parameter in the type, the Kubernetes library sends the body as it is.
CONTENT_TYPE: Final = "application/apply-patch+yaml; charset=utf-8"

_NEEDS_ESCAPE: Final = re.compile("[\x7f-\uffff]")
_SURROGATES: Final = range(0xD800, 0xE000)
_REPLACEMENT_CHARACTER: Final = 0xFFFD


def encode(manifest: Any) -> bytes:
    """Return a manifest as a document that has the same meaning in JSON and in YAML."""
    text = json.dumps(manifest, ensure_ascii=False)
    return _NEEDS_ESCAPE.sub(_escape, text).encode()


def _escape(found: re.Match[str]) -> str:
    code = ord(found[0])
    if code in _SURROGATES:  # the API server does the same with one in JSON
        code = _REPLACEMENT_CHARACTER
    return f"\\u{code:04x}"
