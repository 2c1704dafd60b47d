"""`prepare_data`, `setup` and `teardown` of modules and data modules: once, as in one long `fit`.

Lightning calls them in each `fit` and `validate`, so a split that `setup` draws would change from round to round, and
the model would be scored on data that it was trained on. Where a hook has to run again (for `test`, for a new object,
in a new process), it gets the random numbers of its first call.
"""

from __future__ import annotations

import weakref
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import torch

from ...base.files import atomic_writer, exists
from .. import random_state
from ..patches import Patches, nothing
from .classes import overrides

_SCALARS = (bool, int, float, str, type(None))
_SERVED_BY = {"validate": "fit"}  # a round is scored on the validation data of its training


@dataclass
class _Owner:
    """A module or data module. stage: the one that it is set up for. attributes: as the last call left them.

    due: the object itself while its own `teardown` is still to be called; otherwise the script may drop it.
    """

    value: weakref.ref[Any]
    due: Any = None
    prepared: bool = False
    stage: Any = None
    attributes: dict[str, Any] = field(default_factory=dict)
    random: dict[str, Any] = field(default_factory=dict)  # hook -> the generators after it

    def tear_down(self) -> None:
        if self.due is not None:
            type(self.due).teardown(self.due, stage=self.stage)
        self.stage = self.due = None


class SetupHooks:
    """The hooks of one process. file: keeps the random numbers of the first calls."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._random: dict[str, Any] = torch.load(file, map_location="cpu", weights_only=True) if exists(file) else {}
        self._owners: dict[str, _Owner] = {}

    def steer(self, trainer: Any, until_set_up: Patches, until_end: Patches) -> list[Any]:
        """Steer the hooks in one call of a trainer. Return the objects that are as its last call left them."""
        unchanged = []
        for role, value in (("data", trainer.datamodule), ("module", trainer.lightning_module)):
            if value is None:
                continue
            owner = self._owners.get(role)
            if owner is None or owner.value() is not value:
                if owner is not None:
                    owner.tear_down()
                owner = self._owners[role] = _Owner(weakref.ref(value))
            elif _differ(owner.attributes, _attributes(value)):  # the script has changed it, to some end
                owner.tear_down()
            else:
                unchanged.append(value)
            if overrides(value, "prepare_data"):
                until_set_up.wrap(value, "prepare_data", partial(self._prepare_data, role))
            if overrides(value, "setup") or overrides(value, "teardown"):
                until_set_up.wrap(value, "setup", partial(self._setup, role, overrides(value, "teardown")))
                until_end.set(value, "teardown", nothing)
            until_end.callback(_remember, owner)
        return unchanged

    def tear_down(self) -> None:
        """Call the `teardown` hooks that are due."""
        for owner in self._owners.values():
            owner.tear_down()

    def _prepare_data(self, role: str, prepare_data: Any) -> None:
        owner = self._owners[role]
        self._call(role, "prepare_data", None if owner.prepared else prepare_data)
        owner.prepared = True

    def _setup(self, role: str, has_teardown: bool, setup: Any, stage: Any) -> None:
        owner = self._owners[role]
        if owner.stage is not None and owner.stage in (stage, _SERVED_BY.get(stage.value)):
            return self._call(role, "setup", None)
        owner.tear_down()
        self._call(role, "setup", partial(setup, stage=stage))
        owner.stage = stage
        owner.due = owner.value() if has_teardown else None
        return None

    def _call(self, role: str, name: str, hook: Any) -> None:
        """Call a hook, or only draw the random numbers that it drew."""
        owner, key = self._owners[role], f"{role}.{name}"
        if hook is None:
            return random_state.write(owner.random[name])
        if key not in self._random:
            self._random[key] = random_state.read()
            self._file.parent.mkdir(parents=True, exist_ok=True)
            with atomic_writer(self._file) as file:
                torch.save(self._random, file)
        random_state.write(self._random[key])
        hook()
        owner.random[name] = random_state.read()
        return None


def _remember(owner: _Owner) -> None:
    owner.attributes = _attributes(owner.value())


def _attributes(value: Any) -> dict[str, Any]:
    own = {name: each for name, each in vars(value).items() if name not in ("trainer", "training", "log", "log_dict")}
    own = {name: each for name, each in own.items() if not name.startswith("_") and not callable(each)}
    return own | {f"hparams.{name}": each for name, each in dict(value.hparams).items()}


def _differ(one: dict[str, Any], other: dict[str, Any]) -> bool:
    return one.keys() != other.keys() or any(
        value is not other[name] and not (type(value) is type(other[name]) in _SCALARS and value == other[name])
        for name, value in one.items()
    )
