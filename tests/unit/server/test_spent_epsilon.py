"""The ε in the status of a job is never less than what its sites have counted."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import numpy as np
import pytest
from rich.console import Console

from fedjob import JobFailed, testing
from fedjob.api import Acceptance, FedAvg, ModelSpec
from fedjob.api.accounting import Mechanism, epsilon
from fedjob.api.v1alpha1.status import Progress
from fedjob.cluster.status import job_view, views
from fedjob.privacy.differential_privacy.server import spent_epsilon
from fedjob.privacy.differential_privacy.server.spent_epsilon import SpentEpsilon
from fedjob.privacy.differential_privacy.settings import mechanism, noise_of
from fedjob.results.report.page import render
from fedjob.results.report.privacy_plots import epsilon_charts
from fedjob.results.report.summary import Outcome, SiteOutcome
from fedjob.server import runner
from fedjob.server.state import attempt_rounds, checkpoint
from fedjob.server.status import status
from fedjob.telemetry.events import JobEnded
from fedjob.telemetry.records import JobWarning
from fedjob.testing import Faults
from fedjob_operator.hub_api import progress
from fedjob_operator.resources import final_report
from harness.noised import echo, privacy, spending, tapped
from harness.quadratics import workflow

START = {"w": np.zeros(2)}
SITES = dict.fromkeys("abc", echo)


@pytest.fixture
def served(monkeypatch):
    """Run a job; return its result, its run at the server, and the ε that each site has counted in the end."""

    def run(w, sites=SITES, **settings):
        runs, counted, drive = [], {}, runner.drive

        def driven(job, sync):
            runs.append(job)
            try:
                return drive(job, sync)
            finally:
                counted.update({n: epsilon(spending(s.config).mechanisms, 1e-5) for n, s in wire.sites.items()})

        with tapped() as wire, monkeypatch.context() as patch:
            patch.setattr(runner, "drive", driven)
            try:
                result = testing.run(w, settings.pop("start", START), sites, **{"privacy": privacy(), **settings})
                runs[-1].emit(JobEnded("Complete", "", ""))
            except JobFailed:
                result = None
        return result, runs[-1], counted

    return run


def shown(run):
    return {site: each.epsilon for site, each in status(run.progress, run.coordinator).privacy.sites.items()}


def test_a_sampled_site_spends_only_its_rounds_also_after_a_restart(served):
    result, run, counted = served(workflow("FedAvg", 4, sampled=1), faults=Faults(kill_before={12}))
    assert len(set(counted.values())) > 1
    assert all(counted[site] <= bound < counted[site] + 0.001 for site, bound in shown(run).items())
    now = status(run.progress, run.coordinator)
    outcome = Outcome(now, tuple(result.history), None, (), tuple(SiteOutcome(site) for site in now.sites))
    lines = epsilon_charts(outcome)[0].figure["data"]
    assert {line["name"]: line["y"][-1] for line in lines} == shown(run)
    assert all(line["y"] == sorted(line["y"]) and line["y"][0] < 4 for line in lines)


@pytest.mark.parametrize("w", [workflow("FedBuff", 2), FedAvg(rounds=2, quorum=2, close="Quorum")])
def test_an_update_that_no_round_takes_is_shown_as_spent(served, w):
    _, run, counted = served(w, faults=Faults(slow={"a": 1, "b": 1, "c": 1.5}))
    assert all(0 < counted[site] <= bound <= 8 for site, bound in shown(run).items())


def test_the_round_in_which_a_job_fails_is_shown_as_spent(served):
    def failing(got):
        if got.current_round == 1:
            raise testing.Decline
        return echo(got)

    _, run, counted = served(FedAvg(rounds=4, quorum=3), SITES | {"c": failing})
    assert all(counted[site] <= bound < 6 for site, bound in shown(run).items())
    for warnings, left_out in (([JobWarning("TrainedAgain", "", ("a",))], 0), ([], 1)):
        assert run.progress.spent.status(warnings, left_out, complete=False).sites["a"].epsilon == 8


@pytest.mark.integration
def test_status_and_report_tell_what_is_outside_epsilon_and_what_masks_tolerate(served):
    w = FedAvg.model_validate({"rounds": 2, "stopWhen": {"metric": "loss", "goal": "Minimize", "value": 0}})
    asked = privacy(metrics="Send", secureAggregation="Masks")
    accept = [Acceptance(reason="MetricNotReported")]
    result, run, _ = served(w, privacy=asked, start={"w": np.zeros(50_000, "f4")}, accept=accept)
    sigma = 2 * run.progress.spent._noise["a"].multiplier
    assert result.params["w"].std() == pytest.approx(sigma * (2 / 3) ** 0.5, rel=0.02)
    now = status(run.progress, run.coordinator)
    job = {"metadata": dict.fromkeys(("namespace", "name", "uid", "resourceVersion"), "j"), "spec": {}}
    job["status"] = progress.manifest(job, now, datetime.now(UTC))["status"]
    Progress.model_validate(job["status"]["progress"])
    with (console := Console(width=300)).capture() as terminal:
        console.print(views.render(job))
    for text in (terminal.get(), render(Outcome(now, (), None, (), ()))):
        assert "ifferential privacy, unit Site: at most epsilon 8.0 at each site, delta 1e-05" in text
        assert "psilon spent, at most: a 8.0, b 8.0, c 8.0" in text
        assert "metrics, logged values, meta and texts of errors (metrics: Send); the choice of the best" in text
        assert "model; the round in which stopWhen ends the job" in text
        assert "updates are masked (collusion tolerance: 1 site)" in text


def test_the_hub_shows_the_whole_epsilon_if_it_has_missed_rounds():
    told = {"unit": "Site", "epsilon": "8.0", "delta": "1e-05", "spent": [{"site": "a", "epsilon": "2.5"}]}
    before = {"progress": {"state": "Running", "completedRounds": 1, "privacy": told}}
    last = final_report.read('{"progress": {"state": "Complete", "completedRounds": 9}}')
    assert last.over(before)["progress"]["privacy"]["spent"] == [{"site": "a", "epsilon": "8.0"}]
    for state, spent in (("Training", 2.5), ("Failed", 8.0)):
        assert job_view.describe_privacy({"status": {**before, "state": state}})[-1].endswith(f"a {spent}")


def test_the_server_warns_of_noise_that_drowns_the_model_and_states_an_earlier_job(served):
    assert not served(FedAvg(rounds=1))[0].warnings
    result, run, _ = served(FedAvg(rounds=1), start={"w": np.zeros(30_000, "f4")})
    assert [each.reason for each in result.warnings] == ["NoiseDominates"]
    assert f"has {np.linalg.norm(result.params['w']):.0f}"[:-1] in result.warnings[0].message
    spec = run.config.job.spec.model_copy(update={"model": ModelSpec.model_validate({"initial": {"fromJob": "first"}})})
    (outside,) = (
        spent_epsilon.SpentEpsilon(spec, spent_epsilon.AttemptRounds(attempt=1), [])
        .status([], 0, complete=True)
        .outside
    )
    assert outside.endswith("in job first")


@pytest.mark.parametrize("kind", ["FedAvg", "FedBuff"])
def test_a_site_is_shown_with_the_rounds_of_the_attempts_that_it_was_in(served, tmp_path, kind):
    """Site b is added in round 2, and removed in round 3, which it may have trained. It returns for round 5."""
    result, run, _ = served(workflow(kind, 5))
    for attempt, (sites, completed) in enumerate((("ac", 0), ("abc", 1), ("ac", 2), ("abc", 4)), 1):
        attempts = attempt_rounds.updated(tmp_path, attempt, sites, completed)
    rounds = [
        replace(each, contributors=tuple("abc" if each.round in (1, 4) else "ac"), missing=())
        for each in result.history
    ]
    sites = SpentEpsilon(run.config.job.spec, attempts, rounds).status((), 0, complete=True).sites
    trained = Mechanism(sites["b"].multiplier, 1, 3 if kind == "FedAvg" else 4)
    assert (sites["a"].epsilon, sites["b"].epsilon) == pytest.approx((8, epsilon([trained], 1e-5)), abs=0.002)


def server(run, state, attempt, sites, history, first):
    """Return the count of a server that finds these rounds in the history, and a checkpoint before round `first`."""
    spec = run.config.job.spec
    spec = spec.model_copy(update={"sites": [site for site in spec.sites if site.name in sites]})
    spent = SpentEpsilon(spec, attempt_rounds.updated(state, attempt, sites, len(history)), history)
    spent.go_on_from(first, state)
    return spent


@pytest.mark.integration
@pytest.mark.parametrize(("kind", "first"), [("FedAvg", 2), ("FedBuff", 1)])
def test_added_and_removed_sites_are_shown_in_full_if_the_history_is_ahead(served, tmp_path, kind, first):
    """Site c replaces b after round 3 of 4 is in the history, but not in a checkpoint."""
    result, run, _ = served(workflow(kind, 4))
    old, new = ([replace(r, contributors=tuple(s), missing=()) for r in result.history] for s in ("ab", "ac"))
    server(run, tmp_path, 1, "ab", [], 0)
    second = server(run, tmp_path, 2, "ac", old[:3], first)
    for record in new[first:]:
        second.add(record)
    noise = noise_of(run.config.job.spec.privacy, 4, None)
    for spent in (second, server(run, tmp_path, 2, "ac", old[:first] + new[first:], 4)):
        sites = spent.status((), 0, complete=True).sites
        assert sites["c"].epsilon == pytest.approx(epsilon([mechanism(noise, 4 - first)], 1e-5), abs=0.002)
        assert sites["b"].epsilon == pytest.approx(8, abs=0.002)  # it may have trained round 4 too


@pytest.mark.integration
def test_a_removed_site_keeps_its_epsilon_also_at_the_hub(served, tmp_path):
    result, run, _ = served(workflow("FedAvg", 4))
    server(run, tmp_path, 1, "abc", [], 0)
    before = server(run, tmp_path, 1, "abc", result.history[:1], 1).status((), 0, complete=False).sites["b"]
    history = [result.history[0], *(replace(each, contributors=("a", "c")) for each in result.history[1:])]
    server(run, tmp_path, 2, "ac", history[:1], 1)
    told = server(run, tmp_path, 2, "ac", history, 4).status((), 0, complete=True)
    assert told.sites["b"] == before
    now = replace(status(run.progress, run.coordinator), sites=(), privacy=told)
    job = {"metadata": dict.fromkeys(("namespace", "name", "uid", "resourceVersion"), "j"), "spec": {}}
    spent = progress.manifest(job, now, datetime.now(UTC))["status"]["progress"]["privacy"]["spent"]
    assert {"site": "b", "epsilon": repr(before.epsilon)} in spent
    # Without the record, its noise is unknown.
    assert server(run, tmp_path / "lost", 2, "ac", history, 4).status((), 0, complete=True).sites["b"].epsilon == 8


@pytest.mark.integration
def test_a_server_records_the_rounds_whose_checkpoint_it_has_lost(served, monkeypatch):
    save, killed = checkpoint.save, []

    def dying(folder, state, *more):
        if state.round == 2 and not killed:
            killed.append(more[1]())  # writes the history's line
            raise testing.Killed
        return save(folder, state, *more)

    monkeypatch.setattr(checkpoint, "save", dying)
    _, run, _ = served(workflow("FedAvg", 2))
    assert run.progress.spent._attempts.left_open == {site: {1} for site in "abc"}
