"""The table of algorithms, and its agreement with the workflows' classes and traits."""

import inspect

import pytest

from fedjob.algorithms import WORKFLOWS, algorithm_for
from fedjob.api.v1alpha1.workflows import CLASSES
from fedjob.api.v1alpha1.workflows.custom import FileWorkflow


def test_every_built_in_workflow_has_an_algorithm():
    built_in = {name for name, kind in CLASSES.items() if not issubclass(kind, FileWorkflow)}
    missing = built_in - WORKFLOWS.keys()
    assert not missing, f"add {missing} to WORKFLOWS in fedjob/algorithms.py"


def test_every_algorithm_has_a_workflow():
    missing = WORKFLOWS.keys() - CLASSES.keys()
    assert not missing, f"add {missing} to AnyWorkflow in fedjob/api/v1alpha1/workflows/__init__.py"


def test_a_workflow_without_an_algorithm_is_named(monkeypatch):
    monkeypatch.delitem(WORKFLOWS, "Median")
    with pytest.raises(KeyError, match="the workflow Median has no algorithm"):
        algorithm_for({"type": "Median"}, "")


@pytest.mark.parametrize("name", sorted(WORKFLOWS.keys() & CLASSES.keys()))
def test_the_traits_agree_with_the_algorithm(name):
    algorithm = WORKFLOWS[name]
    traits = CLASSES[name].traits
    module = inspect.getmodule(algorithm.server)
    assert traits.models_stay_at_sites == (algorithm.at_sites is not None)
    assert traits.masks_own_sums == (algorithm.masked is not None)
    assert traits.keeps_momentum == hasattr(module, "with_frozen")
    assert hasattr(module, "grown") or not traits.accepts_new_tensors
    assert hasattr(module, "local_rule") == (algorithm.local_rule is not None)
