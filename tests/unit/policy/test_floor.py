"""The merge of a stored policy's `floor` into its limits."""

from itertools import combinations, product

import pytest

from fedjob.api import PolicySpec, Toleration
from fedjob.api.v1alpha1.floor import STRICTER
from fedjob.api.v1alpha1.policy import ExchangeLimits, PodLimits
from fedjob.trust.policy.allow_list import covers

pytestmark = pytest.mark.security


def read(limits, floor):
    return PolicySpec.model_validate({"pods": {"stateClaim": "state"}, "limits": limits, "floor": floor})


def test_every_limit_can_be_merged():
    assert STRICTER.keys() == {*PodLimits.model_fields, *ExchangeLimits.model_fields}


@pytest.mark.parametrize(
    ("field", "strict", "lax"),
    [
        ("maxRounds", 9, 10),
        ("maxNorm", 1.0, 2.0),
        ("lastWords", "ExitCode", "Location"),
        ("lastWords", "Location", "Full"),
        ("scriptLog", "Withhold", "Send"),
        ("losslessDeltas", "Forbid", "Allow"),
        ("minCount", 11, 5),
        ("pooledThresholds", "Forbid", "Allow"),
        ("minSites", 3, 1),
        ("metrics", "Withhold", "Send"),
        ("peerEncryption", "Required", "Preferred"),
        ("secureAggregation", "Required", "Optional"),
    ],
)
def test_the_stricter_value_applies_and_an_unset_one_does_not_count(field, strict, lax):
    strict, lax = ({"exchange": {field: value}} for value in (strict, lax))
    assert read(strict, lax) == read(lax, strict) == read({}, strict) == read(strict, None)
    assert read(lax, {}) == read({}, lax) == read(lax, None)


def test_a_merged_policy_can_be_stored_as_a_machine_stores_it():
    policy = read({"pod": {"queueNames": ["a"]}}, {"pod": {"queueNames": ["b"]}, "exchange": {"maxRounds": 5}})
    assert policy.model_dump(mode="json", exclude_unset=True, exclude={"pods"}) == {
        "limits": {"pod": {"queueNames": []}, "exchange": {"maxRounds": 5}}
    }
    assert PolicySpec(floor=policy.limits).model_dump(exclude_unset=True).keys() == {"limits"}


def test_the_merged_tolerations_cover_exactly_what_both_lists_cover():
    matches = ({"operator": "Exists"}, {}, {"value": "x"}, {"value": "y"})
    tolerations = [
        Toleration(key=key, effect=effect, **match)
        for key, effect, match in product((None, "a", "b"), (None, "NoSchedule", "NoExecute"), matches)
        if key or "operator" in match
    ]
    lists = [[each] for each in tolerations] + list(combinations(tolerations[::5], 2))

    def covered(entries):
        return {each for each in tolerations if any(covers(entry, each) for entry in entries)}

    for one, other in product(lists, lists):
        merged = read({"pod": {"tolerations": one}}, {"pod": {"tolerations": other}}).limits.pod.tolerations
        assert covered(merged) == covered(one) & covered(other)
        assert all(Toleration.model_validate(each.model_dump(exclude_unset=True)) == each for each in merged)
