"""What is said of a job that differs from the one that a run began with."""

from __future__ import annotations

from typing import Any

import pytest

from fedjob.api import FederatedJob
from fedjob.jobfile import JobFileError, loads
from fedjob.jobfile.changes import Change, changes, repeated

JOB = """
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: digits}
spec:
  workflow: {rounds: 4}
  trainer: {command: [python, train.py], env: [{name: LR, value: "0.1"}], files: {train.py: "pass"}}
  sites: [{name: a}, {name: b}]
"""


def job() -> FederatedJob:
    return loads(JOB)


def found(before: str, after: str, completed: int = 2) -> list[Change]:
    return changes(job(), loads(JOB.replace(before, after)), completed)


def test_the_same_job_has_no_changes() -> None:
    assert changes(job(), job(), 2) == []


@pytest.mark.parametrize(
    ("old", "new", "refused"),
    [
        ("bins: 8", "bins: 16", [True, True]),
        ("bins: 8", "bins: 8, regLambda: 2", [False, True]),
        (", {name: d}", "", [False, True]),
        ("rounds: 4", "rounds: 6", [False, False]),
    ],
)
def test_trees_refuse_changes_without_and_with_masks(old, new, refused):
    plain = JOB.replace("rounds: 4", "type: BoostedTrees, rounds: 4, options: {bins: 8}")
    plain = plain.replace("{name: b}", "{name: b}, {name: c}, {name: d}")
    for text, expected in zip((plain, plain + "  privacy: {secureAggregation: Masks}"), refused, strict=True):
        assert any(change.refused for change in changes(loads(text), loads(text.replace(old, new)), 2)) == expected


@pytest.mark.parametrize("kind", ["BoostedTrees", "Alone"])
def test_some_workflows_repeat_the_whole_round_that_has_failed(kind):
    job = loads(JOB.replace("rounds: 4", f"type: {kind}, rounds: 4"))
    assert repeated([], job.spec, failed=True) == "OpenRound"


def test_more_rounds_say_how_many_are_left() -> None:
    assert [c.text for c in found("rounds: 4", "rounds: 6")] == [
        "spec.workflow.rounds: 4 -> 6: 2 are complete, 4 are left"
    ]


@pytest.mark.parametrize(("rounds", "refused"), [(1, True), (2, False), (3, False)])
def test_fewer_rounds_than_are_complete_are_refused(rounds: int, refused: bool) -> None:
    (change,) = found("rounds: 4", f"rounds: {rounds}")
    assert change.refused is refused
    assert ("2 rounds are complete already and cannot be undone" in change.text) is refused


@pytest.mark.parametrize(
    ("before", "after", "line"),
    [
        ("{name: b}", "{name: c}", "spec.sites[b]: present -> none: takes no part any more"),
        ("{name: b}", "{name: c}", "spec.sites[c]: none -> present: takes part from now on"),
        ("0.1", "0.2", "spec.trainer.env[LR].value: 0.1 -> 0.2: applies from now on"),
        ('"pass"', '"import os"', "spec.trainer.files.train.py: 4 characters -> 9 characters: applies from now on"),
        ("{name: b}", "{name: b, required: true}", "spec.sites[b].required: False -> True: applies from now on"),
    ],
)
def test_each_change_is_a_line_with_both_values(before: str, after: str, line: str) -> None:
    assert any(c.text.startswith(line) and not c.refused for c in found(before, after))


@pytest.mark.parametrize("model", ["exchange: {params: Diff}", "initial: {path: m.safetensors}"])
def test_what_the_runs_model_was_made_with_cannot_change(model: str) -> None:
    assert any(c.refused for c in found("  sites:", f"  model: {{{model}}}\n  sites:"))


def test_lossless_deltas_can_be_turned_off() -> None:
    (change,) = found("  sites:", "  model: {exchange: {losslessDeltas: Never}}\n  sites:")
    assert (change.effect, change.refused, change.repeats) == ("applies from now on", False, "")


def test_a_first_variable_is_one_change_and_so_is_the_last_one_removed() -> None:
    bare = loads(JOB.replace(' env: [{name: LR, value: "0.1"}],', ""))
    effect = "applies from now on; an unfinished round starts again"
    assert [c.text for c in changes(bare, job(), 2)] == [f"spec.trainer.env[LR]: none -> present: {effect}"]
    assert [c.text for c in changes(job(), bare, 2)] == [f"spec.trainer.env[LR]: present -> none: {effect}"]


