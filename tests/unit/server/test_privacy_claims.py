"""What a job says of its protection holds for every round, and it opens no sum that can reveal a site."""

import json
from collections import Counter
from contextlib import closing
from functools import partial

import pytest

from fedjob import FLModel, JobFailed, testing
from fedjob.api import Acceptance, Exchange, FedAvg, FederatedJob, Privacy
from fedjob.local.simulation.network import Network
from fedjob.local.simulation.script import answering, run_script
from fedjob.local.simulation.site import Site
from fedjob.results.trackers.description import describe
from fedjob.results.trackers.points import JOB
from fedjob.server import round_loop, runner
from fedjob.server.state import attempts
from fedjob.server.status import status
from fedjob.telemetry import privacy
from fedjob.testing import Faults
from fedjob_operator.resources import final_report
from harness.masking import MASKS, MODEL, Observer
from harness.noised import privacy as noise

pytestmark = [pytest.mark.security, pytest.mark.integration]

PLAIN = Privacy()
CHANGED = [{"reason": "PrivacyChanged"}]


def train(model):
    return FLModel(params={"w": model.params["w"] + 1})


def masks(**more):
    return Privacy(secure_aggregation="Masks", **more)


@pytest.fixture
def attempt(tmp_path, monkeypatch):
    """Continue one job up to a number of rounds, with other settings and new sites each time; return its status."""
    runs, drive = [], runner.drive
    monkeypatch.setattr(runner, "drive", lambda run, sync: (runs.append(run), drive(run, sync))[1])

    def run(rounds, settings, sites="abcd", accept=None, script=train, **workflow):
        config = testing._server_config(tmp_path, FedAvg(rounds=rounds), MODEL, sites, (), Exchange(), settings)
        spec = {
            "workflow": {"rounds": rounds, **workflow},
            "trainer": {"command": ["train"]},
            "sites": [{"name": site} for site in sites],
            "privacy": settings,
            "accept": accept,
        }
        head = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "job"}}
        job = FederatedJob.model_validate({**head, "spec": spec})
        config = config.model_copy(update={"job": job, "attempt": len(runs) + 1})
        attempts.begin(config)
        with closing(Network(Faults())) as network:
            for name in sites:
                site = Site(testing._site_config(config, name), network, frozenset())
                site.start(partial(run_script, answering(script), site, network, Counter()))
            testing._serve(config, network, testing._Rounds())
        return status(runs[-1].progress, runs[-1].coordinator)

    return run


def warned(result, reason):
    return [each.message for each in result.warnings if each.reason == reason]


def test_a_job_that_keeps_its_masks_keeps_its_statement(attempt):
    attempt(1, MASKS)
    last = attempt(2, masks(colluding_sites=1))  # the default, spelled out
    assert privacy.notes(last.privacy) == [
        "secure aggregation: updates are masked (collusion tolerance: 1 site)",
        "not masked: the initial model, which one site has provided",
    ]
    assert (last.warnings, last.privacy_changes) == ((), ())


@pytest.mark.parametrize("settings", [(PLAIN, MASKS), (MASKS, PLAIN), (MASKS, PLAIN, MASKS, MASKS)])
def test_masks_are_not_claimed_unless_every_round_had_them(attempt, settings):
    *_, last = (attempt(rounds, each, accept=CHANGED) for rounds, each in enumerate(settings, 1))
    assert last.privacy is None
    assert privacy.describe(last) == ["settings that differed between rounds: secureAggregation"]
    parameters = describe("job", None, last, 0, alive=False).parameters[JOB]
    assert parameters == {"privacy.secureAggregation": "(differs between rounds)"}


def test_the_summary_names_a_site_that_was_removed(attempt, monkeypatch):
    results, conclude = [], runner._describe_completion
    monkeypatch.setattr(runner, "_describe_completion", lambda *given: results.append(conclude(*given)) or results[-1])
    attempt(1, PLAIN)
    attempt(2, PLAIN, sites="abc")
    assert results[-1].message == (
        "2 of 2 rounds; d left the job, but contributed to earlier rounds; every remaining site contributed to "
        "every round"
    )


def test_the_weakest_setting_of_any_round_is_stated(attempt):
    attempt(1, masks(colluding_sites=0))
    last = attempt(2, masks(colluding_sites=2, metrics="Withhold"))
    assert last.privacy.colluding_sites == 0
    assert (last.privacy_changes, last.warnings) == (("metrics", "colludingSites"), ())


@pytest.mark.parametrize("weaker", [Privacy(metrics="Withhold"), MASKS, masks(metrics="Withhold", colluding_sites=0)])
def test_a_job_does_not_resume_with_a_weaker_protection(attempt, weaker):
    original = masks(metrics="Withhold")
    attempt(1, original)
    with pytest.raises(JobFailed, match=r"PrivacyChanged: .* but earlier rounds ran with"):
        attempt(2, weaker)
    last = attempt(2, original)
    assert (last.privacy.colluding_sites, last.privacy_changes) == (1, ())


def test_a_round_that_began_without_masks_counts_although_it_starts_again(attempt, monkeypatch):
    def killed(*_):
        raise testing.Killed

    with monkeypatch.context() as patch, pytest.raises(testing.Killed):  # noqa: PT012
        patch.setattr(round_loop, "pool_scores", killed)
        attempt(1, PLAIN)
    assert attempt(1, MASKS).privacy is None


