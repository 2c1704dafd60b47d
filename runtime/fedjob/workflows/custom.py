"""A user's own workflow or aggregator: the text of a Python file, made to look like a module of this package.

The file defines `server(peers, state, workflow, options)` or `aggregate(model, updates, options)`, and may define
`Options`, `State` with `start(model)`, `TASK_KINDS`, `STATELESS` and `client(peers, options)`.
"""

from __future__ import annotations

import ast
import hashlib
import inspect
import json
import linecache
import sys
import traceback
from collections.abc import Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, is_dataclass, replace
from functools import cache, partial
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

from pydantic import BaseModel, ValidationError

from ..api.endings import NEW_RUN
from ..api.limits import SENTENCE
from ..api.v1alpha1.workflows.custom import FileWorkflow
from ..base.signatures import signature_of
from ..base.text.sanitize import one_line
from ..errors import JobFailed
from ..tensors.dtypes import FLOATS
from ..tensors.safetensors import Layout, difference_between
from ..tensors.tree import LazyTree, Tree, with_layout
from . import fedavg, finite
from .evaluation import final_evaluation
from .extension_modules import ExtensionModules
from .peers import ServerPeers, SitePeers, Train
from .siblings import SIBLINGS, Siblings
from .state_codec import NotStorable, Packer, Unpacker, as_lazy, rebuilt
from .updates import ask_sample, task_kinds
from .user_peers import UserPeers
from .variables import ResumableCode, Variables

REASON = "WorkflowFailed"
_BYTE_ORDER_MARK = "\ufeff"
_SIGNATURES = {
    "aggregate": ("model", "updates", "options"),
    "server": ("peers", "state", "workflow", "options"),
    "start": ("model",),
    "client": ("peers", "options"),
}


class _NoOptions(BaseModel):
    """Options of a file that defines none."""


@dataclass(frozen=True)
class Saved:
    """A user's State and variables as a checkpoint holds them. fedjob_values: JSON, see `state_codec`."""

    round: int
    model: Tree
    fedjob_trees: tuple[Tree, ...]
    fedjob_values: Mapping[str, Any]


class UserWorkflow:
    """A user's file. code: its text. siblings: the files that it imports, by path.

    Raises JobFailed if the file or its options are invalid.
    """

    State = Saved

    def __init__(self, workflow: FileWorkflow, code: str, siblings: Mapping[str, str]) -> None:
        code = code.removeprefix(_BYTE_ORDER_MARK)
        siblings = {path: text.removeprefix(_BYTE_ORDER_MARK) for path, text in siblings.items()}
        for path, text in siblings.items():  # also those that only a later round imports
            _parse(path, text)
        self._run = partial(_Execution, workflow, code, siblings)
        self._first = self._run()
        self.TASK_KINDS = {**fedavg.TASK_KINDS, **self._first.parts.get("TASK_KINDS", {})}
        if not workflow.traits.runs_user_code:
            self.TASK_KINDS = task_kinds()
            for name in sorted(self._first.parts.keys() & {"server", "client", "TASK_KINDS"}):
                why = f"defines {name}, expected only aggregate and Options for {workflow.type}; use the type Custom"
                raise _invalid(workflow.file, why)

    def start(self, model: Tree) -> Saved:
        """Return the state before the first round. Raises JobFailed."""
        execution = self._run()
        with execution.packages.following_imports():
            return execution.start(as_lazy(model))

    def server(self, peers: ServerPeers, s: Saved, w: FileWorkflow) -> Iterator[Saved]:
        """Yield the state after each round, and after the final evaluation if any. Raises JobFailed."""
        if s.round < w.rounds:
            execution = self._run()  # from the checkpoint alone, as after a restart
            with execution.packages.following_imports():
                s = yield from execution.rounds(peers, s, w)
        yield from final_evaluation(peers, s, w.rounds, w.options)

    def client(self, peers: SitePeers) -> None:
        """Start what the user's workflow does at a site, if anything."""
        if "client" in self._first.parts:
            self._first.parts["client"](peers, self._first.options)


