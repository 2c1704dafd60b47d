"""The site that a command works on, as its options name it."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from ..cluster.rights import Right
from ..cluster.runner import from_cluster, program

if TYPE_CHECKING:
    from ..cluster.client import Connection

_Result = TypeVar("_Result")


@dataclass(frozen=True)
class Place:
    """A cluster and a namespace. None: the kubeconfig's default."""

    kubeconfig: Path | None
    context: str | None
    namespace: str | None

    def run(self, work: Callable[[Connection], Awaitable[_Result]], needs: Sequence[Right]) -> _Result:
        """Connect and return the result of `work`. Exits on an error. needs: the permissions of the command."""
        return from_cluster(self.kubeconfig, self.context, self.namespace, work, "", needs=needs)

    def write_command(self, *words: str) -> str:
        """Return a command for the same site, for the user to copy."""
        options = {"-n": self.namespace, "--context": self.context, "--kubeconfig": self.kubeconfig}
        given = [word for option, value in options.items() if value is not None for word in (option, str(value))]
        return f"{program()} {shlex.join([*words, *given])}"
