"""Signatures are read without evaluating their annotations."""

import inspect
from typing import TYPE_CHECKING

import fedjob
from fedjob.base.signatures import signature_of

if TYPE_CHECKING:
    from decimal import Decimal


def test_an_annotation_may_use_a_name_that_only_a_type_checker_imports():
    def step(metric: Decimal): ...

    assert list(signature_of(step).parameters) == ["metric"]


def test_the_public_functions_have_signatures_that_any_tool_can_read():
    functions = filter(inspect.isfunction, (getattr(fedjob, name) for name in fedjob.__all__))
    assert "runs" in {name for each in functions for name in inspect.signature(each).parameters}