class _Execution:
    """The file as a new module, with its own globals and options."""

    def __init__(self, workflow: FileWorkflow, code: str, siblings: Mapping[str, str]) -> None:
        self._file = workflow.file
        self._sources = siblings
        resumable = _compiled(workflow.file, code)
        digest = hashlib.sha256("\0".join((code, *siblings.values())).encode()).hexdigest()
        module = ModuleType(f"custom_{digest}")
        self._siblings = Siblings(module, workflow.file, siblings)
        self.parts = _parts(workflow.file, module, resumable.compiled)
        self.options = _options(self.parts.get("Options", _NoOptions), workflow)
        self._state = self.parts.get("State", fedavg.State)
        self._variables = Variables(resumable, self.parts, self.options)
        self._watch_siblings()
        stateless = [*self.parts.get("STATELESS", ()), *self._siblings.list_names()]
        self.packages = ExtensionModules([code, *siblings.values()], stateless, self._variables.watch)
        self._inputs: dict[str, Any] = {"code": digest}
        self._inputs |= {f"options.{name}": repr(value) for name, value in self._given_options(workflow).items()}

    def _watch_siblings(self) -> None:
        """Keep the globals of the job's other files."""
        for name, module in self._siblings.modules.items():
            self._variables.watch(name, module)
        self._siblings.on_import = self._variables.watch

    def _find_server(self) -> Any:
        """Return the generator of the rounds. One from another file becomes resumable, as those of this file are."""
        server = self.parts.get("server", self._aggregating)
        is_foreign = isinstance(server, FunctionType) and server.__globals__ is not self.parts
        if not is_foreign or server.__module__.startswith("fedjob."):
            return server
        file = server.__code__.co_filename
        source = self._sources.get(file) or "".join(linecache.getlines(file, server.__globals__))
        return self._variables.adopt(server, source)

    def _given_options(self, workflow: FileWorkflow) -> dict[str, Any]:
        names = {field.alias or name: name for name, field in type(self.options).model_fields.items()}
        return {names.get(key, key): value for key, value in workflow.custom_options.items()}

    def start(self, model: Tree) -> Saved:
        state = self.parts.get("start", fedavg.start)(model)
        if not isinstance(state, self._state) or state.round != 0:
            raise _invalid(self._place("start"), "start did not return a State with round=0")
        finite.watch(state.model, model)
        return self._saved(state, None)

    def rounds(self, server: ServerPeers, saved: Saved, w: FileWorkflow) -> Generator[Saved, None, Saved]:
        peers = UserPeers(server)
        self._inputs |= {"peers": list(peers.clients), "rounds": w.rounds}
        self._variables.given = (peers, w, self.options)
        run_rounds = self._find_server()  # first, as the saved variables belong to its loops
        state = self._restored(saved, server)
        states = run_rounds(peers, state, w, self.options)
        before = state.model
        del state
        for done in range(saved.round + 1, w.rounds + 1):
            peers.begin_round(before)
            state = next(states, None)
            frame = self._variables.frame(states) if "server" in self.parts else None
            place = f"{frame.f_code.co_filename}:{frame.f_lineno}" if frame else self._place("aggregate", "server")
            if not isinstance(state, self._state) or state.round != done:
                raise _invalid(place, f"server did not yield a State with round={done}, expected one after each round")
            if function := self._variables.find_foreign_loop(states):
                fix = "import the function with the loop of rounds under the name server, or move the loop to this file"
                raise _invalid(self._file, f"a restart would lose the variables of {function}(); {fix}")
            before = _checked(state.model, before, peers.layouts, place)
            object.__setattr__(state, "model", before)
            saved = self._saved(state, frame, place)
            for why in saved.fedjob_values["lost"]:
                server.warn("StateNotSaved", f"{self._file}: {why}; the job fails if its server restarts")
            if done == w.rounds and not saved.fedjob_trees:  # nothing runs after the last yield
                peers.report_unused(self._file)
            yield saved
            peers.report_unused(self._file)  # only now, as trees are read when they are written
        return saved

    def _aggregating(self, peers: ServerPeers, s: Any, w: FileWorkflow, options: BaseModel) -> Iterator[Any]:
        """Run FedAvg with the user's function in place of the mean."""
        for t in range(s.round, w.rounds):
            updates = ask_sample(peers, w, Train(round=t, params=s.model))
            s = fedavg.State(t + 1, self.parts["aggregate"](s.model, updates, options))
            yield s

    def _place(self, *functions: str) -> str:
        """Return the file, with the line of the first of these functions that it defines."""
        codes = (getattr(self.parts.get(name), "__code__", None) for name in functions)
        return next(
            (f"{self._file}:{c.co_firstlineno}" for c in codes if c and c.co_filename == self._file), self._file
        )

    def _saved(self, state: Any, frame: FrameType | None, place: str = "") -> Saved:
        packer = Packer(self.parts)
        try:
            packer.pack(state.model, "State.model")
            packed = packer.pack(state, "State")
        except NotStorable as e:
            raise _invalid(place or self._place("start"), f"{e}; keep trees, arrays, numbers or text") from None
        kept, position, stuck = self._variables.changed(frame)
        unstorable = {name: why for name, value in kept.items() if (why := self._variables.why_not(value, name))}
        lost = [why + self.packages.advise(self._variables.find_module(name)) for name, why in unstorable.items()]
        lost += [f"{name} changes between rounds, outside State" for name in stuck]
        variables = [[name, packer.pack(value, name)] for name, value in kept.items() if name not in unstorable]
        values = {"state": packed, "variables": variables, "position": position, "lost": lost, "inputs": self._inputs}
        if self._siblings.modules:
            values["modules"] = list(self._siblings.modules)
        if installed := self.packages.names & set(map(self._variables.find_module, kept)):
            values["installed"] = sorted(installed)
        trees = tuple(packer.trees[hasattr(state.model, "layout") :])
        return Saved(round=state.round, model=state.model, fedjob_trees=trees, fedjob_values=values)

    def _restored(self, saved: Saved, peers: ServerPeers) -> Any:
        values = saved.fedjob_values
        has_tree = hasattr(saved.model, "layout")
        if lost := values.get("lost"):
            raise JobFailed(REASON, f"{self._file}: cannot resume: {lost[0]}; keep its value in State, and {NEW_RUN}")
        self._siblings.import_again(values.get("modules", ()))
        self.packages.import_again(values.get("installed", ()))
        unpacker = Unpacker(self.parts, [saved.model, *saved.fedjob_trees] if has_tree else saved.fedjob_trees)
        try:
            model = unpacker.unpack(["tree", 0] if has_tree else Packer({}).pack(saved.model, "model"))
            if "earlier" in values:  # only the arguments of State are known; see `legacy`
                return self._state(round=saved.round, model=model, **unpacker.unpack(values["earlier"]))
            state = unpacker.unpack(values["state"])
            variables = {name: unpacker.unpack(packed) for name, packed in values["variables"]}
            if not isinstance(state, self._state):  # an aggregator has become a whole workflow, or the reverse
                state = rebuilt(self._state, {f.name: getattr(state, f.name) for f in fields(state)})
        except (NotStorable, TypeError) as e:
            raise _invalid(self._file, f"the checkpoint does not fit this file: {e}") from e
        old = {"peers": self._inputs["peers"], "rounds": self._inputs["rounds"], **values["inputs"]}
        changes = {name for name in old.keys() | self._inputs.keys() if old.get(name) != self._inputs.get(name)}
        changes |= {"options" for name in changes if name.startswith("options.")}
        restored = self._variables.restore(variables, values["position"], changes)
        if "code" in changes:
            peers.warn("WorkflowChanged", f"{self._file} has changed; it applies from round {saved.round + 1} on")
        apart = [name for name in restored if variables[name] is not state]
        if apart and changes & {"code", "options"}:
            why = "continue from the checkpoint, whatever the changed file or options would start them with"
            peers.warn("WorkflowChanged", f"{self._file}: {', '.join(apart)} {why}")
        object.__setattr__(state, "round", saved.round)  # the runner does not count a final evaluation
        return state


