"""What a new attempt discards, where more than the open round is at stake."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any

import pytest

from fedjob import api
from fedjob.api.config import COMPLETED_ROUNDS_VARIABLE, ServerConfig
from fedjob.api.result import JobResult
from fedjob.errors import JobFailed
from fedjob.jobfile import validate
from fedjob.server import earlier_rounds
from fedjob.server.state import attempts
from fedjob.server.state.job_record import JobRecord
from fedjob.server.state.journal import Journal


def begin(folder: Path, attempt: int, sites: str, **spec: Any) -> None:
    spec = {"trainer": {"command": ["train"]}, "sites": [{"name": name} for name in sites], **spec}
    job = validate({"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "job"}, "spec": spec})
    places = {"tls": folder, "run": folder, "state": folder}
    attempts.begin(ServerConfig(job=job, uid="a", attempt=attempt, trust_domain="d", listen=":1", **places))


def test_statistics_of_other_sites_start_again_and_are_no_lost_state(tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setenv(COMPLETED_ROUNDS_VARIABLE, "1")
    workflow = {"type": "Statistics", "rounds": 2, "options": {"features": [{"name": "x"}]}}
    begin(tmp_path, 1, "ab", workflow=workflow)
    (saved := tmp_path / "checkpoint" / "checkpoint.json").parent.mkdir()
    saved.touch()
    with pytest.raises(JobFailed, match="the volume was emptied"):
        earlier_rounds.check(None, tmp_path)
    begin(tmp_path, 2, "ac", workflow=workflow)
    assert not saved.exists()
    earlier_rounds.check(None, tmp_path)


def test_a_round_whose_secure_sum_is_being_opened_keeps_its_sites_and_results(tmp_path: Path) -> None:
    masked = {"workflow": {"rounds": 2}, "privacy": {"secureAggregation": "Masks"}}
    begin(tmp_path, 1, "abc", **masked)
    with contextlib.closing(Journal(folder := tmp_path / "round-000000")) as journal:
        journal.append("asked", ask=["Open", 0])
    with pytest.raises(JobFailed, match=r"complete it with the former sites \(a, b, c\)"):
        begin(tmp_path, 2, "abd", **masked)
    begin(tmp_path, 3, "abc", **masked, trainer={"command": ["mended"]})
    assert folder.exists()


def fail(folder: Path, attempt: int, reason: str, *asked: str) -> Path:
    """End an attempt whose first round has asked for some tasks; return that round's directory."""
    with contextlib.closing(Journal(folder / "round-000000")) as journal:
        for kind in asked:
            journal.append("asked", ask=[kind, 0])
    JobRecord(folder, attempt).conclude(JobResult("Failed", reason, ""), "")
    return folder / "round-000000"


def test_a_rejected_attempt_does_not_hide_the_defect_of_the_one_before(tmp_path: Path) -> None:
    begin(tmp_path, 1, "ab", workflow={"rounds": 2})
    folder = fail(tmp_path, 1, "InputsDiffer", "Train")
    with pytest.raises(JobFailed, match="ChangeRefused"):
        begin(tmp_path, 2, "ab", workflow={"type": "FedAvgM", "rounds": 2})
    fail(tmp_path, 2, "ChangeRefused")
    begin(tmp_path, 3, "ab", workflow={"rounds": 2})
    assert not folder.exists()


MASKED = {"workflow": {"rounds": 2}, "privacy": {"secureAggregation": "Masks"}}
NOISED = {
    "workflow": {"rounds": 2},
    "model": {"initial": {"path": "model.safetensors"}},
    "privacy": {"differential": {"unit": "Site", "epsilon": 2, "clip": 1}},
}


@pytest.mark.parametrize(("spec", "asked"), [(MASKED, ("Train", "Mask", "Open")), (NOISED, ("Train",))])
def test_defective_updates_that_sites_cannot_replace_count_only_if_accepted(
    tmp_path: Path, spec: dict[str, Any], asked: tuple[str, ...]
) -> None:
    begin(tmp_path, 1, "abc", **spec)
    fail(tmp_path, 1, "InputsDiffer", *asked)
    for attempt in (2, 3):
        with pytest.raises(JobFailed, match="round 1 have the defect InputsDiffer; accept it, or start a new job"):
            begin(tmp_path, attempt, "abc", **spec, trainer={"command": ["mended"]})
        fail(tmp_path, attempt, "ChangeRefused")
    begin(tmp_path, 4, "abc", **spec, accept=[{"reason": "InputsDiffer"}])


@pytest.mark.parametrize(("spec", "asked"), [(MASKED, ("Train", "Mask")), (NOISED, ("Evaluate",))])
def test_a_protected_round_with_a_defect_starts_again_if_nothing_is_released(
    tmp_path: Path, spec: dict[str, Any], asked: tuple[str, ...]
) -> None:
    begin(tmp_path, 1, "abc", **spec)
    folder = fail(tmp_path, 1, "InputsDiffer", *asked)
    begin(tmp_path, 2, "abc", **spec)
    assert not folder.exists()


def test_a_masked_regression_keeps_its_sites_once_one_has_answered_a_sum(tmp_path: Path) -> None:
    def answer(*kinds: str) -> None:
        with contextlib.closing(Journal(tmp_path / "round-000000")) as journal:
            for kind in kinds:
                journal.append("accepted", ask=[kind, 0], site="a")

    options = {"family": "Linear", "outcome": "y", "predictors": [{"name": "x"}]}
    masked = {"workflow": {"type": "Regression", "options": options}, "privacy": {"secureAggregation": "Masks"}}
    begin(tmp_path, 1, "abc", **masked)
    answer("Enrol")
    begin(tmp_path, 2, "abd", **masked)
    answer("Enrol", "Sum")
    with pytest.raises(JobFailed, match="sites have sent masked sums"):
        begin(tmp_path, 3, "abcd", **masked)


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(
    ("spec", "is_usable"),
    [
        ({"workflow": {"rounds": 2}}, True),
        ({"workflow": {"rounds": 2}, "model": {"exchange": {"dtype": "BF16"}}}, False),
        ({"workflow": {"type": "Swarm", "rounds": 2}}, False),
    ],
)
def test_a_round_of_an_unrecorded_attempt_starts_again_if_its_updates_may_be_unusable(
    spec: dict[str, Any], is_usable: bool, is_recorded: bool, tmp_path: Path
) -> None:
    if is_recorded:
        begin(tmp_path, 1, "ab", **spec)
    (open_round := tmp_path / "round-000001").mkdir()
    begin(tmp_path, 2, "ab", **spec)
    assert open_round.exists() == (is_recorded or is_usable)
