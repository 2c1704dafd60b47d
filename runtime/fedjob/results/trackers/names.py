"""Metric names as each tracker accepts them.  PURE"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable

Spelling = Callable[[str], str]

OWN, LOGGED = "fedjob/", "logged/"  # prefixes of fedjob's own figures, and of what a script logs
_MLFLOW_CHARACTERS = 230  # of its 250, with room for a suffix


def as_it_is(name: str) -> str:
    """Return a name for TensorBoard, which takes any but the empty one."""
    return name or "_"


def for_mlflow(name: str) -> str:
    """Return a name for MLflow, which takes only normalized relative paths of a few kinds of characters."""
    name = re.sub(r"[^\w./ -]", "_", name.replace("@", "_at_").replace("%", "_percent"))[:_MLFLOW_CHARACTERS]
    # Some of its databases ignore a blank at the end.
    return "/".join(re.sub(r"^\.+|\s$", "_", part) or "_" for part in name.split("/"))


def for_wandb(name: str) -> str:
    """Return a name for W&B, where `*` is a pattern, a backslash an escape, and a leading `_` marks its own columns."""
    name = re.sub(r"[*\\]", "_", name)
    return f"metric{name}" if name[:1] in ("", "_") else name


class Names:
    """Distinct names in a tracker. The first to ask gets the plain spelling; a later one with the same gets a suffix.

    Names that differ only in case count as the same, as they do in MySQL.
    """

    def __init__(self, spell: Spelling) -> None:
        self._spell = spell
        self._given: dict[tuple[str, str], str] = {}
        self._taken: set[str] = set()

    def of(self, name: str, prefix: str = "") -> str:
        """Return the tracker's name for `name` under `prefix`."""
        if (found := self._given.get((prefix, name))) is None:
            found = self._spell(prefix + name)
            if not prefix and found.casefold().startswith((OWN, LOGGED)):
                found = self._spell(f"metric/{name}")
            plain, salt = found, prefix + name
            while found.casefold() in self._taken:
                salt = hashlib.sha256(salt.encode(errors="backslashreplace")).hexdigest()
                found = f"{plain}-{salt[:6]}"
            self._given[prefix, name] = found
            self._taken.add(found.casefold())
        return found
