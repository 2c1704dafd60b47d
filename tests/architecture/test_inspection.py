"""Inspection of the user's program stays at the edge: few modules read frames, source, bytecode or the heap."""

from __future__ import annotations

import ast
import importlib
import re

import pytest

from harness.sources import SOURCES, nodes, offenders

INSPECTORS = {
    "runtime/fedjob/base/heap.py": "the heap, on behalf of the others",
    "runtime/fedjob/client/observers/overwritten_model.py": "the heap, for a copy of an overwritten global model",
    "runtime/fedjob/client/weights/carried_state.py": "the heap, for the optimizers that a restart has reset",
    "runtime/fedjob/client/weights/engines.py": "the heap, for the engines and partitioned parameters of DeepSpeed",
    "runtime/fedjob/client/weights/stale_copies.py": "the heap, for the module that holds the received model",
    "runtime/fedjob/client/weights/module_buffers.py": "the heap, for the buffers of modules",
    "runtime/fedjob/client/weights/keras_statistics.py": "the heap, for the layers behind the variables of Keras",
    "runtime/fedjob/client/weights/offered.py": "the heap, for the parameters behind offered copies",
    "runtime/fedjob/client/weights/optimizer_watch.py": "the heap, for the names of parameters",
    "runtime/fedjob/client/weights/temporaries.py": "reference counts and the caller's bytecode, for temporary copies",
    "runtime/fedjob/client/inputs/data_frames.py": "the stack, for the script's calls of pandas, and the names in its code",
    "runtime/fedjob/client/inputs/finder.py": "the heap, for a script's lists of columns",
    "runtime/fedjob/local/pool/import_log.py": "the stack, for the import that sets a variable",
    "runtime/fedjob/local/pool/reseed.py": "the heap, for the random generators that a fork inherits",
    "runtime/fedjob/local/pool/script.py": "the heap, for open files, and a traceback, to hide its own frames",
    "runtime/fedjob/workflows/round_loops.py": "the source of a custom workflow, whose loops it rewrites",
    "runtime/fedjob/workflows/variables.py": "the frame of a custom workflow, for its variables",
    "runtime/fedjob/workflows/custom.py": "the source of a custom workflow, which it loads, and lines for its errors",
    "runtime/fedjob/base/sibling_files.py": "the source of a custom workflow, for the files that it imports",
    "runtime/fedjob/local/workflow_files.py": "the same, for missing packages",
    "runtime/fedjob/jobfile/code_check.py": "the source of a job's files, for syntax errors and missing imports",
    "runtime/fedjob/training/dp_sgd/dataflow.py": "the stack, for the script's line in a message",
    "runtime/fedjob/training/dp_sgd/host_copy.py": "the heap, for the tensors on an accelerator",
    "runtime/fedjob/training/dp_sgd/fork.py": "the stack, to end a copy of the script at an exception",
    "runtime/fedjob/client/__init__.py": "a traceback, for a collective of torch that has timed out",
    "runtime/fedjob/client/process/first_error.py": "a traceback or the stack, for the line at which a script fails",
    "runtime/fedjob/local/debug/job.py": "a traceback, to hide its own frames",
    "runtime/fedjob/server/model_from_code.py": "the literal arguments in spec.model.initial.object",
    "runtime/fedjob/cluster/downloads/checkpoint.py": "fedjob's own source, which it runs in a pod",
    "runtime/fedjob/cluster/downloads/results.py": "the same",
    "runtime/fedjob/cluster/sites/site_download.py": "the same",
    "runtime/fedjob/cluster/volumes/volume_copy.py": "the same",
}
INTERFACES = [
    "fedjob.client.weights.module_buffers",
    "fedjob.client.weights.optimizer_watch",
    "fedjob.client.weights.stale_copies",
    "fedjob.client.weights.temporaries",
    "fedjob.local.pool.site_pool",
    "fedjob.workflows.variables",
]
_MODULES = {"ast", "dis", "linecache", "symtable", "tokenize"}
_OF_FRAMES = {
    "_current_frames",
    "_getframe",
    "currentframe",
    "extract_stack",
    "setprofile",
    "settrace",
    "walk_stack",
    "walk_tb",
}
_IN_FRAMES = {
    "__closure__",
    "__code__",
    "cr_frame",
    "f_back",
    "f_code",
    "f_globals",
    "f_locals",
    "gi_frame",
    "tb_frame",
}
_OF_SOURCE = {"getclosurevars", "getsource", "getsourcelines"}
_OF_HEAP = {"find_instances", "get_objects", "get_referents", "get_referrers", "getrefcount"}
_NAMES = _OF_FRAMES | _IN_FRAMES | _OF_SOURCE | _OF_HEAP


def inspections(source):
    """Return the modules and names with which the source looks into a program."""
    found = set()
    for node in nodes(source):
        if isinstance(node, ast.Import):
            found |= _MODULES.intersection(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            found |= _MODULES & {node.module}
            found |= _NAMES.intersection(alias.name for alias in node.names)
        elif isinstance(node, ast.Attribute) and (node.attr in _NAMES or ast.unparse(node) == "inspect.stack"):
            found.add(node.attr)
    return found


def names_taken_from(module, source):
    """Return what the source imports from the module with this last name, or reads as an attribute of it."""
    found = set()
    for node in nodes(source):
        if isinstance(node, ast.ImportFrom) and (node.module or "").rpartition(".")[2] == module:
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == module:
            found.add(node.attr)
    return found


def test_only_the_listed_modules_inspect_a_program():
    assert offenders(inspections).keys() == INSPECTORS.keys()


def test_only_one_module_lists_the_heap():
    """Done naively, that makes other threads of the user's program fail."""
    listing = offenders(lambda source: inspections(source) & {"get_objects", "get_referrers"})
    assert listing.keys() == {"runtime/fedjob/base/heap.py"}


@pytest.mark.parametrize("interface", INTERFACES)
def test_the_product_uses_an_inspection_only_through_its_small_interface(interface):
    module = interface.rpartition(".")[2]
    mentions = [
        path for path in SOURCES if re.search(rf"import.*\b{module}\b|\.{module} import", path.read_text("utf-8"))
    ]
    used = set().union(*offenders(lambda source: names_taken_from(module, source), mentions).values())
    offered = set(importlib.import_module(interface).__all__)
    assert used
    assert used <= offered
    assert len(offered) <= 2


@pytest.mark.parametrize(
    "planted",
    [
        "sys._getframe(1)",
        "inspect.currentframe()",
        "inspect.stack()",
        "inspect.getsource(function)",
        "error.__traceback__.tb_frame",
        "gc.get_objects()",
        "from gc import get_referrers",
        "import ast",
        "from dis import get_instructions",
    ],
)
def test_a_new_place_is_found(planted):
    assert inspections(planted)


@pytest.mark.parametrize("innocent", ["inspect.signature(load)", "gc.collect()", "np.stack(arrays)"])
def test_nothing_else_is_taken_for_one(innocent):
    assert not inspections(innocent)
