"""Optimizers and schedules from round to round: their progress is saved, their settings are the script's.

`load_state_dict` restores both, so it would undo a new learning rate or the length of a longer job. The state
therefore records what the script had built. If the script builds the same again, everything continues bit for bit.
If not, training continues as if the schedule had had the new settings from its first step.

    optimization = Optimization(module, optimizers, schedulers)  # before the first step of a round
    optimization.restore(saved)                                  # from the second round on
    optimization.follow_weights()                                # while the module holds the global model
    ...
    saved = optimization.read()
"""

from __future__ import annotations

import copy
import warnings
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any
from weakref import WeakKeyDictionary

import torch

from ..base.signatures import signature_of
from .optimizer_copy import InitialState, unwrapped
from .plain_state import is_plain, merged, same
from .weight_copies import WeightCopies

_BUILT: WeakKeyDictionary[Any, Any] = WeakKeyDictionary()  # as first seen: a trainer may use them in every round
_NOT_SETTINGS = ("params", "param_names")
_ADD_STATE = ("amsgrad", "centered", "momentum")  # switched on, they need tensors that the saved state lacks


class Optimization:
    """The optimizers of a module and their schedulers, as the script has built them.

    fresh: only the schedules continue from round to round, and the optimizers' state is not saved.
    """

    def __init__(
        self, module: Any, optimizers: Sequence[Any], schedulers: Sequence[Any], *, fresh: bool = False
    ) -> None:
        self._module, self._optimizers, self._schedulers = module, list(optimizers), list(schedulers)
        self._fresh = fresh
        self._copies = [WeightCopies(module, each, number) for number, each in enumerate(optimizers)]
        self._checksums: list[Mapping[str, Any]] = [{} for _ in optimizers]  # of the last round
        self._reset_to_old_weights: set[int] = set()  # optimizers that copied the weights when they were built
        self._reused = [_inner(each) in _BUILT for each in optimizers]
        for each, copies, is_reused in zip(optimizers, self._copies, self._reused, strict=True):
            if (fresh or copies.cannot_follow) and not is_reused:
                unwrapped(each)._fedjob_initial = InitialState(unwrapped(each), copies.weights)
        self._built = {
            "groups": [_BUILT.setdefault(_inner(each), _groups(each.param_groups)) for each in optimizers],
            "schedules": [_BUILT.setdefault(each, copy.deepcopy(_schedule(each))) for each in schedulers],
            "optimizer_types": [type(_inner(each)).__name__ for each in optimizers],
            "scheduler_types": [type(each).__name__ for each in schedulers],
        }

    def read(self) -> dict[str, Any]:
        """Return the state, under the keys `optimizers`, `schedules` and `settings`. It shares their tensors."""
        names = self._names()
        return {
            "optimizers": [{} if self._fresh else each.state_dict() for each in self._optimizers],
            "schedules": [_schedule(each) for each in self._schedulers],
            "settings": {
                **self._built,
                "names": [_members(each, names) for each in self._optimizers],
                "factors": [_factors(each) for each in self._schedulers],
                "rates": [_groups(_rates(each.param_groups)) for each in self._optimizers],
                "checksums": [each.read_checksums() for each in self._copies],
            },
        }

    def restore(self, saved: Mapping[str, Any]) -> list[str]:
        """Continue from what `read` has returned. Return a sentence for each part that has to start afresh.

        The optimizers take over the tensors of `saved`.
        """
        before = self._upgrade_settings(saved)
        afresh = []
        if len(saved["optimizers"]) != len(self._optimizers):
            counts = f"{len(self._optimizers)} optimizers instead of {len(saved['optimizers'])}"
            return [f"the script has {counts}, so optimizers and schedules start afresh"]
        if len(saved["schedules"]) < len(self._schedulers):
            afresh.append("the script has a new learning rate schedule, which starts at its first step")
        self._checksums = list(before["checksums"])
        for number in range(len(self._optimizers)):
            if why := self._restore_optimizer(number, saved["optimizers"][number], before):
                afresh.append(why)
            self._restore_schedules(number, saved["schedules"], before)
        return afresh

    def follow_weights(self) -> None:
        """Write the module's weights into the optimizers' own copies of them, such as master weights."""
        for copies, checksums in zip(self._copies, self._checksums, strict=True):
            copies.follow_weights(checksums)

    def find_risks(self) -> list[str]:
        """Return a sentence for each optimizer whose copy of the weights may overwrite the next global model."""
        found = []
        for number, (optimizer, copies) in enumerate(zip(self._optimizers, self._copies, strict=True)):
            continues = self._reused[number] or not self._fresh
            if number in self._reset_to_old_weights or (continues and copies.has_unchecked_copy()):
                found.append(
                    f"the optimizer {type(unwrapped(optimizer)).__name__} holds a copy of the weights, which may "
                    "overwrite the global model; let the trainer create the optimizer, and use "
                    "fedjob.patch(trainer, fresh_optimizer=True)"
                )
        return found

    def _upgrade_settings(self, saved: Mapping[str, Any]) -> dict[str, Any]:
        """Return the settings of a state of any release. Those of the script apply to one of fedjob 0.2, which has none."""
        if "rates" in saved.get("settings", {}):
            return dict(saved["settings"])
        rates = [_rates(each.get("param_groups", ())) for each in saved["optimizers"]]
        added = {"rates": rates, "checksums": self._checksums}
        if "settings" in saved:
            return {**saved["settings"], **added}
        groups = [_groups(each["param_groups"]) for each in saved["optimizers"]]
        for old, new in zip(groups, self._built["groups"], strict=False):
            for group, built in zip(old, new, strict=False):
                if not all(map(_replays, self._schedulers)):  # the rate is progress then, as on a plateau
                    group["lr"] = built["lr"]
        names = [_members(each, self._names()) for each in self._optimizers]
        return {**self._built, **added, "groups": groups, "names": names, "factors": None}

    def _names(self) -> dict[int, str]:
        return {id(value): name.replace("_orig_mod.", "") for name, value in self._module.named_parameters()}

    def _restore_optimizer(self, number: int, saved: Mapping[str, Any], before: Mapping[str, Any]) -> str | None:
        """Load an optimizer's state, or only its learning rates. Return why it starts afresh unasked, if it does."""
        optimizer, copies = self._optimizers[number], self._copies[number]
        old, new = before["groups"][number], self._built["groups"][number]
        name = self._built["optimizer_types"][number]
        misfit = f"the saved state of the optimizer does not fit the script's {name}, which starts afresh"
        if before["optimizer_types"][number] != name:
            _clear_state(optimizer)
            return None if self._fresh else misfit
        if len(old) == len(new):
            self._add_groups(optimizer, before["names"][number][len(old) :], self._names())
            copies.examine()

        if self._fresh or not saved:
            self._restart(number, before)
            return None
        if copies.cannot_follow and copies.were_replaced(self._checksums[number]):
            self._restart(number, before)
            return (
                f"the optimizer {type(unwrapped(optimizer)).__name__} starts afresh in each round, because its state "
                "would pull the global model back to this site's earlier weights; confirm this with "
                "fedjob.patch(trainer, fresh_optimizer=True), or use another optimizer"
            )
        _clear_state(optimizer)  # or the device holds the state twice while it loads
        if not saved.keys() >= {"state", "param_groups"}:  # a wrapper with a format of its own
            optimizer.load_state_dict(saved)
            return None
        return None if self._load_state(number, saved, before) else misfit

    def _restart(self, number: int, before: Mapping[str, Any]) -> None:
        """Leave an optimizer as the script has built it, except for the values that schedules have set."""
        optimizer, old, new = self._optimizers[number], before["groups"][number], self._built["groups"][number]
        self._checksums[number] = {}
        if self._reused[number] and (initial := vars(unwrapped(optimizer)).get("_fedjob_initial")):
            initial.restore()
            if self._copies[number].cannot_follow and initial.may_hold_weights:
                self._reset_to_old_weights.add(number)
        elif self._reused[number]:  # an earlier trainer of this process has let it continue
            _clear_state(optimizer)
        if len(old) != len(new):
            return
        rates = before["rates"][number]
        old, new = _rates(old), _rates(new)
        for at, (group, values) in enumerate(zip(optimizer.param_groups, rates, strict=False)):
            group.update(copy.deepcopy(_group(values, old[at], new[at]) if at < len(new) else values))

    def _load_state(self, number: int, saved: Mapping[str, Any], before: Mapping[str, Any]) -> bool:
        """Load the state of each parameter by its name, and the groups' values. Return whether the state fits."""
        optimizer, old, new = self._optimizers[number], before["groups"][number], self._built["groups"][number]
        names, members = self._names(), before["names"][number]
        groups, fits = optimizer.state_dict()["param_groups"], True
        for at, (group, values) in enumerate(zip(groups, _groups(saved["param_groups"]), strict=False)):
            if len(old) == len(new):
                group.update(_group(values, old[at], new[at]) if at < len(new) else values)
            fits &= not any(group.get(key) and not values.get(key) for key in _ADD_STATE)
        state = saved["state"] if fits else {}
        if not _same_members(now := _members(optimizer, names), members):
            was, moved = _indices(members, saved["param_groups"]), _indices(now, groups)
            state = {moved[name]: state[at] for name, at in was.items() if name in moved and at in state}
        optimizer.load_state_dict({**saved, "state": state, "param_groups": groups})
        return fits

    def _add_groups(self, optimizer: Any, added: Sequence[Sequence[str]], names: Mapping[int, str]) -> None:
        """Add the groups that training had added, as it does when it unfreezes layers."""
        parameters = {names[id(each)]: each for each in self._module.parameters()}
        present = {name for group in _members(optimizer, names) for name in group}
        for group in added:
            if present.isdisjoint(group) and parameters.keys() >= set(group):
                optimizer.add_param_group({"params": [parameters[name] for name in group]})

    def _restore_schedules(self, number: int, saved: Sequence[Any], before: Mapping[str, Any]) -> None:
        """Restore the schedulers of an optimizer; if a setting has changed, take their steps again."""
        optimizer, built = self._optimizers[number], self._built
        changed = not same(_rates(before["groups"][number]), _rates(built["groups"][number]))
        replaced = before["scheduler_types"] != built["scheduler_types"]
        changed |= replaced or before["factors"] is None
        steps = {}
        for at, scheduler in enumerate(self._schedulers[: len(saved)]):
            if _inner(getattr(scheduler, "optimizer", self._optimizers[0])) is not _inner(optimizer):
                continue
            if before["scheduler_types"][at] == built["scheduler_types"][at]:
                _load(scheduler, merged(saved[at], before["schedules"][at], built["schedules"][at]))
                changed = changed or not same(before["schedules"][at], built["schedules"][at])
                changed = changed or not same(before["factors"][at], _factors(scheduler))
            if _replays(scheduler):
                steps[at] = _position(saved[at]) - _position(built["schedules"][at])
        if replaced or (changed and steps):
            self._replay(_inner(optimizer), built["groups"][number], steps)

    def _replay(self, optimizer: Any, groups: Sequence[Mapping[str, Any]], steps: Mapping[int, int]) -> None:
        """Step schedulers from their start. Most derive each rate from the one before, so there is no shortcut."""
        whole, optimizer.param_groups = optimizer.param_groups, optimizer.param_groups[: len(groups)]
        for group, values in zip(whole, groups, strict=False):
            group.update(copy.deepcopy(values))
        for at in steps:
            _load(self._schedulers[at], copy.deepcopy(self._built["schedules"][at]))
        longest = max(steps.values(), default=0)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # about a step of the scheduler without one of the optimizer
            for step in range(longest):
                for at, count in steps.items():
                    if (step + 1) * count // longest > step * count // longest:
                        self._schedulers[at].step()
        optimizer.param_groups = whole