@pytest.mark.parametrize(("earlier", "is_claimed"), [(1, True), (2, False)])
def test_an_earlier_release_has_recorded_only_its_last_attempt(attempt, tmp_path, earlier, is_claimed):
    for rounds in range(1, earlier + 1):
        attempt(rounds, MASKS)
    saved = json.loads((tmp_path / attempts.FILE).read_text())
    del saved["earlierPrivacy"]
    (tmp_path / attempts.FILE).write_text(json.dumps(saved))
    last = attempt(earlier + 1, MASKS)
    assert (last.privacy is not None, not last.privacy_changes) == (is_claimed, is_claimed)


def test_a_site_that_joins_a_masked_job_is_a_defect(attempt):
    attempt(1, MASKS, "abc")
    with pytest.raises(JobFailed, match=r"^ParticipantsChanged: round 2 has other sites than round 1 \(with d\)"):
        attempt(2, MASKS, "abcd")


def run_without_d(workflow, settings, rounds=(), **options):
    def sits_out(model):
        if model.current_round in rounds:
            raise testing.Decline("no new data")
        return train(model)

    return testing.run(workflow, MODEL, {**dict.fromkeys("abc", train), "d": sits_out}, privacy=settings, **options)


@pytest.mark.parametrize("quorum", [None, 3])
@pytest.mark.parametrize(("skipped", "difference"), [(0, "with d"), (1, "without d")])
def test_a_sum_of_other_sites_is_opened_only_if_the_job_accepts_that(quorum, skipped, difference, monkeypatch):
    observer = Observer().watch(monkeypatch)
    workflow = FedAvg(rounds=2, quorum=quorum)
    with pytest.raises(JobFailed, match=rf"^ParticipantsChanged: round 2 has other sites than round 1 \({difference}"):
        run_without_d(workflow, MASKS, [skipped])
    assert list(observer.opened) == [0]
    assert not run_without_d(workflow, MASKS, [skipped], accept=[Acceptance(reason="ParticipantsChanged")]).warnings


def test_masks_with_sampling_are_rejected_before_the_first_round():
    workflow = FedAvg(rounds=3, clients_per_round=3)
    with pytest.raises(ValueError, match=r"clientsPerRound: expected 0, unless .*ParticipantsChanged"):
        run_without_d(workflow, MASKS)
    assert run_without_d(workflow, MASKS, accept=[Acceptance(reason="ParticipantsChanged")]).rounds == 3


@pytest.mark.parametrize(
    ("workflow", "settings", "skipped"),
    [
        (FedAvg(rounds=2, quorum=3), MASKS, (0, 1)),
        (FedAvg(rounds=2, clients_per_round=4), MASKS, ()),
        (FedAvg(rounds=1, clients_per_round=3), MASKS, ()),
        (FedAvg(rounds=2), PLAIN, (1,)),
        (FedAvg(rounds=2), noise(secureAggregation="Masks"), (1,)),
    ],
)
def test_the_same_sites_or_noise_need_no_acceptance(workflow, settings, skipped):
    assert run_without_d(workflow, settings, skipped).rounds == workflow.rounds


def test_a_corrected_metric_passes_although_the_opened_round_has_its_former_name(attempt):
    def reporting(name):
        return lambda model: FLModel(params=train(model).params, metrics={name: 1.0})

    stopping = {"stopWhen": {"metric": "accuracy", "goal": "Maximize", "value": 2}}
    with pytest.raises(JobFailed, match="MetricNotReported"):
        attempt(2, MASKS, script=reporting("eval_accuracy"), **stopping)
    assert attempt(2, MASKS, script=reporting("accuracy"), **stopping).progress.completed_rounds == 2


def run_with_growing_sites(growing, **options):
    def train_on(site, model):
        examples = ord(site) * (model.current_round + 1 if site in growing else 1)
        return FLModel(params=train(model).params, meta={"num_examples": examples})

    scripts = {site: partial(train_on, site) for site in "abcd"}
    return testing.run(FedAvg(rounds=2), MODEL, scripts, privacy=MASKS, **options)


def test_a_sum_with_other_weights_is_opened_only_if_the_job_accepts_that(monkeypatch):
    observer = Observer().watch(monkeypatch)
    with pytest.raises(JobFailed, match=r"WeightingChanged: round 2 would give d 40\.49% of the weight instead of 25"):
        run_with_growing_sites("d")
    assert list(observer.opened) == [0]
    assert not run_with_growing_sites("d", accept=[Acceptance(reason="WeightingChanged")]).warnings


def test_sites_that_grow_alike_keep_their_weighting():
    assert not run_with_growing_sites("abcd").warnings


@pytest.mark.parametrize(("reported_attempt", "claim"), [(2, {"colludingSites": 1}), (1, {})])
def test_the_hub_claims_no_masks_for_an_attempt_that_has_never_reported(reported_attempt, claim):
    progress = {"state": "Running", "attempt": reported_attempt, "privacy": {"colludingSites": 1}}
    last = final_report.read('{"progress": {"state": "Complete", "completedRounds": 9}}')
    assert last.over({"attempt": 2, "progress": progress})["progress"]["privacy"] == claim