def _checked(model: Any, before: Any, returned: Sequence[Layout], place: str) -> Tree:
    """Return a round's new model, in the form of the one before. returned: forms that sites have sent, and so expect."""
    if not hasattr(model, "layout"):
        raise _invalid(place, f"the new model is a {type(model).__name__}, expected a Tree, as mean and combine return")
    if not hasattr(before, "layout") or model is before:
        return as_lazy(model)
    tree, expected = as_lazy(model), before.layout
    if tree.layout is not expected and all(tree.layout is not layout for layout in returned):
        floats = {spec.name: spec.dtype for spec in expected.specs if spec.dtype in FLOATS}
        alike = [replace(s, dtype=floats.get(s.name, s.dtype)) if s.dtype in FLOATS else s for s in tree.layout.specs]
        if why := difference_between(expected, Layout(tuple(alike))):
            raise _invalid(place, f"the new model differs from the one that sites train: {why}")
        source = with_layout(LazyTree(tree.layout, tree.compute, tree.stored), expected)
        tree.layout, tree.compute, tree.stored = expected, source.read, None
        tree.fill = None  # it checks the range of the former dtypes
    finite.watch(tree, before, f"{place}: the workflow")
    return tree


def located(error: BaseException, file: str) -> str:
    """Return an exception in one line, after the last line of the user's files that it passed."""
    place = file
    for frame, line in traceback.walk_tb(error.__traceback__):
        if frame.f_code.co_filename == file or SIBLINGS in frame.f_globals:
            place = f"{frame.f_code.co_filename}:{line}"
    text = f"{place}: {type(error).__name__}: {error}"
    if isinstance(error, ModuleNotFoundError):
        text += "; add that file to the job, or install the package (on a cluster, in the hub's serverImage)"
    return one_line(text, SENTENCE.value)


