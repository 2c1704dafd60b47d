"""Messages name the true cause, the object and the next step."""

from __future__ import annotations

from collections import OrderedDict
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import distributed

import fedjob
from fedjob.client import _out_of_step
from fedjob.cluster.control.manifest import needs_server_side
from fedjob.errors import ConfigError
from fedjob.jobfile import JobFileError, loads
from fedjob.model import holds_tensors
from fedjob.results.report.page import render
from fedjob.results.report.summary import Outcome, _site_outcome
from fedjob.server.model_from_code import evaluate
from fedjob.telemetry.records import JobRef, RoundRecord, SiteRound, SiteStatus, Status


@pytest.mark.parametrize("model", [{}, {"a": {}}, {"a": [{}, ()]}, OrderedDict()])
def test_a_model_without_tensors_is_refused_where_it_is_offered(model: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=r"init\(model\): the state dict has no tensors"):
        fedjob.init(model)
    assert not holds_tensors(model)


def test_a_model_with_a_tensor_of_no_elements_is_a_model() -> None:
    assert holds_tensors({"a": {"b": torch.empty(0)}})


def test_an_initial_object_without_tensors_is_refused() -> None:
    with pytest.raises(ConfigError, match="without tensors"):
        evaluate("collections:Counter")


def test_a_timeout_in_a_collective_of_torch_is_known() -> None:
    with pytest.raises((RuntimeError, ValueError)) as error:
        distributed.broadcast_object_list([None], src=0)
    assert not _out_of_step(error.value)
    error.value.args = ("Timed out waiting 1800000ms for recv operation to complete",)
    assert _out_of_step(error.value)
    error.value.args = ("[pair.cc:553] Connection closed by peer",)
    assert not _out_of_step(error.value)
    with pytest.raises(JobFileError) as other:
        loads("", "j.yaml")
    assert not _out_of_step(other.value)


@pytest.mark.integration
def test_code_that_a_plain_kubectl_apply_would_refuse_is_told() -> None:
    assert not needs_server_side("a: " + "x" * 200_000)
    assert needs_server_side("a: " + "x" * 262_144)
    assert needs_server_side("a: '" + "<" * 50_000 + "'")  # Go writes each in six bytes


def test_the_page_shows_so_many_names_and_counts_the_rest(tmp_path: Path) -> None:
    names = {f"x{i:04d}": 1.0 for i in range(2000)}
    sites = {"evil": SiteRound(1, names), "a": SiteRound(3, {"accuracy": 0.5}), "b": SiteRound(0, {"accuracy": 0.5})}
    record = RoundRecord(round=0, contributors=tuple(sites), sites=sites, metrics={**names, "accuracy": 0.5})
    found = Outcome(
        Status(job=JobRef("j"), state="Complete"), (record,), None, (),
        tuple(_site_outcome(SiteStatus(n), [record], {}) for n in sites),
    )  # fmt: skip
    ours, _, _ = render(found).partition("<script>/*")
    assert len(ours) < 500_000
    assert "1,969 more names from fewer sites: see history.jsonl." in ours
    assert "accuracy" in ours
    assert ">75 %<" in ours  # the share of examples of site a
