"""The library's interpreter with a meter: each node costs a step, and each value its size.  PURE"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from celpy.celtypes import BoolType, DoubleType, IntType
from celpy.evaluation import Activation, CELEvalError, Evaluator
from lark import Tree

from fedjob.trust.policy.cel import Budget, BudgetError, ExpressionError, functions
from fedjob.trust.policy.cel.functions import kind, look_up
from fedjob.trust.policy.cel.literals import read_bytes, read_string
from fedjob.trust.policy.cel.syntax import MACROS, Node, macro_parts

_CHARACTERS_PER_STEP = 64
_MAX_SHOWN = 100  # characters of a key or of the library's error
_SCALARS: dict[type, Callable[[Any], Any]] = {bool: BoolType, int: IntType, float: DoubleType}


def holds(tree: Node, variables: Mapping[str, Any], budget: Budget) -> bool:
    """Return the value of an expression whose names are checked. variables: values as in JSON.

    Raises ExpressionError, also if the value is no bool, and BudgetError.
    """
    return _Metered(tree, variables, budget).truth(tree)


class _Metered(Evaluator):
    """Errors are raised, where the library passes them on as values that quote their operands, of any size."""

    def __init__(self, tree: Node, variables: Mapping[str, Any], budget: Budget) -> None:
        super().__init__(tree, Activation(functions=functions.table(budget)))
        self._scope, self._budget = variables, budget

    def truth(self, tree: Any) -> bool:
        return _bool(self._value(tree))

    def visit(self, tree: Any) -> Any:
        value = self._value(tree)
        self._weigh(value)
        return value

    def visit_children(self, tree: Any) -> list[Any]:
        return [self.visit(child) if isinstance(child, Tree) else child for child in tree.children]

    def ident_value(self, name: str, root_scope: bool = False) -> Any:  # noqa: ARG002
        return self._scope[name]

    def literal(self, tree: Any) -> Any:
        [token] = tree.children
        if token.type == "STRING_LIT":
            return read_string(token.value)
        if token.type == "BYTES_LIT":
            return read_bytes(token.value)
        return super().literal(tree)

    def mapinits(self, tree: Any) -> Any:
        entries: Any = super().mapinits(tree)
        for key in entries:
            if kind(key) not in ("string", "int", "bool"):
                raise ExpressionError(f"got a map key of type {kind(key)}, expected a string, an int or a bool")
        return entries

    def expr(self, tree: Any) -> Any:
        condition, then, otherwise = tree.children
        return self._value(then if self.truth(condition) else otherwise)

    def conditionalor(self, tree: Any) -> Any:
        return _decided(True, (partial(self.truth, child) for child in tree.children))

    def conditionaland(self, tree: Any) -> Any:
        return _decided(False, (partial(self.truth, child) for child in tree.children))

    def member_dot(self, tree: Any) -> Any:
        return self._entry(self._value(tree.children[0]), str(tree.children[1]))

    def member_index(self, tree: Any) -> Any:
        return self._entry(self._value(tree.children[0]), self.visit(tree.children[1]))

    def macro_has_eval(self, exprlist: Any) -> Any:
        parent, name = exprlist.children[0].children
        if not isinstance(value := self._value(parent), dict):
            raise ExpressionError(f"has does not apply to {kind(value)}")
        return str(name) in value

    def member_dot_arg(self, tree: Any) -> Any:
        if (macro := tree.children[1]) not in MACROS:
            return super().member_dot_arg(tree)
        if not isinstance(items := self._value(tree.children[0]), list | dict):
            raise ExpressionError(f"{macro} does not apply to {kind(items)}, expected a list or a map")
        variable, body = macro_parts(tree)
        if macro == "map":
            return [self._with(body, {variable: item}) for item in items]
        tests = (partial(self._test, body, {variable: item}) for item in items)
        if macro in ("all", "exists"):
            return _decided(macro == "exists", tests)
        kept = [item for item, test in zip(items, tests, strict=True) if test()]
        return kept if macro == "filter" else len(kept) == 1

    def _entry(self, container: Any, key: Any) -> Any:
        kinds = kind(container), kind(key)
        if kinds == ("list", "int") or (kinds == ("list", "double") and key.is_integer()):
            if not 0 <= int(key) < len(container):
                raise ExpressionError(f"no index {int(key)} in a list of {len(container)}")
            return container[int(key)]
        if kinds == ("map", "string"):
            found = [container[key]] if key in container else []
        elif kinds in (("map", "int"), ("map", "double"), ("map", "bool")):
            self._budget.spend(len(container))
            found = look_up(container, key)
        else:
            raise ExpressionError(f"a value of type {kinds[0]} has no key of type {kinds[1]}")
        if not found:
            raise ExpressionError(f"no such key: {str(key)[:_MAX_SHOWN]}; test optional fields with has()")
        return found[0]

    def _test(self, tree: Any, bound: Mapping[str, Any]) -> bool:
        return _bool(self._with(tree, bound))

    def _with(self, tree: Any, bound: Mapping[str, Any]) -> Any:
        outer, self._scope = self._scope, {**self._scope, **bound}
        try:
            return self.visit(tree)
        finally:
            self._scope = outer

    def _value(self, tree: Any) -> Any:
        """Return the value of a node without paying for its size, for a caller that reads only a part of it."""
        self._budget.spend(1)
        try:
            value = super().visit(tree)
            if isinstance(value, CELEvalError):
                raise value
            return _SCALARS[type(value)](value) if type(value) in _SCALARS else value
        except ExpressionError, BudgetError:
            raise
        except Exception as e:  # noqa: BLE001 - whatever the library raises, the check fails
            raise ExpressionError(str(e.args[0] if e.args else type(e).__name__)[:_MAX_SHOWN]) from None

    def _weigh(self, value: Any) -> None:
        pending = [value]
        while pending:
            each = pending.pop()
            if isinstance(each, str | bytes):
                self._budget.spend(len(each) // _CHARACTERS_PER_STEP)
            elif isinstance(each, list | dict):
                self._budget.spend(len(each))
                pending += [*each, *each.values()] if isinstance(each, dict) else each


def _bool(value: Any) -> bool:
    if not isinstance(value, BoolType):
        raise ExpressionError(f"got a value of type {kind(value)}, expected true or false")
    return bool(value)


def _decided(decisive: bool, operands: Iterable[Callable[[], bool]]) -> bool:
    """Return the `or` (decisive: True) or the `and` of operands. As in CEL, an error counts only if none decides."""
    failure = None
    for operand in operands:
        try:
            if operand() is decisive:
                return decisive
        except ExpressionError as e:
            failure = failure or e
    if failure is not None:
        raise failure
    return not decisive
