"""docs/reference/python-api.md and workflow-api.md, from the public modules.

Signatures and docstrings are read from the source, so that a page is the same with every version of Python.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import sys
from collections.abc import Iterator
from functools import cache
from typing import Any

from pydantic import BaseModel

import fedjob

from ..surface.python_api import MODULES, exported
from .docstrings import markdown, summary

PYTHON, WORKFLOW = "python-api.md", "workflow-api.md"
_GENERATED = "<!-- Generated from the docstrings by `make references`. -->"
INTRODUCTIONS = {
    PYTHON: f"""\
# Python API reference

{_GENERATED}

The functions and classes that training scripts and notebooks use. [Write a training
script](../guides/data-scientist/training-script.md) shows them together. Custom algorithms have the
[workflow API](workflow-api.md).""",
    WORKFLOW: f"""\
# Workflow API reference

{_GENERATED}

The functions and classes with which you write and test a federated algorithm of your own: a custom aggregation
function or server strategy. [Write a custom workflow](../guides/data-scientist/workflows/custom.md) shows them
together. Training scripts have the [Python API](python-api.md).""",
}
# Modules in the order of their page, each with the names that come first. What is missing here follows.
_ORDER = {
    PYTHON: {
        "fedjob": "init is_running receive send FLModel Receipt skip log is_train is_evaluate is_submit_model "
        "get_task_name get_site_name get_job_id get_seed get_config system_info shutdown patch partition private "
        "add_scores fold read_table send_statistics fit_regression train_trees load_trees Trees run CompleteRun compare ComparedRuns load "
        "Client Correction Cut Batch",
        "fedjob.cluster": "connect Cluster Job Series JobStatus SiteStatus Notice Transfer ClusterError",
        **dict.fromkeys(("fedjob.client", "fedjob.errors", "fedjob.lightning", "fedjob.hf", "fedjob.split"), "patch"),
        "fedjob.tracking": "SummaryWriter",
        "fedjob.results.trackers.plugin": "Tracker Settings Point Mark",
        "fedjob.jobfile": "load loads validate to_yaml json_schema JobFileError Problem",
        "fedjob.api": "",
    },
    WORKFLOW: {
        "fedjob.workflows.peers": "Peers Answers ServerPeers SitePeers Message Train Evaluate Offer",
        "fedjob.workflows.aggregation": "mean combine weighted_sum",
        "fedjob.workflows.trees": "minus zeros norm dot buffers with_buffers array",
        "fedjob.tensors.tree": "Tree in_memory",
        "fedjob.workflows.sampling": "sample",
        "fedjob.workflows.pooled_evaluation": "pooled",
        "fedjob.workflows.site_differences": "compare compare_table compare_effects publish",
        "fedjob.workflows.profiles": "Profile from_counts",
        "fedjob.model.task_kinds": "TaskKind table",
        "fedjob.testing": "run Result Script Decline Faults Crash",
        "fedjob.telemetry.records": "Details Missing read_history RoundRecord read_metrics LoggedValue read_status Status",
    },
}
# Classes that no public module exports, but whose instances a script gets.
_RETURNED = {
    "CompleteRun": "fedjob.results.complete_run",
    "ComparedRuns": "fedjob.notebook",
    "Correction": "fedjob.model.correction",
    "Trees": "fedjob.tabular.boosted_trees.site.trees",
    "Cut": "fedjob.model.cut",
    "Batch": "fedjob.model.cut",
}
# Public by the rule of versioning.md, but made for fedjob's own parts. They get one line each.
_LOW_LEVEL = {
    "Client": "module_watch compare_module note_copies offer_later at_hand train_privately keyring serve scores group "
    "repeats",
    "Correction": "close",
    "FLModel": "close_corrections",
    "TaskKind": "sealed",
    "fedjob.errors": "exit_code_of require_posix ended",
    "fedjob.jobfile": "cluster_only inlined reason",
    "fedjob.model.task_kinds": "for_script",
    "fedjob.telemetry.records": "last_rows append write_status",
    "fedjob.tensors.tree": "from_encoder to_encoder from_reader with_layout as_sent",
    "fedjob.workflows.aggregation": "Summed stepped unlike",
}
_CONSTANTS = {
    "__version__": "The version of fedjob, as text.",
    "AnyWorkflow": "The union of all classes of workflows.",
    "CLUSTER_ONLY": "The fields that a local run ignores, each with the reason.",
    "Record": "A type variable for any record.",
    "OFFER": "The `TaskKind` that requests an initial model.",
    "TRAIN": "The `TaskKind` that requests an update.",
    "EVALUATE": "The `TaskKind` that requests the metrics of a model.",
    "SUBMIT": "The `TaskKind` that requests a site's own model, for cross-site evaluation.",
    "SUMMARIZE": "The `TaskKind` that requests the statistics of a site's data.",
}
Function = ast.FunctionDef


def page(name: str) -> str:
    """Return a page: a section for each of its modules."""
    others = [each for each in MODULES if not any(each in order for order in _ORDER.values())]
    modules = _ORDER[name] | dict.fromkeys(others if name == PYTHON else (), "")
    contents = " · ".join(f"[`{each}`](#module-{each.replace('.', '')})" for each in modules)
    sections = (block for each, first in modules.items() for block in _module(each, first.split()))
    return "\n\n".join(filter(None, [INTRODUCTIONS[name], f"Modules: {contents}", *sections])) + "\n"


def _module(name: str, first: list[str]) -> Iterator[str]:
    module, client = importlib.import_module(name), importlib.import_module("fedjob.client")
    things = {each: getattr(module, each) for each in exported(module)}
    yield f"## Module `{name}`"  # else the anchors of `fedjob.client` and `fedjob.Client` would be equal
    yield markdown(inspect.cleandoc(module.__doc__))
    if module is fedjob:
        things |= {each: getattr(importlib.import_module(home), each) for each, home in _RETURNED.items()}
        errors = sorted(each for each, thing in things.items() if getattr(thing, "__module__", "") == "fedjob.errors")
        things = {each: thing for each, thing in things.items() if each not in errors}
        yield f"It also exports these [errors](#module-fedjoberrors): `{'`, `'.join(errors)}`."
    elif shared := sorted(
        each for each, thing in things.items() if vars(client).get(each) is thing and each in client.__all__
    ):
        things = {each: thing for each, thing in things.items() if each not in shared}
        names = f": `{'`, `'.join(shared)}`" if module is client else ", like `fedjob.client`"
        yield f"It has the client's functions and classes from [`fedjob`](#module-fedjob){names}."
    low, rows = _LOW_LEVEL.get(name, "").split(), []
    for each in dict.fromkeys(each for each in (*first, *things) if each in things):
        thing = things[each]
        if not (inspect.isclass(thing) or inspect.isfunction(thing)):
            rows.append((each, _CONSTANTS.get(each) or f"`{thing!r}`"))
        elif thing.__name__ != each:
            rows.append((each, f"Another name of `{thing.__name__}`."))
        elif each in low or (inspect.isclass(thing) and issubclass(thing, BaseModel)):
            rows.append((each, summary(ast.get_docstring(_node(thing)))))
        else:
            path = each if module is fedjob and each in _RETURNED else f"{name}.{each}"
            yield from _class(path, thing) if inspect.isclass(thing) else _function("###", path, _node(thing))
    if rows:
        yield f"### Other names in `{name}`"
        yield "\n".join(["| Name | Meaning |", "|---|---|", *(f"| `{each}` | {text} |" for each, text in sorted(rows))])


@cache
def _definitions(module: str) -> dict[str, Any]:
    tree = ast.parse(inspect.getsource(sys.modules[module]))
    return {node.name: node for node in tree.body if isinstance(node, Function | ast.ClassDef)}


def _node(thing: Any) -> Any:
    return _definitions(thing.__module__)[thing.__name__]


def _function(level: str, path: str, node: Function) -> Iterator[str]:
    returns = f" -> {_source(node.returns)}" if node.returns else ""
    called = _call(path, _parameters(node)) + returns
    yield f"{level} `{path}`"
    yield f"```py\n{path + returns.replace(' ->', ':') if _is_property(node) else called}\n```"
    yield markdown(ast.get_docstring(node) or "", _argument_names(node))


def _class(path: str, kind: type) -> Iterator[str]:
    node = _node(kind)
    methods = {each.name: each for each in node.body if isinstance(each, Function)}
    lines = [each for each in node.body if isinstance(each, ast.AnnAssign | ast.Assign)]
    fields = {name: each for each in lines if not (name := _target(each)).startswith("_")}
    bases = ", ".join(base for base in map(_source, node.bases) if base != "Protocol")
    body = [_field(each) for each in fields.values()]
    arguments = _argument_names(methods["__init__"]) if "__init__" in methods else []
    arguments = [name for name in arguments if not name.startswith("_")]  # only fedjob creates such objects
    if arguments and kind.__name__ not in _RETURNED:
        body.append("def " + _call("__init__", ["self", *_parameters(methods["__init__"])]).replace("\n", "\n    "))
    yield f"### `{path}`"
    head = f"class {path}" + (f"({bases})" if bases else "")
    yield "```py\n" + "\n    ".join([head + ":" * bool(body), *body]) + "\n```"
    yield markdown(ast.get_docstring(node), [*fields, *arguments])
    public = {name: each for name, each in methods.items() if not name.startswith("_")}
    low = _LOW_LEVEL.get(kind.__name__, "").split()
    same = [name for name, each in public.items() if (ast.get_docstring(each) or "").startswith("See `fedjob.")]
    if same:
        yield f"These methods work like the functions of the same name: `{'`, `'.join(same)}`."
    if low:
        yield f"For fedjob's own use: `{'`, `'.join(low)}`."
    for name in (name for name in public if name not in (*low, *same)):
        heading, *rest = _function("####", f"{kind.__name__}.{name}", public[name])
        # Headings rank first in the search, where "MLflow" should lead to the guide and not to each method of a writer.
        yield from rest if kind.__module__ == "fedjob.tracking" else (heading, *rest)


def _target(node: ast.AnnAssign | ast.Assign) -> str:
    return ast.unparse(node.target if isinstance(node, ast.AnnAssign) else node.targets[0])


def _field(node: ast.AnnAssign | ast.Assign) -> str:
    """Return a field as in the source, but with the default value in place of a dataclass's `field(…)`."""
    if not (isinstance(node.value, ast.Call) and ast.unparse(node.value.func) == "field"):
        return _source(node)
    given = {each.arg: _source(each.value) for each in node.value.keywords}
    default = given.get("default") or ("default_factory" in given and f"{given['default_factory']}()")
    return f"{_target(node)}: {_source(node.annotation)}" + (f" = {default}" if default else "")


