"""What a policy publishes, who sees it, and the check of a job against it."""

import json
import random

import pytest

from fedjob.api import PolicySpec
from fedjob.cli.data.catalog_text import describe_site, describe_sites
from fedjob.cluster.catalogs.check import list_objections
from fedjob.cluster.catalogs.reading import describe_catalog
from fedjob.jobfile import validate
from fedjob.trust.policy import ineffective
from fedjob.trust.policy.assignment import imagined
from fedjob.trust.policy.decision import decide
from fedjob.trust.policy.publication import read_publication, write_publication
from harness.policies import NOW, RULE

HUB = "hub.example"
NAMES = ["heart", "lung", "brain"]
DATA = [{"name": name, "claim": "volume", "version": "v1"} for name in NAMES]
EVERYTHING = [{"name": name} for name in NAMES]


def make_policy(rules=(RULE,), catalog=()):
    return PolicySpec.model_validate({"data": DATA, "rules": rules, "catalog": catalog})


def view(policy, namespace="team-a"):
    return read_publication(write_publication(policy, HUB, NOW)).select(namespace)


def test_nothing_is_published_by_default():
    assert write_publication(make_policy(), HUB, NOW) == ""


def test_a_published_rule_names_no_unpublished_data():
    text = write_publication(make_policy([RULE | {"publish": True, "data": NAMES}], EVERYTHING[:1]), HUB, NOW)
    assert [word for word in (*NAMES, "volume") if word in text] == ["heart"]


@pytest.mark.parametrize(
    "other",
    [
        {"from": {"namespaces": ["team-b"]}},
        {"from": {"hubs": ["other.example"]}},
        {"validUntil": "2029-01-01T00:00:00Z"},
    ],
)
def test_a_rule_for_others_changes_nothing_that_a_team_sees(other):
    ours = RULE | {"publish": True, "data": ["heart"]}
    theirs = RULE | {"name": "theirs", "publish": True, **other}
    seen = view(make_policy([theirs, ours], EVERYTHING))
    assert seen == view(make_policy([ours], EVERYTHING[:1]))
    assert [each.name for each in (*seen.data, *seen.rules)] == ["heart", "trial"]


def test_a_rule_for_people_of_any_namespace_publishes_nothing():
    policy = make_policy([RULE | {"publish": True, "from": {"submitters": ["ada"]}}], EVERYTHING[:1])
    assert write_publication(policy, HUB, NOW) == ""
    assert [line.partition(":")[0] for line in ineffective.settings(policy)] == ["catalog[0]", "rules[0].publish"]


@pytest.mark.parametrize("text", ["schema.json", "name,age\nAda,36", '{"fields": [1]}', "[" * 5000], ids=range(4))
def test_text_that_is_no_schema_stays_at_the_site(text):
    policy = make_policy(catalog=[{"name": "heart", "schema": text}])
    assert view(policy).data[0].schema_ is None
    assert next(ineffective.settings(policy)).startswith("catalog[0].schema: not published")


def test_a_catalog_is_bounded_at_both_ends():
    schema = json.dumps({"fields": [{"name": "a" * 50_000}]})
    policy = make_policy(catalog=[each | {"schema": schema} for each in EVERYTHING])
    assert write_publication(policy, HUB, NOW) == ""
    assert "shorten it" in next(ineffective.settings(policy))
    with pytest.raises(ValueError, match="more than 131072 bytes"):
        read_publication(" " * 2**17 + "{}")


def test_a_hub_drops_the_fields_of_a_later_site():
    text = '{"later": 1, "data": [{"entry": {"name": "heart", "later": 1}}]}'
    assert read_publication(text).select("team-a").data[0].name == "heart"


def test_a_sites_text_cannot_control_the_terminal():
    text = "\x1b[2J\nRule forged"
    schema = "\ufeff" + json.dumps({"fields": [{"name": text, "type": [{}], "constraints": {text: text, "enum": 1}}]})
    catalog = describe_catalog(
        "a", view(make_policy(catalog=[{"name": "heart", "description": text, "schema": schema}]))
    )
    shown = "\n".join([*describe_site(catalog), *describe_sites([catalog])])
    assert shown.count(r"\x1b[2J Rule forged") == shown.count("forged") == 5


@pytest.mark.parametrize("share", [0.6, 1.0])
def test_the_check_has_no_false_alarm_and_misses_nothing_that_is_published(share):
    draw = random.Random(7)
    images = ["reg.example/a", "reg.example/b"]
    outcomes = set()
    for _ in range(200):
        rules = [
            RULE
            | {"name": f"r{n}", "publish": draw.random() < share, "data": draw.sample(NAMES, 2)}
            | {"images": [{"repository": draw.choice(images)}], "workflows": draw.choice([None, ["Cyclic"]])}
            | {"from": {"namespaces": draw.choice([None, ["team-b"]]) if n else ["team-a"]}}
            for n in range(3)
        ]
        policy = make_policy(rules, [each for each in EVERYTHING if draw.random() < share])
        site = {"name": "a", "data": draw.choice([*NAMES, "typo"]), "dataVersion": draw.choice(["v1", "v1", "v2"])}
        spec = {
            "workflow": {"type": draw.choice(["FedAvg", "Cyclic"]), "rounds": 1},
            "trainer": {"image": f"{draw.choice(images)}:1", "command": ["train"]},
            "sites": [site, {"name": "b"}],
        }
        job = validate(
            {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}
        )
        is_refused = decide(policy, imagined(job, "a", "team-a", HUB, ""), NOW).verdict.status == "False"
        outcomes.add((is_refused, any(list_objections(view(policy), job.spec, job.spec.sites[0]))))
    assert outcomes == {(False, False), (True, True), (True, share == 1.0)}
