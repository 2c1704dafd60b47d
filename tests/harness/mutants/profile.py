"""How tests run on mutants: hypothesis stops at the first failing example, without shrinking or deadlines."""

from __future__ import annotations

import re

import pytest
from hypothesis import HealthCheck, Phase, settings

from harness.sampling import count_examples

settings.register_profile(
    "mutants",
    database=None,
    deadline=None,
    derandomize=True,
    max_examples=count_examples(100),
    phases=[Phase.explicit, Phase.generate],
    suppress_health_check=[HealthCheck.too_slow],
)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Leave out tests over the wire that also run in memory, where a mutant fails in milliseconds."""
    items[:] = [item for item in items if "wire" not in re.split(r"[\[\]-]", item.name)]
