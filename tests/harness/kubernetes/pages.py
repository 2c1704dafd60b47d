"""Commands and texts that the pages give to paste."""

from __future__ import annotations

import re
from pathlib import Path

_DOCS = Path(__file__).parents[3] / "docs"


def read(page: str) -> str:
    """Return the text of a page."""
    return (_DOCS / page).read_text()


def pasted(page: str, command: str) -> str:
    """Return the input of the page's only `command <<EOF`."""
    [text] = re.findall(rf"^(?:\$ )?{re.escape(command)}.*?<<EOF\n(.*?)^EOF$", read(page), re.M | re.S)
    return str(text)


def blocks(page: str) -> list[str]:
    """Return the page's shell blocks, each to be pasted as a whole."""
    return re.findall(r"^```sh\n(.*?)^```$", read(page), re.M | re.S)


def blocks_under(page: str, heading: str, language: str = "sh") -> list[str]:
    """Return the blocks between a heading and the next one."""
    [section] = re.findall(rf"^##+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", read(page), re.M | re.S)
    return re.findall(rf"^```{language}\n(.*?)^```$", section, re.M | re.S)