def _argument_names(node: Function) -> list[str]:
    return [each.arg for each in ast.walk(node.args) if isinstance(each, ast.arg) and each.arg != "self"]


def _parameters(node: Function) -> list[str]:
    def written(argument: ast.arg, default: ast.expr | None = None, prefix: str = "") -> str:
        annotation = f": {_source(argument.annotation)}" if argument.annotation else ""
        return f"{prefix}{argument.arg}{annotation}" + (f" = {_source(default)}" if default else "")

    args = node.args
    plain = [*args.posonlyargs, *args.args]
    defaults = [*[None] * (len(plain) - len(args.defaults)), *args.defaults]
    return [
        *(written(each, default) for each, default in zip(plain, defaults, strict=True) if each.arg != "self"),
        *([written(args.vararg, prefix="*")] if args.vararg else ["*"] * bool(args.kwonlyargs)),
        *map(written, args.kwonlyargs, args.kw_defaults, strict=True),
        *([written(args.kwarg, prefix="**")] if args.kwarg else []),
    ]


def _call(name: str, parameters: list[str]) -> str:
    line = f"{name}({', '.join(parameters)})"
    return line if len(line) <= 80 else "\n    ".join([f"{name}(", *(f"{each}," for each in parameters)]) + "\n)"


def _is_property(node: Function) -> bool:
    return any(ast.unparse(each).endswith("property") for each in node.decorator_list)


def _source(node: ast.AST) -> str:
    return ast.unparse(node).replace("'", '"')
