"""The loops of a user's `server` that yield: the variables that they carry between rounds, and a way back in.  PURE

Python cannot restore a generator. So each such loop is compiled as::

    items = <what the loop iterates over>
    for saved in [ENTER(<number of the loop>, locals())]:
        if "m" in saved: m = saved["m"]          # for each carried variable
        if saved.get(AT) == 0: <what follows the first yield in the loop's body>
    else:
        for t in items: <the body, unchanged>

Only `variables` imports this module, and states the limits of both.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass

ENTER, AT = "__fedjob_enter__", "<yield>"
_ITEMS, _SAVED = "__fedjob_items__", "__fedjob_saved__"
_SCOPES = (ast.FunctionDef, ast.Lambda, ast.ClassDef, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
_JUMPS = (ast.Break, ast.Continue, ast.Raise, ast.Return)
_ROLES = ("peers", "state", "workflow", "options")


@dataclass(frozen=True)
class Loop:
    """A loop of rounds.

    lines: that it spans. yields: the lines of each yield at which it can be entered again.
    carried: variables that may be read after a yield before they are set, each with what its value before the loop
    depends on: "peers", "state", "rounds", "workflow", "options".
    """

    function: str
    lines: range
    yields: tuple[range, ...]
    carried: dict[str, frozenset[str]]


def instrument(module: ast.Module) -> list[Loop]:
    """Change the loops of `server`, and of generators that it may delegate to, in place; return them."""
    found: list[Loop] = []
    functions = {node.name: node for node in module.body if isinstance(node, ast.FunctionDef)}
    if (server := functions.pop("server", None)) is None:
        return found
    roles = dict(zip(_arguments(server), _ROLES, strict=False))  # another function has them under the same names
    for function in (server, *functions.values()):
        original = deepcopy(function)
        for block, loop in list(_loops(function.body)):
            rests = list(_rests(loop.body, []))
            carried = _carried(original, roles, loop, [rest for _, rest in rests])
            block[block.index(loop)] = _entered(loop, len(found), carried, [rest for _, rest in rests])
            found.append(Loop(function.name, _lines(loop), tuple(_lines(stop) for stop, _ in rests), carried))
    ast.fix_missing_locations(module)
    return found


def _arguments(function: ast.FunctionDef) -> list[str]:
    return [argument.arg for argument in (*function.args.posonlyargs, *function.args.args, *function.args.kwonlyargs)]


def _lines(node: ast.stmt) -> range:
    return range(node.lineno, (node.end_lineno or node.lineno) + 1)


def _blocks(node: ast.stmt) -> list[list[ast.stmt]]:
    """Return the blocks of a statement after which the next statement follows."""
    if isinstance(node, ast.If):
        return [node.body, node.orelse]
    if isinstance(node, ast.Try) and not (node.orelse or node.finalbody):
        return [node.body, *(handler.body for handler in node.handlers)]
    return [node.body] if isinstance(node, ast.With) else []


def _loops(block: list[ast.stmt]) -> Iterator[tuple[list[ast.stmt], ast.For | ast.While]]:
    for node in block:
        if isinstance(node, ast.For | ast.While) and any(
            isinstance(n, ast.Yield | ast.YieldFrom) for n in ast.walk(node)
        ):
            yield block, node
        for inner in [node.body] if isinstance(node, ast.Try) else _blocks(node):
            yield from _loops(inner)


def _rests(block: Sequence[ast.stmt], after: list[ast.stmt]) -> Iterator[tuple[ast.stmt, list[ast.stmt]]]:
    """Yield each statement `yield …` outside inner loops, and what follows it in the loop's body."""
    for at, node in enumerate(block):
        rest = [*block[at + 1 :], *after]
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Yield):
            yield node, rest
        for inner in _blocks(node):
            yield from _rests(inner, rest)


def _entered(loop: ast.For | ast.While, number: int, carried: Iterable[str], rests: list[list[ast.stmt]]) -> ast.stmt:
    """Return the statement in the module's docstring."""

    def parsed(text: str) -> ast.stmt:
        for node in ast.walk(statement := ast.parse(text).body[0]):
            ast.copy_location(node, loop)
        return statement

    outer, once = parsed("if True: pass"), parsed(f"for {_SAVED} in [{ENTER}({number}, locals())]: pass")
    assert isinstance(outer, ast.If)
    assert isinstance(once, ast.For)
    once.body += [parsed(f"if {name!r} in {_SAVED}: {name} = {_SAVED}.pop({name!r})") for name in carried]
    for at, rest in enumerate(rests):
        once.body.append(branch := parsed(f"if {_SAVED}.get({AT!r}) == {at}: pass"))
        assert isinstance(branch, ast.If)
        branch.body += deepcopy(rest)
    once.orelse = [loop]
    if isinstance(loop, ast.For):
        outer.body.append(ast.copy_location(ast.Assign([ast.Name(_ITEMS, ast.Store())], loop.iter), loop))
        loop.iter = ast.copy_location(ast.Name(_ITEMS, ast.Load()), loop.iter)
    outer.body.append(once)
    return outer


