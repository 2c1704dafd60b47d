"""Fixtures for the tests of workflows."""

import os

import pytest


@pytest.fixture(autouse=True)
def without_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    """These tests run thousands of jobs and cut no power, so they need not wait for the disk."""
    monkeypatch.setattr(os, "fsync", lambda _: None)


@pytest.fixture(params=["sample", pytest.param("all", marks=pytest.mark.integration)])
def crash_points(request):
    """Choose the steps of a run at which a test crashes it: about five in `make test`, all in `make integration`."""
    return lambda steps: steps if request.param == "all" else steps[len(steps) // 10 :: max(1, len(steps) // 5)]
