"""Signatures are read without evaluating their annotations."""

from typing import TYPE_CHECKING

from fedjob.base.signatures import signature_of

if TYPE_CHECKING:
    from decimal import Decimal


def test_an_annotation_may_use_a_name_that_only_a_type_checker_imports():
    def step(metric: Decimal): ...

    assert list(signature_of(step).parameters) == ["metric"]
