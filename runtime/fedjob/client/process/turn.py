"""A site's turn on the cores, in a local run with `--sites`.

The runner's folder has named pipes: all sites write lines `SITE VERB MODEL_BYTES` to one, and each reads a byte from its
own when it gets a turn. A site starts with a turn.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, override

from ...tensors import torch_module
from ..observer import Observer
from . import heap

REQUESTS = "requests.pipe"  # no site has a dot in its name
RESTS, ASKS = "rests", "asks"


class Turn(Observer):
    """model: the initial one that the script offers, whose size tells the runner how much memory training takes."""

    def __init__(self, folder: Path, site: str, model: Any) -> None:
        # not at the top: the runner imports this module, and needs no gRPC
        from ...transport.wire.channel import wake_rarely

        self._folder, self._site = folder, site
        tensors = model.values() if isinstance(model, Mapping) else model or ()
        self._model_bytes = sum(size for each in tensors if isinstance(size := getattr(each, "nbytes", 0), int))
        wake_rarely()  # else a hundred waiting sites take a tenth of a core

    @override
    def on_idle(self, wait_for_task: Callable[[], object]) -> None:
        """Give up the turn until there is a task. By the next turn, the server may have replaced that task."""
        with self.given_up():
            wait_for_task()

    @contextlib.contextmanager
    def given_up(self) -> Iterator[None]:
        """Let other sites work during a wait, and queue behind them afterwards."""
        _release_memory()
        self._say(RESTS)
        yield
        own = os.open(self._folder / self._site, os.O_RDWR)  # with a writer, the read blocks
        try:
            self._say(ASKS)
            os.read(own, 1)
        finally:
            os.close(own)

    def _say(self, verb: str) -> None:
        with (self._folder / REQUESTS).open("wb", buffering=0) as pipe:
            pipe.write(f"{self._site} {verb} {self._model_bytes}\n".encode())


def _release_memory() -> None:
    """Return the memory that this process has freed to the machine and its GPUs: the next site needs it."""
    heap.release_free()
    torch = torch_module.loaded()
    if hasattr(torch, "cuda") and torch.cuda.is_initialized():  # a site without a CUDA context must not get one
        torch.cuda.empty_cache()
