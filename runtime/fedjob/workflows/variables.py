"""What a user's workflow remembers outside its State: globals, options, and the variables of its loop.  PURE

Those that a restart would not compute again go into the checkpoint, and are put back. A name with a dot or brackets
belongs to the module or the options; a plain name is a variable of `server`.

The interface is `ResumableCode`, which rewrites the loops of the user's file, and `Variables`, which reads and restores
the variables of one execution of that code.

They conclude only which values have changed since the file was loaded or the loop was entered, and which of them a
later round may read. If such a value cannot be stored or put back, the job warns with `StateNotSaved`, and fails at a
restart instead of continuing with another value. The position of a loop's own iterable is not saved.

This exists for workflows that rely on it. Do not extend it: what it cannot restore belongs in the workflow's `State`.
"""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum
from functools import partial
from types import CodeType, FrameType, FunctionType, MethodType, ModuleType
from typing import Any

from pydantic import BaseModel

from ..api.endings import NEW_RUN
from .fingerprints import take_fingerprint
from .round_loops import AT, ENTER, instrument
from .state_codec import NotStorable, Packer

__all__ = ["ResumableCode", "Variables"]

Place = tuple[str, Any, Callable[[Any], None]]
"""A name, its value, and what sets it."""
_GLOBAL = re.compile(r"(?P<module>.*)globals\(\)\['(?P<name>\w+)'\]")


class ResumableCode:
    """A user's file, compiled so that its loops of rounds can be entered again. tree: is changed in place."""

    def __init__(self, tree: ast.Module, file: str) -> None:
        self.loops = instrument(tree)
        self.compiled = compile(tree, file, "exec", dont_inherit=True)


