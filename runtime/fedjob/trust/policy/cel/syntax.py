"""Parsing of an expression, and the errors that show without a job: unknown variables, fields and functions.  PURE"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from celpy.celparser import CELParseError, CELParser
from lark import Token, Tree

from fedjob.api.limits import CHECK_DEPTH
from fedjob.trust.policy.cel import ExpressionError
from fedjob.trust.policy.cel.functions import GLOBAL, METHODS, program
from fedjob.trust.policy.cel.literals import read_string

Node = Tree[Token]
Fields = Mapping[str, Any] | None
"""The fields of a value, each with its own; None if they are not known."""
ITEMS = "[]"  # in the fields of a list: those of its items

MACROS = ("all", "exists", "exists_one", "filter", "map")
_WRAPPERS = frozenset(
    {"expr", "conditionalor", "conditionaland", "relation", "addition", "multiplication", "unary", "member"}
)
# The library's lexer takes exponential time for an unclosed string with escapes, so it never gets one.
_CLOSED = re.compile(r"""(?://.*+|(?!'''|\"\"\")(?:'(?:\\.|[^\\'\n])*+'|"(?:\\.|[^\\"\n])*+")|[^'"])*+""")


def parsed(expression: str) -> Node:
    """Return the syntax tree of an expression. Raises ExpressionError."""
    if isinstance(found := _tree_or_error(expression), str):
        raise ExpressionError(found)
    return found


@lru_cache(maxsize=128)  # each reconcile asks again
def _tree_or_error(expression: str) -> Node | str:
    try:
        return _parse(expression)
    except ExpressionError as e:
        return str(e)


def _parse(expression: str) -> Node:
    closed = _CLOSED.match(expression)
    if closed and closed.end() < len(expression):
        raise ExpressionError(f"character {closed.end() + 1}: expected a string in '…' or \"…\" that ends on its line")
    try:
        tree = CELParser().parse(expression)
    except CELParseError as e:
        raise ExpressionError(f"syntax error at line {e.line}, column {e.column}") from None
    return _compact(tree, tree, 0)


def _compact(node: Any, root: Node, depth: int) -> Node:
    """Return a tree without the nodes that only wrap another, which are nine in ten."""
    if depth > CHECK_DEPTH.value:
        raise ExpressionError(f"nested more than {CHECK_DEPTH.value} levels deep; split it into several checks")
    while len(node.children) == 1 and (node.data in _WRAPPERS or _is(node, "paren_expr")):
        node = node.children[0].children[0] if node.data == "primary" else node.children[0]
    children = [_compact(each, root, depth + 1) if isinstance(each, Tree) else each for each in node.children]
    return Tree(str(node.data), children, root.meta)


def _is(node: Any, kind: str) -> bool:
    return bool(node.data == "primary" and node.children[0].data == kind)


def check_names(node: Any, scope: Mapping[str, Fields]) -> Fields:
    """Raise ExpressionError for a name that cannot exist; return the fields of the node's value."""
    if node.data == "primary":
        return check_names(node.children[0], scope)
    if node.data == "ident":
        return _known("variable", node.children[0], scope)
    if node.data == "member_dot":
        fields = check_names(node.children[0], scope)
        if fields and ITEMS in fields:
            raise ExpressionError(f"a list has no field {node.children[1]}; use all, exists or an index")
        return None if fields is None else _known("field", node.children[1], fields)
    if node.data in ("member_object", "dot_ident", "dot_ident_arg"):
        raise ExpressionError("messages and names with a leading dot are not supported")
    if node.data == "member_dot_arg" and node.children[1] in MACROS:
        variable, body = macro_parts(node)
        fields = check_names(node.children[0], scope)
        made = check_names(body, {**scope, variable: (fields or {}).get(ITEMS)})
        return {"filter": fields, "map": made and {ITEMS: made}}.get(node.children[1])
    if node.data == "member_index":
        check_names(node.children[1], scope)
        return (check_names(node.children[0], scope) or {}).get(ITEMS)
    if node.data in ("member_dot_arg", "ident_arg"):
        _check_call(node)
    for child in node.children:
        if isinstance(child, Tree):
            check_names(child, scope)
    return None


def check_patterns(tree: Any) -> None:
    """Raise ExpressionError for an invalid regular expression that is given as a literal."""
    for call in tree.find_pred(lambda node: node.data in ("member_dot_arg", "ident_arg")):
        if call.children[-2:-1] == ["matches"] and _is(last := _arguments(call)[-1], "literal"):
            literal = last.children[0].children[0]
            if literal.type == "STRING_LIT":
                program(read_string(literal.value))


def _known(what: str, name: str, among: Mapping[str, Fields]) -> Fields:
    if name not in among:
        raise ExpressionError(f"unknown {what} {name}, expected one of {', '.join(sorted(among))}")
    return among[name]


def _check_call(node: Any) -> None:
    arguments = _arguments(node)
    if node.data == "member_dot_arg":
        _known("method", node.children[1], dict.fromkeys((*METHODS, *MACROS)))
    elif node.children[0] != "has":
        _known("function", node.children[0], dict.fromkeys((*GLOBAL, "has")))
    elif [each.data for each in arguments] != ["member_dot"]:
        raise ExpressionError("has: expected a field, such as has(job.data)")


def _arguments(call: Any) -> list[Any]:
    last = call.children[-1]
    return list(last.children) if isinstance(last, Tree) else []


def macro_parts(node: Any) -> tuple[str, Node]:
    """Return the variable and the body of a macro. Raises ExpressionError."""
    arguments, name = _arguments(node), node.children[1]
    if len(arguments) != 2 or not _is(arguments[0], "ident"):
        raise ExpressionError(f"{name}: expected a variable and an expression, such as {name}(s, s != 'a')")
    return str(arguments[0].children[0].children[0]), arguments[1]