@pytest.mark.parametrize(
    ("workflow", "before", "after", "repeats"),
    [
        ("Statistics", "{name: x}, {name: y}", "{name: y}, {name: x}", "AllRounds"),
        ("Statistics", "{name: x}", "{name: Blood pressure}", "AllRounds"),
        ("Statistics", "bins: 4", "minCount: 20", "AllRounds"),
        ("Statistics", "{name: b}", "{name: c}", "AllRounds"),
        ("Statistics", "rounds: 1", "rounds: 2", ""),
        ("Cyclic", "{name: b}", "{name: c}", "OpenRound"),
        ("CrossSiteEvaluation", "{name: b}", "{name: c}", "OpenRound"),
        ("FedAvg", "{name: b}", "{name: c}", "OpenRound"),
        ("FedAvg", '"pass"', '"import os"', "OpenRound"),
        ("FedAvg", "{name: b}", "{name: b, args: [--fast]}", "OpenRound"),
        ("FedAvg", "{name: b}", "{name: b, required: true}", ""),
        ("FedAvg", "rounds: 1", "rounds: 2", "OpenRound"),
        ("FedAvg", "rounds: 1", "rounds: 1, seed: 7, clientsPerRound: 1", "OpenRound"),
        ("FedAvg", "rounds: 1", "rounds: 1, quorum: 1, roundTimeoutSeconds: 77", ""),
        ("FedProx", "rounds: 1", "rounds: 1, options: {mu: 0.5}", "OpenRound"),
        ("FedDyn", "rounds: 1", "rounds: 1, options: {alpha: 0.5}", "OpenRound"),
        (
            "Custom, file: train.py",
            "rounds: 1",
            "rounds: 1, customOptions: {steps: [{name: x}]}, quorum: 1",
            "OpenRound",
        ),
    ],
)
def test_results_that_answer_another_question_are_not_kept(workflow, before, after, repeats) -> None:
    options = ", options: {features: [{name: x}, {name: y}], bins: 4}" if workflow == "Statistics" else ""
    text = JOB.replace("rounds: 4", f"type: {workflow}, rounds: 1{options}")
    assert {c.repeats for c in changes(loads(text), loads(text.replace(before, after)), 1)} == {repeats}


PRIVATE = JOB.replace("{name: a}, {name: b}", "{name: a, examples: 10}") + (
    "  model: {initial: {path: m.safetensors}}\n  privacy: {differential: {unit: Record, epsilon: 3}, metrics: Send}\n"
)


@pytest.mark.parametrize(
    ("before", "after", "why"),
    [
        ("rounds: 4", "rounds: 6", "the noise must stay"),
        ("rounds: 4", "rounds: 3", "can only be raised"),
        ("epsilon: 3", "epsilon: 4", "the noise must stay"),
        ("epsilon: 3", "epsilon: 2", "can only be raised"),
        ("epsilon: 3", "epsilon: 3, clip: 2", "epsilon covers a run"),
        ("examples: 10", "examples: 11", "epsilon covers a run"),
        (", metrics: Send", "", "epsilon covers a run"),
        ('"0.1"', '"0.2"', ""),
        ("{name: a,", "{name: c, examples: 7}, {name: a,", ""),
    ],
)
def test_under_differential_privacy_a_run_keeps_its_noise(before: str, after: str, why: str) -> None:
    found = changes(loads(PRIVATE), loads(PRIVATE.replace(before, after)), 2)
    (change,) = [each for each in found if each.field != "spec.workflow.options.evaluate"]  # it follows the metrics
    assert (change.refused, why in change.text) == (bool(why), True)


def test_more_rounds_need_the_epsilon_that_the_refusal_names() -> None:
    longer = PRIVATE.replace("rounds: 4", "rounds: 6")
    (change,) = changes(loads(PRIVATE), loads(longer), 2)
    fields = change.effect.partition(" set ")[2].replace(" and ", ", ")
    assert fields == "epsilon: 3.78, calibration: {epsilon: 3, rounds: 4}"
    assert not any(each.refused for each in changes(loads(PRIVATE), loads(longer.replace("epsilon: 3", fields)), 2))
    with pytest.raises(JobFileError, match=r"epsilon: got 3\.77, expected at least 3\.78, which 6 rounds cost"):
        loads(longer.replace("epsilon: 3", fields.replace("3.78", "3.77")))


def test_added_sites_do_not_lower_the_colluders_that_masks_withstand() -> None:
    def masked(sites: str, quorum: int) -> FederatedJob:
        text = JOB.replace("{name: a}, {name: b}", ", ".join(f"{{name: {each}}}" for each in sites))
        return loads(
            text.replace("rounds: 4", f"rounds: 4, quorum: {quorum}") + "  privacy: {secureAggregation: Masks}\n"
        )

    def refused(*after: Any) -> list[str]:
        return [each.text for each in changes(masked("abc", 3), masked(*after), 2) if each.refused]

    assert refused("abcd", 3) == refused("abcde", 4) == []
    assert refused("abcde", 3) == [
        "spec.privacy.colludingSites: 1 -> 0: the masks would withstand no colluding site; set spec.workflow.quorum "
        "to 4 or more"
    ]


@pytest.mark.parametrize("kind", ["SCAFFOLD", "BoostedTrees"])
def test_a_new_variable_of_a_site_is_not_taken_for_another_site(kind):
    text = JOB.replace("rounds: 4", f"type: {kind}, rounds: 4").replace("{name: b}", "{name: b}, {name: c}")
    if kind == "BoostedTrees":
        text += "  privacy: {secureAggregation: Masks}"
    with_variable = text.replace("{name: b}", "{name: b, env: [{name: THREADS, value: two}]}")
    (change,) = changes(loads(text), loads(with_variable), 2)
    assert (change.field, change.refused, change.repeats) == ("spec.sites[b].env[THREADS]", False, "OpenRound")
    assert "corrections" not in change.effect
