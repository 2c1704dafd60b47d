"""Warnings of clocks and unseeded random numbers in a user's workflow.  PURE

A restarted server runs the open round again, and reuses its results only if it sends the same tasks. The check reads
the job's own files, not installed packages. It is no sandbox.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping, Sequence

REASON = "NotDeterministic"

_VARYING = re.compile(
    r"time\.(time|monotonic|perf_counter|process_time)(_ns)?|(datetime\.\w+|pandas\.Timestamp)\.(now|utcnow|today)"
    r"|os\.(urandom|getpid)|secrets\.(token_\w+|rand\w+|choice)|uuid\.uuid[147]|(random|secrets)\.SystemRandom"
)
_CONSTRUCTORS = re.compile(r"random\.Random|numpy\.random\.(default_rng|[A-Z]\w+)")
# The calls that draw from a global generator, by the function that seeds it.
_DRAWS = {
    "random.seed": re.compile(r"random\.[a-z]\w+"),
    "numpy.random.seed": re.compile(r"numpy\.random\.[a-z]\w+|scipy\.stats\..*\.rvs"),
    "torch.manual_seed": re.compile(r"torch\.(rand(n|int|perm)?(_like)?|normal|bernoulli|multinomial|poisson)"),
}
_LOGGING = re.compile(r"print|.*\.(debug|info|warning)")
_OWN_GENERATOR = ("generator", "random_state")
_DEFINITIONS = (ast.FunctionDef, ast.ClassDef)


def find_warnings(file: str, code: str, siblings: Mapping[str, str]) -> list[str]:
    """Return a line for each call whose result may differ when a round runs again. Raises SyntaxError."""
    trees = {path: ast.parse(text.removeprefix("\ufeff"), path) for path, text in {file: code, **siblings}.items()}
    warnings = []
    for path, statements in _select_used(file, trees).items():
        imports = dict(pair for node in ast.walk(trees[path]) for pair in _list_imported(node))
        logging_lines = _find_logging_lines(trees[path])
        for line, called in sorted(set(_find_varying(statements, imports, frozenset()))):
            if line in logging_lines:
                continue
            remedy = "derive values from the round number, as with numpy.random.default_rng([seed, round])"
            warnings.append(
                f"{path}:{line}: {called}() may differ after a restart, which then changes the model or fails the job; {remedy}"
            )
    return warnings


def _select_used(file: str, trees: Mapping[str, ast.Module]) -> dict[str, list[ast.stmt]]:
    """Return each file's statements, without definitions that the workflow never names, such as those for training."""
    used: dict[str, list[ast.stmt]] = {path: [] for path in trees}
    pending = [(path, node) for path, tree in trees.items() for node in tree.body if not _is_main_guard(node)]
    named: set[str] = set()
    while True:
        due = [
            (path, node)
            for path, node in pending
            if path == file or not isinstance(node, _DEFINITIONS) or not named.isdisjoint((node.name, "*"))
        ]
        if not due:
            return used
        for path, node in due:
            pending.remove((path, node))
            used[path].append(node)
            named.update(_list_names(node))


def _find_logging_lines(tree: ast.Module) -> set[int]:
    """Return the lines that only log, or set a variable that only such lines read, as in timing a round."""
    lines: set[int] = set()
    for function in (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)):
        nodes = list(ast.walk(function))
        if any(isinstance(node, ast.Global | ast.Nonlocal) for node in nodes):
            continue
        reads = [node for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)]
        statements = [node for node in nodes if isinstance(node, ast.stmt)]
        for statement in sorted(statements, key=lambda node: node.lineno, reverse=True):
            match statement:
                case ast.Expr(value=ast.Call(func=called)):
                    only_logs = bool(_LOGGING.fullmatch(ast.unparse(called)))
                case ast.Assign(targets=[ast.Name(id=name)]):
                    read_at = {read.lineno for read in reads if read.id == name}
                    only_logs = bool(read_at) and read_at <= lines
                case _:
                    only_logs = False
            if only_logs:
                lines.update(range(statement.lineno, (statement.end_lineno or statement.lineno) + 1))
    return lines


def _is_main_guard(node: ast.stmt) -> bool:
    return isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'"


def _list_names(statement: ast.stmt) -> Iterator[str]:
    for node in ast.walk(statement):
        match node:
            case ast.Name(id=name) | ast.Attribute(attr=name) | ast.alias(name=name):
                yield name


def _list_imported(node: ast.AST) -> list[tuple[str, str]]:
    """Return the local and the full name of all that a statement imports."""
    if isinstance(node, ast.ImportFrom):
        return [(each.asname or each.name, f"{'.' * node.level}{node.module}.{each.name}") for each in node.names]
    if isinstance(node, ast.Import):
        bound = ((each.asname, each.name if each.asname else each.name.partition(".")[0]) for each in node.names)
        return [(alias or module, module) for alias, module in bound]
    return []


def _find_varying(
    nodes: Sequence[ast.AST], imports: Mapping[str, str], seeded: frozenset[str]
) -> Iterator[tuple[int, str]]:
    """Yield the line and the name of each such call. seeded: the functions that seed a generator in every round."""
    for node in nodes:
        inner = seeded
        if _runs_within_round(node):
            calls = (each for each in ast.walk(node) if isinstance(each, ast.Call) and _has_seed(each))
            inner |= {_resolve(call, imports) for call in calls}
        if isinstance(node, ast.Call) and _varies(node, called := _resolve(node, imports), seeded):
            yield node.lineno, called
        yield from _find_varying(list(ast.iter_child_nodes(node)), imports, inner)


def _runs_within_round(node: ast.AST) -> bool:
    """Return whether a node is a loop of rounds, or a function that cannot span rounds."""
    if not isinstance(node, ast.For | ast.While | ast.FunctionDef):
        return False
    yields = any(isinstance(each, ast.Yield | ast.YieldFrom) for each in ast.walk(node))
    return yields != isinstance(node, ast.FunctionDef)


def _resolve(call: ast.Call, imports: Mapping[str, str]) -> str:
    """Return the full name of an imported function; "" for any other."""
    first, dot, rest = ast.unparse(call.func).partition(".")
    return imports[first] + dot + rest if first in imports else ""


def _has_seed(call: ast.Call) -> bool:
    arguments = (*call.args, *(keyword.value for keyword in call.keywords))
    return any(ast.unparse(each) != "None" for each in arguments)


def _varies(call: ast.Call, called: str, seeded: frozenset[str]) -> bool:
    if _VARYING.fullmatch(called):
        return True
    if called in _DRAWS or _CONSTRUCTORS.fullmatch(called):
        return not _has_seed(call)
    if any(keyword.arg in _OWN_GENERATOR for keyword in call.keywords):
        return False
    return any(draws.fullmatch(called) and seeder not in seeded for seeder, draws in _DRAWS.items())
