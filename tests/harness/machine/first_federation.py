"""The commands of the page "A first federation"."""

from __future__ import annotations

import re

from harness.kubernetes import pages

PAGE = "getting-started/federation.md"


def list_commands() -> list[tuple[str, str]]:
    """Return each command in order, after its place: hub or site."""
    commands = []
    for heading, place in re.findall(r"^## (\d\. At the (hub|site):.*)", pages.read(PAGE), re.M):
        text = "".join(pages.blocks_under(PAGE, heading))
        commands += [(place, line) for line in text.replace("\\\n", "").splitlines()]
    return commands