def _inner(optimizer: Any) -> Any:
    """Return the optimizer inside the wrapper of accelerate or Lightning."""
    wrapped = vars(optimizer).get("optimizer") if type(optimizer).__name__ == "AcceleratedOptimizer" else None
    wrapped = vars(optimizer).get("_optimizer", wrapped)
    return optimizer if wrapped is None else _inner(wrapped)


def _clear_state(optimizer: Any) -> None:
    """Empty the state that `load_state_dict` replaces. A wrapper may keep its own outside the state dict."""
    inner = _inner(optimizer)
    if type(inner).state_dict is torch.optim.Optimizer.state_dict:
        inner.state.clear()


def _groups(groups: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return a copy of the values of parameter groups."""
    return [
        {key: copy.deepcopy(value) for key, value in group.items() if key not in _NOT_SETTINGS and is_plain(value)}
        for group in groups
    ]


def _group(saved: dict[str, Any], old: Mapping[str, Any], new: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of a group under new settings. A new rate keeps the cuts that training has made."""
    values: dict[str, Any] = merged(saved, old, new)
    if old.get("lr") and not same(old["lr"], new.get("lr")) and not same(old["lr"], saved["lr"]):
        values["lr"] = new["lr"] * (saved["lr"] / old["lr"])
    return values


def _rates(groups: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the values of groups that schedulers read or write."""
    scheduled = ("lr", "momentum", "betas")
    return [{key: value for key, value in group.items() if key.endswith(scheduled)} for group in groups]


def _members(optimizer: Any, names: Mapping[int, str]) -> list[list[str]]:
    """Return the names of the parameters in each group; the position stands for one outside the module."""
    return [
        [names.get(id(each), f"{number}:{at}") for at, each in enumerate(group["params"])]
        for number, group in enumerate(optimizer.param_groups)
    ]


def _same_members(one: Sequence[Sequence[str]], other: Sequence[Sequence[str]]) -> bool:
    """Return whether groups match. A position matches any name: after a forward pass, FSDP hides its parameters."""
    if list(map(len, one)) != list(map(len, other)):
        return False
    pairs = zip(chain.from_iterable(one), chain.from_iterable(other), strict=True)
    return all(first == second or ":" in first + second for first, second in pairs)


def _indices(members: Sequence[Sequence[str]], groups: Sequence[Mapping[str, Any]]) -> dict[str, int]:
    """Return the key of each parameter in an optimizer's state dict."""
    return {
        name: at
        for names, group in zip(members, groups, strict=True)
        for name, at in zip(names, group["params"], strict=True)
    }


def _schedule(scheduler: Any) -> dict[str, Any]:
    """Return a scheduler's state, with that of the schedulers that it holds, and without its functions."""
    return _without_objects(scheduler.state_dict())


def _without_objects(state: Mapping[str, Any]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key, value in state.items():
        if _is_scheduler(value):
            found[key] = _schedule(value)
        elif key == "_schedulers" and all(isinstance(each, dict) for each in value):
            found[key] = [_without_objects(each) for each in value]
        elif key == "lr_lambdas":
            found[key] = [each and _without_objects(each) for each in value]
        elif is_plain(value):
            found[key] = value
    return found


def _is_scheduler(value: Any) -> bool:
    return isinstance(value, torch.optim.lr_scheduler.LRScheduler)


def _load(scheduler: Any, state: Mapping[str, Any]) -> None:
    held = {key: value for key, value in vars(scheduler).items() if _is_scheduler(value) and key in state}
    for key, each in held.items():
        _load(each, state[key])
    scheduler.load_state_dict({**state, **held})


def _factors(scheduler: Any) -> list[float]:
    """Return what a scheduler's functions give for its current step: their settings are in no state dict."""
    found = [each for inner in getattr(scheduler, "_schedulers", ()) for each in _factors(inner)]
    if hasattr(scheduler, "lr_lambdas") and scheduler.last_epoch > 0:
        found += [float(each(scheduler.last_epoch)) for each in scheduler.lr_lambdas]
    return found


def _replays(scheduler: Any) -> bool:
    """Return whether a scheduler's rates follow from the number of its steps, and not from metrics."""
    arguments = signature_of(scheduler.step).parameters
    return _is_scheduler(scheduler) and arguments.keys() <= {"epoch", "args", "kwargs"}


def _position(state: Mapping[str, Any]) -> int:
    """Return the number of steps that a scheduler has taken."""
    if "last_epoch" in state:
        return int(state["last_epoch"])
    return max(map(_position, state.get("_schedulers", ())), default=0)
