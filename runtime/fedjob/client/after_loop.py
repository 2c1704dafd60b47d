"""Whether a script goes on to use its model after its loop, judged by its stack and its source.

The interface is `uses`, and `SentModule` for a model that is known only by its state dict. Hooks on the module would
tell for certain, but they would end up in pickled and compiled models, and arrays have none.

The only conclusion is that the code after the loop reads the model before anything could have replaced it, and the only
consequence is a warning. When the source is missing, or the model may have been replaced, `uses` returns False: a
warning about a correct script is worse than a missing one.

Do not extend this inspection to find more uses. Change it only to remove a false warning.
"""

from __future__ import annotations

import ast
import contextlib
import dis
import inspect
import linecache
import sysconfig
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import FrameType, FunctionType
from typing import Any
from weakref import WeakValueDictionary

from ..tensors import torch_module
from .frozen import is_dense, is_module

__all__ = ["SentModule", "uses"]

_LIBRARIES = (str(Path(__file__).parents[1]), *(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib")))
_DEPTH = 3  # as from a function to a trainer, its wrapper and the module
_PARSING = threading.Lock()  # in Python 3.11.5 to 3.11.7, parses that overlap raise SystemError (gh-106905)
_LOADING_FUNCTIONS = ("load", "load_model")  # overwrite their first argument, as `fedjob.load` does
_LOADING_METHODS = ("load", "load_state_dict", "load_weights", "set_weights", "update")  # overwrite their object
_MODE_METHODS = ("cpu", "cuda", "eval", "to", "train")  # return their module, and use none of its weights

_Function = ast.FunctionDef | ast.AsyncFunctionDef
_Loop = ast.For | ast.While


class SentModule:
    """Stands for the module whose state dict a script has offered or sent. It keeps no tensor alive."""

    def __init__(self) -> None:
        self._storages = WeakValueDictionary[int, Any]()

    def __bool__(self) -> bool:
        """Return whether any of that memory is still in use."""
        return bool(self._storages)

    def add(self, params: Any) -> None:
        """Note the memory of a state dict."""
        if isinstance(params, Mapping) and torch_module.loaded() is not None:
            self._storages.update({id(storage): storage for storage in _storages(params.values())})

    def matches(self, value: Any) -> bool:
        """Return whether a value is a module with parameters in that memory."""
        parameters = value.parameters() if is_module(value) else ()
        return any(id(storage) in self._storages for storage in _storages(parameters))


def _storages(tensors: Iterable[Any]) -> Iterator[Any]:
    with contextlib.suppress(RuntimeError):  # a device whose tensors have no storage
        yield from (each.untyped_storage() for each in tensors if is_dense(each))


def uses(model: Any) -> bool:
    """Return whether the callers' code after their loop reads the model, or an object or function that holds it."""
    search = _Search(model)
    in_loop = False
    for frame in _script_frames():
        # The file may have changed or be nested too deeply, and other code may be parsing at the same time.
        with contextlib.suppress(SyntaxError, ValueError, RecursionError, SystemError):
            body = _running_body(frame)
            in_loop = in_loop or any(isinstance(node, _Loop) for node in _statements_at(body, frame.f_lineno))
            if in_loop:
                search.follow(frame, list(_code_after(body, frame.f_lineno)))
    return search.found_use


# ------------------------------------------------------------------------------------ the code after the loop


def _script_frames() -> Iterator[FrameType]:
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_globals.get("__name__") == "__main__" or not frame.f_code.co_filename.startswith(_LIBRARIES):
            yield frame
        frame = frame.f_back


def _running_body(frame: FrameType) -> list[ast.stmt]:
    """Return the statements of the function or module that a frame runs."""
    with _PARSING:
        module = ast.parse("".join(linecache.getlines(frame.f_code.co_filename)))
    functions = [node for node in _statements_at(module.body, frame.f_lineno) if isinstance(node, _Function)]
    return functions[-1].body if functions else module.body


def _statements_at(block: list[ast.stmt], line: int) -> Iterator[ast.stmt]:
    """Yield the statements that span a line, from the outside in."""
    for statement in block:
        if _spans(statement, line):
            yield statement
            for inner in _blocks(statement):
                yield from _statements_at(inner, line)


def _code_after(block: list[ast.stmt], line: int) -> Iterator[ast.AST]:
    """Yield what a block still runs once the outermost loop around a line, or else the call in that line, has ended."""
    for position, statement in enumerate(block):
        if _spans(statement, line):
            yield from _rest_of(statement, line)
            yield from block[position + 1 :]
            return


def _rest_of(statement: ast.stmt, line: int) -> Iterator[ast.AST]:
    """Yield the parts of the running statement that are still to come."""
    if isinstance(statement, _Loop):
        yield from statement.orelse
    elif isinstance(statement, ast.Assign):
        yield from statement.targets
    elif isinstance(statement, ast.AnnAssign):
        yield statement.target
    elif isinstance(statement, ast.Return):
        yield ast.Return()
    elif isinstance(statement, ast.If | ast.With) and line < statement.body[0].lineno:
        yield from statement.body
    else:
        for inner in _blocks(statement):
            yield from _code_after(inner, line)
        if isinstance(statement, ast.Try):
            if any(_spans(each, line) for each in statement.body):
                yield from statement.orelse
            yield from statement.finalbody


def _blocks(statement: ast.stmt) -> list[list[ast.stmt]]:
    """Return the blocks of a compound statement, including those of its `except` and `case` clauses."""
    clauses = [*getattr(statement, "handlers", ()), *getattr(statement, "cases", ())]
    own = [getattr(statement, field, []) for field in ("body", "orelse", "finalbody")]
    return own + [clause.body for clause in clauses]


def _spans(statement: ast.stmt, line: int) -> bool:
    return statement.lineno <= line <= (statement.end_lineno or 0)


# ---------------------------------------------------------------------------------------- reads of the model


class _Search:
    """Follows code in the order in which it runs, until it reads the model or may have overwritten it."""

    def __init__(self, model: Any) -> None:
        self.found_use = False
        self._model = model
        self._is_overwritten = False
        self._variables: dict[str, Any] = {}  # of the frame, at the end of the loop
        self._rebound: set[str] = set()  # the variables that may have been set or deleted since
        self._defined: dict[str, _Function] = {}  # the functions that have been defined since

    def follow(self, frame: FrameType, code: Sequence[ast.AST]) -> None:
        """Follow the rest of a frame's code. Frames come from the inside out."""
        self._variables = {**frame.f_globals, **frame.f_locals}
        self._visit_block(code)
        self._rebound -= {*frame.f_code.co_varnames, *frame.f_code.co_cellvars}  # its caller has other variables

    def _visit_block(self, block: Iterable[ast.AST]) -> bool:
        """Visit nodes in order; return whether the code after them is reached."""
        for node in block:
            self._visit(node)
            if _ends_block(node):
                return False
        return True

    def _visit(self, node: ast.AST) -> None:
        match node:
            case ast.Name(id=name, ctx=ast.Store() | ast.Del()):
                self._rebound.add(name)
            case ast.Attribute(ctx=ast.Store() | ast.Del()) | ast.Subscript(ctx=ast.Store() | ast.Del()):
                if not self._is_label(node):
                    self._overwrite(self._evaluate(node, is_target=True))
            case ast.Name() | ast.Attribute() | ast.Subscript():
                self._read(node)
            case ast.AugAssign(target=target, value=value):
                self._read(target)
                self._visit(value)
            case ast.Expr(value=ast.Call() as call) if self._is_model(self._evaluate_quietly(call)):
                pass  # a statement such as `model.eval()`
            case ast.For(iter=ast.Name() as keys) if isinstance(self._evaluate(keys), Mapping):
                self._visit_block([node.target, *node.body, *node.orelse])  # the names of tensors are no weights
            case ast.Call():
                self._visit_call(node)
            case ast.If():
                self._visit_branches(node)
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                self._rebound.add(node.name)
                self._defined[node.name] = node  # its body runs when it is called, perhaps with another model
            case ast.ClassDef():
                self._visit_scope(node)
                self._rebound.add(node.name)
            case ast.Lambda() | ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
                self._visit_scope(node)
            case _:
                self._rebound.update(_names_bound_by(node))
                self._visit_block(_children(node))

    def _visit_call(self, call: ast.Call) -> None:
        """Visit a call. One that loads weights overwrites the model instead of reading it."""
        keywords = sorted(call.keywords, key=lambda keyword: keyword.arg != "model")
        arguments = [*call.args, *(keyword.value for keyword in keywords)]
        name = ast.unparse(call.func).rpartition(".")[2]
        if name in _LOADING_FUNCTIONS and arguments:
            self._overwrite(self._evaluate(arguments.pop(0)))
        elif _loads_weights(function := self._evaluate_quietly(call.func)):
            for candidate in (function, *map(self._evaluate_quietly, arguments)):
                self._overwrite(candidate)
        self._visit_block(arguments)
        if name in _LOADING_METHODS and isinstance(call.func, ast.Attribute):
            self._overwrite(self._evaluate_quietly(call.func.value))
            self._overwrite(self._evaluate(call.func.value))
        else:
            self._visit(call.func)

    def _visit_branches(self, node: ast.If) -> None:
        """Visit each branch from the same start. A variable that either may have set counts as set afterwards."""
        self._visit(node.test)
        before = self._rebound
        after = set(before)
        for branch in (node.body, node.orelse):
            self._rebound = set(before)
            if self._visit_block(branch):
                after |= self._rebound
        self._rebound = after

    def _visit_scope(self, node: ast.AST) -> None:
        """Visit a function, class or comprehension, whose own variables leave those around it as they are."""
        outside = set(self._rebound)
        self._visit_block(_children(node))
        for declaration in ast.walk(node):
            if isinstance(declaration, ast.Global | ast.Nonlocal):
                outside |= self._rebound.intersection(declaration.names)
        self._rebound = outside

    def _read(self, node: ast.AST) -> None:
        if isinstance(node, ast.Name) and node.id in self._defined:
            function = self._defined.pop(node.id)  # while it is visited, as it may call itself
            self._visit_scope(function)
            self._defined[node.id] = function
        value = self._evaluate(node)
        if type(value) is FunctionType:
            self._rebound |= _globals_of(value, "STORE_GLOBAL")
        if not self._is_overwritten and self._holds_model(value):
            self.found_use = True

    def _overwrite(self, value: Any) -> None:
        if self._holds_model(value):
            self._is_overwritten = True

    def _is_label(self, target: ast.AST) -> bool:
        """Return whether a target is an attribute or key of the model that holds no weights, such as a new one."""
        match target:
            case ast.Attribute(value=ast.Name() as owner, attr=name) if self._is_model(model := self._evaluate(owner)):
                return isinstance(_attribute_or_none(model, name), bool | str | None)
            case ast.Subscript(value=ast.Name() as owner, slice=ast.Constant(value=key)):
                model = self._evaluate(owner)
                return self._is_model(model) and isinstance(model, Mapping) and key not in model
        return False

    def _evaluate(self, node: ast.AST, *, is_target: bool = False) -> Any:
        """Return the object that an expression such as `a.b[c]` is, or is a part of; None if that is unknown."""
        match node:
            case ast.Name(id=name):
                return None if name in self._rebound else self._variables.get(name)
            case ast.Attribute(attr=name):
                owner = self._evaluate(node.value)
                if self._is_model(owner):
                    return owner
                # Any other name is a new attribute if it is set, and else a method, which may use all of its object.
                return _attributes(owner).get(name, None if is_target else owner)
            case ast.Subscript():
                self._visit(node.slice)
                return self._evaluate(node.value)
        self._visit(node)
        return None

    def _evaluate_quietly(self, node: ast.AST) -> Any:
        """Return the value of a variable, also behind calls such as `.cpu()`; else None. This counts as no read."""
        match node:
            case ast.Name():
                return self._evaluate(node)
            case ast.Call(func=ast.Attribute(value=owner, attr=method)) if method in _MODE_METHODS:
                return self._evaluate_quietly(owner)
        return None

    def _holds_model(self, value: Any, depth: int = _DEPTH) -> bool:
        if self._is_model(value):
            return True
        if depth == 0:
            return False
        if type(value) is FunctionType:
            names = _globals_of(value, "LOAD_GLOBAL") - self._rebound
            held = [value.__globals__.get(name) for name in names]
        else:
            held = list(_attributes(value).values())
        return any(self._holds_model(each, depth - 1) for each in held)

    def _is_model(self, value: Any) -> bool:
        with contextlib.suppress(Exception):  # inspecting a script's objects can raise, and this check only warns
            return value is self._model or (isinstance(self._model, SentModule) and self._model.matches(value))
        return False


def _loads_weights(function: Any) -> bool:
    """Return whether a value is a function of the script that loads weights. A bare `load` or `update` says too little."""
    if type(function) is not FunctionType:
        return False
    names = set(function.__code__.co_names)
    return names >= {"fedjob", "load"} or bool(names & {*_LOADING_FUNCTIONS, *_LOADING_METHODS} - {"load", "update"})


def _ends_block(node: ast.AST) -> bool:
    match node:
        case ast.Expr(value=ast.Call(func=function)):
            return ast.unparse(function) in ("sys.exit", "exit")
    return isinstance(node, ast.Return | ast.Raise)


def _children(node: ast.AST) -> list[ast.AST]:
    """Return the children of a node in the order in which Python evaluates them: a value before its target."""
    children = list(ast.iter_child_nodes(node))
    if isinstance(node, ast.Assign | ast.AnnAssign | ast.NamedExpr):
        return sorted(children, key=lambda child: child is not node.value)
    if isinstance(node, ast.For | ast.comprehension):
        return sorted(children, key=lambda child: child is not node.iter)
    if isinstance(node, ast.arguments):
        return sorted(children, key=lambda child: isinstance(child, ast.arg))
    return sorted(children, key=lambda child: not isinstance(child, ast.comprehension))


def _names_bound_by(node: ast.AST) -> list[str]:
    """Return the name that a parameter, import, `except` clause or pattern sets, if the node is one."""
    match node:
        case ast.arg(arg=name) | ast.alias(asname=str(name)) | ast.alias(name=name):
            return [name]
        case ast.ExceptHandler(name=str(name)) | ast.MatchAs(name=str(name)) | ast.MatchStar(name=str(name)):
            return [name]
    return []


def _globals_of(function: FunctionType, operation: str) -> set[str]:
    """Return the global variables to which a function applies an operation of the bytecode."""
    return {each.argval for each in dis.get_instructions(function) if each.opname == operation}


def _attribute_or_none(value: Any, name: str) -> Any:
    with contextlib.suppress(Exception):  # as in `_is_model`
        return getattr(value, name)
    return None


def _attributes(value: Any) -> dict[str, Any]:
    """Return the attributes of an instance. Modules, classes and fedjob's own objects count as having none."""
    with contextlib.suppress(Exception):  # as in `_is_model`
        if inspect.ismodule(value) or inspect.isclass(value) or type(value).__module__.startswith("fedjob"):
            return {}
        submodules = dict(value.named_children()) if is_module(value) else {}  # torch keeps them apart
        return {**getattr(value, "__dict__", {}), **submodules}
    return {}