class Variables:
    """The variables of one execution of a user's file. names: its globals."""

    def __init__(self, code: ResumableCode, names: dict[str, Any], options: BaseModel) -> None:
        self._loops = code.loops
        self._file = code.compiled.co_filename
        self._names = names
        self._modules = {"": names}  # their globals, by the prefix of their variables' names
        self._options = options
        self._first = {name: self._print(value) for name, value, _ in self._places()}
        self._entered: dict[int, dict[str, Any]] = {}
        self._due: dict[str, Any] = {}
        self._position: Sequence[int | None] = (None, None)
        self.given: Collection[Any] = ()  # the arguments of `server` that each process has anew
        names[ENTER] = self._enter

    def watch(self, name: str, module: ModuleType) -> None:
        """Also keep the globals of another module, from their present values on."""
        if not self._is_watched(vars(module)):
            prefix = f"{name.removeprefix('./')}: "
            self._modules[prefix] = vars(module)
            self._first |= {place: self._print(value) for place, value, _ in self._list_globals(prefix)}

    def find_module(self, variable: str) -> str:
        """Return the name of the watched module that has a variable; "" for one of the user's file."""
        prefixes = (prefix for prefix in self._modules if prefix and variable.startswith(prefix))
        return next((str(self._modules[prefix]["__name__"]) for prefix in prefixes), "")

    def _is_watched(self, names: dict[str, Any]) -> bool:
        return any(names is each for each in self._modules.values())

    def adopt(self, server: FunctionType, source: str) -> FunctionType:
        """Return a resumable copy of a `server` that another file defines at its top level. source: of that file."""
        code = server.__code__
        for node in ast.parse(source).body:
            if isinstance(node, ast.FunctionDef) and (node.name, node.lineno) == (code.co_name, code.co_firstlineno):
                node.name = "server"
                resumable = ResumableCode(ast.Module([node], []), code.co_filename)
                self._loops = resumable.loops
                self._file = code.co_filename
                server.__globals__[ENTER] = self._enter
                *_, body = (each for each in resumable.compiled.co_consts if isinstance(each, CodeType))
                copy = FunctionType(body, server.__globals__, "server", server.__defaults__)
                copy.__kwdefaults__ = server.__kwdefaults__
                return copy
        return server

    def find_foreign_loop(self, generator: Any) -> str:
        """Return the name of the function that has yielded, if its variables are out of reach; else ""."""
        while getattr(generator.gi_yieldfrom, "gi_frame", None):
            generator = generator.gi_yieldfrom
        frame = generator.gi_frame
        is_own = frame.f_globals is self._names and frame.f_code.co_filename == self._file
        is_built_in = frame.f_globals["__name__"].startswith("fedjob.")  # all of its state is in State
        return "" if is_own or is_built_in or self._number(frame) is not None else str(frame.f_code.co_qualname)

    def frame(self, generator: Any) -> FrameType | None:
        """Return the frame of `server`, or of the generator to which it has left its loop of rounds."""
        frame: FrameType | None = generator.gi_frame
        inner = generator.gi_yieldfrom
        if (
            frame
            and self._number(frame) is None
            and getattr(inner, "gi_frame", None)
            and inner.gi_frame.f_globals is self._names
        ):
            return self.frame(inner)
        return frame

    def _number(self, frame: FrameType | None) -> int | None:
        if frame is None or frame.f_code.co_filename != self._file:
            return None
        return next((k for k, loop in enumerate(self._loops) if frame.f_lineno in loop.lines), None)

    def changed(self, frame: FrameType | None) -> tuple[dict[str, Any], list[int | None], list[str]]:
        """Return the values to keep, the numbers of the loop and of its yield, and the names that cannot be put back.

        frame: at a yield, see `frame`.
        """
        kept = {name: value for name, value, _ in self._places() if self._print(value) != self._first.get(name, ())}
        number = self._number(frame)
        if frame is None or number is None:
            return kept, [None, None], []
        loop, values, entered, lost = self._loops[number], frame.f_locals, self._entered[number], []
        at = next((k for k, lines in enumerate(loop.yields) if frame.f_lineno in lines), None)
        for name, sources in loop.carried.items():
            if name not in values or any(values[name] is each for each in self.given):
                continue
            changed = self._print(values[name]) != entered.get(name, ())
            if at is None:
                lost += [name] if changed and name in entered and "state" not in sources else []
            elif changed or ("state" in sources and not self.why_not(values[name], name)):
                kept[name] = values[name]
        return kept, [number, at], lost

    def why_not(self, value: Any, name: str) -> str:
        """Return why a checkpoint cannot hold a value; "" if it can."""
        try:
            Packer(self._names).pack(value, name)
        except NotStorable as e:
            return str(e)
        return ""

    def restore(self, values: Mapping[str, Any], position: Sequence[int | None], changes: Collection[str]) -> list[str]:
        """Put values back; those of `server` when it enters their loop. Return their names.

        changes: what differs from the job that saved them; see `Loop.carried`. A variable that `server` computes from
        the State and from one of these is computed again, and an option that the job has changed takes its new value.
        """
        setters = {name: setter for name, _, setter in self._places()}
        restored = [name for name in values if name in setters and name not in changes]
        for name in restored:
            setters[name](values[name])
            if self.find_module(name):  # `start` may have changed an installed one before this execution saw it
                self._first.pop(name, None)
        for name in values.keys() - setters.keys():  # a `global` statement has created it in a round
            if (found := _GLOBAL.fullmatch(name)) and found["module"] in self._modules:
                self._modules[found["module"]].setdefault(found["name"], values[name])
        number, self._position = position[0], position
        carried = self._loops[number].carried if number is not None and number < len(self._loops) else {}
        anew = {name for name, sources in carried.items() if "state" in sources and not sources.isdisjoint(changes)}
        self._due = {name: values[name] for name in carried if name in values and name not in anew}
        return [*restored, *self._due]

    def _enter(self, number: int, values: Mapping[str, Any]) -> dict[str, Any]:
        carried = self._loops[number].carried
        self._entered[number] = {name: self._print(values[name]) for name in carried if name in values}
        if (saved_in := self._position[0]) is None or number < saved_in:
            return {}
        if number > saved_in:  # the code has skipped the loop that set them
            same = self._loops[number].function == self._loops[saved_in].function
            for name in (name for name in self._due if same and name in carried and "state" not in carried[name]):
                if self._print(self._due[name]) != self._entered[number].get(name):
                    why = f"keep it in State, and {NEW_RUN}"
                    raise NotStorable(f"cannot resume: {name} was set in a loop that is skipped now; {why}")
            return {}
        due, self._due, at, self._position = self._due, {}, self._position[1], (None, None)
        return {**due, AT: at}

    def _print(self, value: Any) -> Any:
        return take_fingerprint(value, self._names)

    def _places(self) -> Iterator[Place]:
        for name, value in {**vars(self._options), **(self._options.__pydantic_private__ or {})}.items():
            held = vars(self._options) if name in vars(self._options) else self._options.__pydantic_private__ or {}
            yield f"options.{name}", value, partial(held.__setitem__, name)
        for prefix in list(self._modules):
            yield from self._list_globals(prefix)

    def _list_globals(self, prefix: str) -> Iterator[Place]:
        names = self._modules[prefix]
        for name, value in list(names.items()):
            if not name.startswith("__"):
                for place, held, setter in self._within(
                    names, name, value, f"globals()[{name!r}]", partial(names.__setitem__, name)
                ):
                    yield prefix + place, held, setter

    def _within(
        self, names: dict[str, Any], name: str, value: Any, place: str, setter: Callable[[Any], None]
    ) -> Iterator[Place]:
        value = getattr(value, "__func__", value) if isinstance(value, staticmethod | classmethod) else value
        if isinstance(value, FunctionType):
            is_closure = "<locals>" in value.__qualname__ and not str(value.__module__).startswith("fedjob.")
            if value.__globals__ is names or is_closure:
                for part in ("__defaults__", "__kwdefaults__", "__dict__"):
                    yield f"{name}.{part}", getattr(value, part), partial(setattr, value, part)
                for free, cell in zip(value.__code__.co_freevars, value.__closure__ or (), strict=True):
                    with suppress(ValueError):  # an empty cell
                        yield f"{name}.{free}", cell.cell_contents, partial(setattr, cell, "cell_contents")
        elif isinstance(value, MethodType) and isinstance(held := getattr(value.__self__, "__dict__", None), dict):
            yield f"{name}.__self__", held, held.update
        elif isinstance(value, type):
            if (
                value.__module__ == names["__name__"]
                and value.__qualname__ == name
                and not issubclass(value, BaseModel | Enum)
            ):
                for key, each in list(vars(value).items()):
                    if not key.startswith("__") and not inspect.isdatadescriptor(each):
                        yield from self._within(
                            names, f"{name}.{key}", each, f"{name}.{key}", partial(setattr, value, key)
                        )
        elif not isinstance(value, ModuleType):
            yield place, value, setter
