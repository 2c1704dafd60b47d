"""The jobs that --vary, --seeds and --baseline make of a job file."""

import json

import pytest

from fedjob.api import can_be_job
from fedjob.jobfile import JobFileError
from fedjob.jobfile.job_series import SeriesOptions, parse_axis, plan_series

NOISED = {
    "model": {"initial": {"object": "net:Net"}},
    "privacy": {"differential": {"unit": "Site", "epsilon": 1.5}, "metrics": "Send"},
}


def plan(*vary, seeds=None, baseline=False, name="heart", **spec):
    spec = {"workflow": {"rounds": 4, "seed": 7}, "trainer": {"command": ["python", "train.py"]}, **spec}
    spec["sites"] = [{"name": site} for site in "abc"]
    document = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}
    return plan_series(json.dumps(document), "job.json", [], SeriesOptions(vary, seeds, baseline))


def test_a_grid_has_every_combination_and_seeds_count_up_from_that_of_the_job():
    members = plan("trainer.env.LR=0.1, 1e-3", seeds=2).members
    assert [(m.name, m.job.spec.trainer.env[0].value, m.job.spec.workflow.seed) for m in members] == [
        ("heart-lr-0-1-seed-7", "0.1", 7),
        ("heart-lr-0-1-seed-8", "0.1", 8),
        ("heart-lr-1e-3-seed-7", "1e-3", 7),
        ("heart-lr-1e-3-seed-8", "1e-3", 8),
    ]


@pytest.mark.parametrize(
    ("listed", "values"),
    [
        ("{mu: 1, evaluate: true},{mu: 2}", ["{mu: 1, evaluate: true}", "{mu: 2}"]),
        ("'64,64',\"8,8\"", ["'64,64'", '"8,8"']),
        ("[a, 'b]'],[c]", ["[a, 'b]']", "[c]"]),
        ("it's,x=1", ["it's", "x=1"]),
        ("(224,224), (299,299)", ["(224,224)", "(299,299)"]),
        ("[it's],[that's]", ["[it's]", "[that's]"]),
        ("'it''s, then',b", ["'it''s, then'", "b"]),
        (r'"a\",b","c\\",d', [r'"a\",b"', r'"c\\"', "d"]),
        ("'(',1),2", ["'('", "1)", "2"]),
    ],
)
def test_commas_within_brackets_and_quotes_belong_to_a_value(listed, values):
    assert [each.value for each in parse_axis(f"field={listed}")] == values


def test_names_are_valid_and_distinct_whatever_the_values():
    for name in ("heart", "h" * 40):
        names = [m.name for m in plan("trainer.env.X=0.5,-0.5,ä,ö,alone," + "y" * 60, baseline=True, name=name).members]
        assert len(set(names)) == 12
        assert all(map(can_be_job, names))


def test_a_name_stands_for_one_value_whatever_else_the_series_has():
    values = ["0.5", "-0.5", "0-5", "[0,5]", "1e-3", "1e+3", "1e3", "adam", "Adam", "a/b", "a_b", "ä", "ö", "''"]
    together = [member.name for member in plan(f"trainer.env.X={','.join(values)}").members]
    apart = [plan(f"trainer.env.X={value}").members[0].name for value in values]
    assert apart == together
    assert len(set(apart)) == len(values)
    assert apart[:2] == ["heart-x-0-5", "heart-x-minus-0-5"]


def test_names_do_not_depend_on_the_order_of_the_options():
    axes = ["trainer.env.LR=1,2", "workflow.type=FedAvg,FedAvgM", "trainer.env.NET=a,B"]
    forward = plan(*axes, seeds=2, baseline=True).members
    backward = plan(*reversed(axes), seeds=2, baseline=True).members
    assert {member.name for member in forward} == {member.name for member in backward}


def test_the_setting_of_a_site_names_the_site():
    first, _ = plan("sites.a.env.LR=1", "sites.b.env.LR=2,3").members
    assert (first.name, first.text) == ("heart-a-lr-1-b-lr-2", "a.LR=1, b.LR=2")


def test_jobs_that_differ_only_in_their_algorithm_share_a_baseline():
    members = plan("trainer.env.FOLD=0,1", "workflow.type=FedAvg,FedAvgM", baseline=True).members
    assert [m.name.removeprefix("heart-fold-") for m in members] == [
        *("0-fedavg", "0-alone", "0-fedavgm"),
        *("1-fedavg", "1-alone", "1-fedavgm"),
    ]


def test_a_baseline_keeps_the_noise_drops_the_masks_and_says_so_after_the_total_epsilon():
    privacy = {**NOISED["privacy"], "secureAggregation": "Masks"}
    series = plan(seeds=3, baseline=True, **{**NOISED, "privacy": privacy})
    federated, alone = (member.job.spec for member in series.members[:2])
    assert (alone.workflow.type, alone.workflow.rounds, alone.workflow.seed) == ("Alone", 4, 7)
    assert alone.privacy.differential == federated.privacy.differential
    assert not alone.privacy.masks
    lines = list(series.describe())
    assert lines[0].startswith("privacy total ε up to 9 at δ 6e-05 for each site, from 6 jobs")
    assert "its server reads each site's model" in lines[-1]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"vary": ["trainer.env.LR"]}, "expected FIELD=VALUE,VALUE"),
        ({"vary": ["trainer.env.LR=1,,2"]}, "without an empty value"),
        ({"vary": ["trainer.env.LAYERS=[1,2,[3,4]"]}, "is not closed"),
        ({"vary": ["workflow.round=1,2"]}, "did you mean rounds"),
        ({"vary": ["workflow.rounds=1,x"]}, "workflow.rounds"),
        ({"vary": ["workflow.rounds=2,2"]}, "give the same job"),
        ({"vary": ["workflow.seed=1,2"], "seeds": 2}, "give the same job"),
        ({"seeds": 0}, "at least 1"),
        ({"seeds": 10**12}, "at most 256"),
        ({"baseline": True, "workflow": {"type": "Alone", "rounds": 1}}, "is the baseline"),
        ({"baseline": True, "workflow": {"type": "BoostedTrees", "rounds": 1}}, "run a job with one site"),
        ({"baseline": True, "privacy": {"metrics": "Withhold"}}, "nothing to compare"),
    ],
)
def test_an_invalid_series_has_one_error(arguments, message):
    arguments = dict(arguments)
    with pytest.raises(JobFileError, match=message):
        plan(*arguments.pop("vary", ()), **arguments)
