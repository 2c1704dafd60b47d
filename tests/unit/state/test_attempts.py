"""What a new attempt discards, where more than the open round is at stake."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any

import pytest

from fedjob import api
from fedjob.api.config import COMPLETED_ROUNDS_VARIABLE, ServerConfig
from fedjob.errors import JobFailed
from fedjob.jobfile import validate
from fedjob.server import earlier_rounds
from fedjob.server.state import attempts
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
