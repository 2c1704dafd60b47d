"""Text files of a project, as editors and shells save them."""

from __future__ import annotations

import codecs
import re
from pathlib import Path

from ...errors import ConfigError

_CREDENTIALS = re.compile(r"(?<=://)(?!git@)[^/\s\"']+@")


def decoded(path: Path) -> str:
    """Return a file in UTF-8, or in UTF-16 as PowerShell writes it. Raises ConfigError."""
    try:
        data = path.read_bytes()
    except OSError as e:
        raise ConfigError(f"{path}: cannot read file: {e.strerror}") from None
    utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = data.decode("utf-16" if utf16 else "utf-8-sig", errors="replace")  # comments may be in any code page
    if "\0" in text:
        raise ConfigError(f"{path}: contains NUL characters; save it as UTF-8")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def without_credentials(text: str) -> str:
    """Return a text without the user names, passwords and tokens of its URLs."""
    return _CREDENTIALS.sub("", text)