def _carried(
    function: ast.FunctionDef, roles: dict[str, str], loop: ast.For | ast.While, rests: list[list[ast.stmt]]
) -> dict[str, frozenset[str]]:
    """Return `Loop.carried`. roles: of the arguments, by name. rests: what follows each yield in the loop's body."""
    before = [node for node in function.body if _lines(node).stop <= loop.lineno]
    after = [node for node in function.body if node.lineno >= _lines(loop).stop]
    arguments = _arguments(function)

    live = _reads_of_next_round(loop) | _reads_of_closures(before)
    for block in (*rests, loop.orelse, after):
        live |= _reads_before_writes(block)

    local = set(arguments).union(*map(_writes, function.body))
    sources = _trace_sources(before, {name: roles[name] for name in arguments if name in roles})
    return {name: sources.get(name, frozenset()) for name in sorted(live & local)}


def _reads_of_next_round(loop: ast.For | ast.While) -> set[str]:
    """Return the names that an iteration of a loop may read before it sets them."""
    head = loop.target if isinstance(loop, ast.For) else loop.test
    return _reads(head) | _reads_before_writes(loop.body, known=_writes(head))


def _reads_of_closures(block: Sequence[ast.stmt]) -> set[str]:
    """Return the names that the functions defined in a block read. They may be called in any round."""
    read: set[str] = set()
    for statement in block:
        for node in ast.walk(statement):
            if isinstance(node, ast.FunctionDef | ast.Lambda):
                read |= _reads(node)
    return read


def _trace_sources(block: Sequence[ast.stmt], roles: dict[str, str]) -> dict[str, frozenset[str]]:
    """Return the inputs of the workflow on which each variable depends after a block. roles: of the arguments."""
    sources = {name: frozenset({role}) for name, role in roles.items()}
    for statement in block:
        inputs = frozenset[str]().union(*(sources.get(name, ()) for name in _reads(statement)))
        if "workflow" in inputs and _mentions_rounds(statement):
            inputs |= {"rounds"}
        for name in _writes(statement) | _filled_containers(statement):
            sources[name] = sources.get(name, frozenset()) | inputs
    return sources


def _mentions_rounds(statement: ast.stmt) -> bool:
    return any(isinstance(node, ast.Attribute) and node.attr == "rounds" for node in ast.walk(statement))


def _filled_containers(statement: ast.stmt) -> set[str]:
    """Return the containers of which a statement sets an item, such as `m` in `m[site] = 0`."""
    subscripts = [node for node in ast.walk(statement) if isinstance(node, ast.Subscript)]
    return {ast.unparse(node.value) for node in subscripts if isinstance(node.ctx, ast.Store)}


def _reads_before_writes(block: Sequence[ast.stmt], known: Iterable[str] = ()) -> set[str]:
    """Return the names that a block may read before it sets them. known: names that are set at its start."""
    read, _ = _exposed(block, set(known))
    return read


def _exposed(block: Sequence[ast.stmt], known: set[str]) -> tuple[set[str], set[str] | None]:
    """Return the names that a block may read before it sets them, and those set at its end (None: never reached)."""
    read, known = set[str](), set(known)
    for node in block:
        if isinstance(node, ast.For | ast.While):
            head, target = (node.iter, _writes(node.target)) if isinstance(node, ast.For) else (node.test, set())
            read |= (_reads(head) - known) | _exposed(node.body, known | target)[0] | _exposed(node.orelse, known)[0]
        elif isinstance(node, ast.If | ast.With | ast.Try):
            heads: list[ast.AST] = [node.test] if isinstance(node, ast.If) else list(getattr(node, "items", []))
            for part in heads:
                read, known = read | (_reads(part) - known - _writes(part)), known | _writes(part)
            branches = _blocks(node)
            if isinstance(node, ast.Try):
                known |= {handler.name for handler in node.handlers if handler.name}
                branches = [
                    [*body, *node.finalbody] for body in (node.body + node.orelse, *(h.body for h in node.handlers))
                ]
            results = [_exposed(branch, known) for branch in branches]
            read = read.union(*(found for found, _ in results))
            if not (ends := [end for _, end in results if end is not None]):
                return read, None
            known = set.intersection(*ends)
        else:
            read, known = read | (_reads(node) - known), known | _writes(node)
            if isinstance(node, _JUMPS):
                return read, None
    return read, known


def _reads(node: ast.AST) -> set[str]:
    """Return the names of the surrounding scope that a node reads."""
    if isinstance(node, ast.Name):
        return {node.id} if isinstance(node.ctx, ast.Load | ast.Del) else set()
    read = set[str]().union(*map(_reads, ast.iter_child_nodes(node)))
    if isinstance(node, ast.AugAssign):
        read |= _writes(node.target)
    if isinstance(node, ast.FunctionDef | ast.Lambda):
        shared = {name for n in ast.walk(node) if isinstance(n, ast.Nonlocal) for name in n.names}
        own = {n.arg for n in ast.walk(node.args) if isinstance(n, ast.arg)}.union(
            *map(_writes, ast.iter_child_nodes(node))
        )
        return (read - own) | shared | _reads(node.args)
    if generators := getattr(node, "generators", None):
        return read.difference(*(_writes(each.target) for each in generators)) | _reads(generators[0].iter)
    return read


def _writes(node: ast.AST) -> set[str]:
    """Return the names of the surrounding scope that a node may set."""
    if isinstance(node, _SCOPES):
        return {node.name} if isinstance(node, ast.FunctionDef | ast.ClassDef) else set()
    if isinstance(node, ast.Name):
        return {node.id} if isinstance(node.ctx, ast.Store) else set()
    return set[str]().union(*map(_writes, ast.iter_child_nodes(node)))
