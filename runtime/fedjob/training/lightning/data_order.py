"""The training data from round to round: the loaders, their order, and the place in an epoch.

A process that is given the same data again keeps its open loaders. Otherwise it opens them with the random numbers
that it had then, and skips the batches that earlier rounds have trained on.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Any

import torch
from torch.utils.data import DataLoader, IterableDataset

from .. import random_state
from ..examples import length
from ..patches import Patches, nothing


@dataclass
class OpenData:
    """The loaders of a trainer, as a round has left them.

    loop, source: return the trainer's loop and what the loaders came from, without keeping a model alive.
    """

    loop: Callable[[], Any]
    source: Callable[[], Any]
    loaders: Any
    fetcher: Any
    shape: list[Any]


class DataOrder:
    """The data of one round in one process.

    saved: what `read` returned in the last round that counted.
    left: what that round left open, if this process trained it.
    unchanged: the modules that the script has not changed since.
    """

    def __init__(self, trainer: Any, saved: Mapping[str, Any], left: OpenData | None, unchanged: list[Any]) -> None:
        self._trainer, self._loop, self._state = trainer, trainer.fit_loop, dict(saved)
        self._left, self._unchanged = left, unchanged
        self.begun = False  # the first epoch of the round
        self._is_open = False  # the fetcher is where the last round ended

    def set_up(self, setup_data: Any) -> None:
        """Make the loaders, unless Lightning would not in the middle of one long `fit`."""
        loop = self._loop
        if loop._combined_loader is not None and not (self.begun and loop._should_reload_train_dl):
            return
        if self.begun or "loaded" not in self._state:
            self._state["loaded"] = {"epoch": self._trainer.current_epoch, "random": random_state.read()}
            setup_data()
            return
        left, loaded = self._left, self._state["loaded"]
        if left is not None and self._is_same_source(left):
            self._take_over(left)
        else:
            with Patches() as patches:
                patches.set(loop.epoch_progress.current, "completed", loaded["epoch"])
                random_state.write(loaded["random"])
                setup_data()
            if (
                left is not None
                and (new := loop._combined_loader) is not None
                and self._are_same_streams(left, new.flattened)
            ):
                self._take_over(left)
        loop._last_train_dl_reload_epoch = loaded["epoch"]

    def start_epoch(self, start: Any, fetcher: Any) -> None:
        """Open the data for an epoch. start: Lightning's method for it."""
        self._state["epoch"] = self.random()
        start(fetcher)

    def continue_epoch(self, start: Any, fetcher: Any) -> bool:
        """Go to the batch after the last round's. Return False if the data has changed, so that there is none."""
        if self._is_open:
            return True
        if self._state["batches"] != self._loop.max_batches:
            return False
        now, done = self.random(), self._loop.epoch_loop.batch_progress.current.ready
        self.write_random(self._state["epoch"])
        start(fetcher)
        fetcher.fetched -= done
        rest = done - _skip_indices(fetcher, done)
        found = sum(1 for _ in islice(_batches(fetcher), rest)) == rest and not fetcher.done
        self.write_random(now)
        return found

    def random(self) -> dict[str, Any]:
        """Return the state of the process's generators and of those of the loaders."""
        return {"process": random_state.read(), "loaders": [each.get_state() for each in self._generators()]}

    def write_random(self, state: Mapping[str, Any]) -> None:
        """Set what `random` has returned."""
        random_state.write(state["process"])
        for generator, saved in zip(self._generators(), state["loaders"], strict=False):
            generator.set_state(saved)

    def read(self) -> dict[str, Any]:
        """Return the state at the end of a round."""
        return {**self._state, "end": self.random(), "batches": self._loop.max_batches}

    def leave_open(self) -> OpenData:
        """Take the loaders from the trainer, which would close them."""
        loop, loaders = self._loop, self._loop._combined_loader
        fetcher, loop._data_fetcher = loop._data_fetcher, None
        fetcher._start_profiler = fetcher._stop_profiler = nothing  # they are methods of the trainer's loop
        instance = loop._data_source.instance
        source = weakref.ref(instance) if loop._data_source.is_module() else lambda: instance
        return OpenData(weakref.ref(loop), source, loaders, fetcher, self._shape(loaders.flattened))

    def _take_over(self, left: OpenData) -> None:
        self._loop._combined_loader, self._loop._data_fetcher, self._is_open = left.loaders, left.fetcher, True
        left.fetcher._start_profiler = self._loop.epoch_loop._on_before_fetch
        left.fetcher._stop_profiler = self._loop.epoch_loop._on_after_fetch

    def _shape(self, loaders: list[Any]) -> list[Any]:
        sizes = [(length(each), getattr(each, "batch_size", None)) for each in loaders]
        return [self._trainer.limit_train_batches, *sizes]

    def _is_same_source(self, left: OpenData) -> bool:
        """Return whether this trainer would make the loaders that it has left open."""
        source = self._loop._data_source
        if left.loop() is not self._loop:
            return False
        if left.source() is not source.instance:
            return not source.is_module() and self._are_same_streams(left, [source.instance])
        is_unchanged = not source.is_module() or any(source.instance is each for each in self._unchanged)
        return is_unchanged and left.shape == self._shape(left.loaders.flattened)

    def _are_same_streams(self, left: OpenData, loaders: list[Any]) -> bool:
        """Return whether new loaders read the streams that are still open, which may have no way back."""
        if left.fetcher.done or left.shape != self._shape(loaders):
            return False
        old, new = ([getattr(each, "dataset", None) for each in side] for side in (left.loaders.flattened, loaders))
        return all(one is other and isinstance(one, IterableDataset) for one, other in zip(old, new, strict=True))

    def _generators(self) -> list[torch.Generator]:
        found = []
        for loader in self._loop._combined_loader.flattened:
            batches = getattr(loader, "batch_sampler", None)
            for each in (loader, getattr(loader, "sampler", None), batches, getattr(batches, "sampler", None)):
                found.append(getattr(each, "generator", None))
        return list(dict.fromkeys(each for each in found if isinstance(each, torch.Generator)))


def _batches(fetcher: Any) -> Any:
    """Iterate over a fetcher without `iter`, which would start it again."""
    inner = getattr(fetcher, "iterator_wrapper", fetcher)  # if `training_step` takes `dataloader_iter`
    while (batch := next(inner, None)) is not None:
        yield batch


def _skip_indices(fetcher: Any, batches: int) -> int:
    """Skip batches without loading them, where the loader allows it. Return their number."""
    loaders = fetcher.combined_loader.flattened
    if len(loaders) > 1 or not isinstance(loaders[0], DataLoader) or fetcher.length is None:
        return 0
    iterator = fetcher.combined_loader._iterator.iterators[0]
    if isinstance(loaders[0].dataset, IterableDataset) or type(iterator).__module__ != DataLoader.__module__:
        return 0
    ordered = getattr(iterator, "_send_idx", 0)  # workers are loading these already
    skipped = sum(1 for _ in islice(iterator._sampler_iter, max(batches - ordered, 0)))
    fetcher.fetched += skipped
    return skipped