def _invalid(place: str, why: str) -> JobFailed:
    return JobFailed(REASON, f"{place}: {why}")


@cache
def _compiled(file: str, code: str) -> ResumableCode:
    """Check and compile the file."""
    return ResumableCode(_parse(file, code), file)


def _parse(file: str, code: str) -> ast.Module:
    """Return the syntax tree of a file. Raises JobFailed unless it compiles."""
    try:
        tree = ast.parse(code)
        compile(tree, file, "exec", dont_inherit=True)
    except SyntaxError as e:
        raise _invalid(f"{file}:{e.lineno}", f"SyntaxError: {e.msg}") from e
    return tree


def _parts(file: str, module: ModuleType, compiled: CodeType) -> dict[str, Any]:
    """Run the file; return what it defines."""
    sys.modules[module.__name__] = module  # where dataclasses and pydantic look up annotations
    try:
        exec(compiled, vars(module))
    except (Exception, SystemExit) as e:
        raise JobFailed(REASON, located(e, file)) from e
    for why in _misfits(vars(module)):
        raise _invalid(file, why)
    return vars(module)


def _misfits(parts: Mapping[str, Any]) -> Iterator[str]:
    """Yield which parts are missing or have the wrong form."""
    written = {name: f"{name}({', '.join(arguments)})" for name, arguments in _SIGNATURES.items()}
    if ("server" in parts) == ("aggregate" in parts):
        yield f"expected exactly one of the functions {written['aggregate']} and {written['server']}"
    for name in sorted(_SIGNATURES.keys() & parts.keys()):
        try:
            signature_of(parts[name]).bind(*_SIGNATURES[name])
        except TypeError:
            yield f"expected {name} to be a function {written[name]}"
    if "server" in parts and not inspect.isgeneratorfunction(parts["server"]):
        yield "server has no yield, expected it to yield a State after each round"
    if not ("server" in parts) == ("State" in parts) == ("start" in parts):
        yield f"expected all of server, State and {written['start']}, or only aggregate"
    state, options = parts.get("State", fedavg.State), parts.get("Options", _NoOptions)
    if not (is_dataclass(state) and {"round", "model"} <= {field.name for field in fields(state)}):
        yield "expected State to be a dataclass with the fields round and model"
    if not (isinstance(options, type) and issubclass(options, BaseModel)):
        yield "expected Options to be a subclass of pydantic.BaseModel"
    if not isinstance(parts.get("STATELESS", ()), list | tuple | set):
        yield "expected STATELESS to be a list of package names"
    if not isinstance(parts.get("TASK_KINDS", {}), Mapping):
        yield "expected TASK_KINDS to be a result of fedjob.model.task_kinds.table"


def _options(kind: type[BaseModel], workflow: FileWorkflow) -> BaseModel:
    try:
        return kind.model_validate_json(json.dumps(workflow.custom_options), extra="forbid")
    except ValidationError as e:
        wrong = e.errors()[0]
        field = ".".join(map(str, ("spec.workflow.customOptions", *wrong["loc"])))
        where = "define or import a class Options in" if kind is _NoOptions else "class Options of"
        raise _invalid(field, f"{wrong['msg']} ({where} {workflow.file})") from e
    except Exception as e:  # from the user's validator
        raise JobFailed(REASON, located(e, workflow.file)) from e
