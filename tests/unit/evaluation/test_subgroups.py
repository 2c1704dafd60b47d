"""A site withholds small classes and subgroups, and whatever would give them by subtraction."""

from itertools import product

import numpy as np
import pytest

from fedjob.client.score_inputs import sum_cases, sum_classification, sum_regression
from fedjob.evaluation.classification import from_counts
from fedjob.evaluation.subgroups import Group, withhold_small_groups
from fedjob.evaluation.sums import BINS
from fedjob.evaluation.table import tabulate

ROWS = np.arange(200)
LABELS = ROWS % 2
SCORES = np.random.default_rng(0).random(len(ROWS))
TASKS = {
    "binary": lambda at, name: sum_classification(LABELS[at], SCORES[at], name, None),
    "regression": lambda at, name: sum_regression(SCORES[at], LABELS[at], name, None),
    "cases": lambda at, name: sum_cases("dice", SCORES[at], name, None),
}


def find_withheld(all_sums):
    left = withhold_small_groups(all_sums, 10)
    again = withhold_small_groups(left, 10)
    assert all(np.array_equal(one.integers, other.integers) for one, other in zip(left, again, strict=True))
    for before, after in zip(all_sums, left, strict=True):
        is_withheld = after.columns[:, 0] == 1
        assert not after.columns[is_withheld, 1:].any()
        assert not (is_withheld.any() and after.confusion.any())
        assert not (is_withheld.all() and after.joint[1:].any())
        assert not after.buckets.any()
        np.testing.assert_array_equal(after.counts[~is_withheld], before.counts[~is_withheld])
        np.testing.assert_array_equal(after.moments[~is_withheld], before.moments[~is_withheld])
    return {sums.outcome.name: np.flatnonzero(sums.columns[:, 0]).tolist() for sums in left if sums.joint[0]}


@pytest.mark.security
@pytest.mark.parametrize("task", TASKS)
@pytest.mark.parametrize(
    ("groups", "withheld"),
    [
        ({"old": ROWS < 80, "young": ROWS >= 80}, ""),
        ({"old": ROWS >= 0, "young": ROWS < 0}, ""),
        ({"old": ROWS < 4, "young": ROWS >= 4}, "old young"),
        ({"young": ROWS >= 4}, "young"),
        ({"old": ROWS < 80, "young": ROWS >= 84}, "old"),
        ({"women": ROWS >= 0, "old": ROWS < 4, "young": ROWS >= 4}, "old young"),
        ({"old": ROWS < 80, "women": ROWS % 8 < 3, "young": ROWS >= 84}, "old"),
        ({"women": ROWS % 4 < 2, "men": ROWS % 4 >= 2, "old": ROWS < 94, "young": ROWS >= 94}, ""),
        ({"over60": ROWS < 80, "over61": ROWS < 76}, "over61"),
        (
            {"a": ROWS < 60, "x": ROWS % 8 < 3, "b": abs(ROWS - 90) < 30, "y": ROWS % 8 < 2, "c": ROWS > 123},
            "b",
        ),
        ({"women": ROWS % 4 < 2, "old": ROWS < 94, "diabetes": ROWS % 7 < 3}, ""),
        ({"young": ROWS < 60, "mid": abs(ROWS - 94.5) < 35, "old": ROWS >= 130, "over": ROWS >= 64}, "young old"),
    ],
    ids=[
        "large",
        "empty",
        "small",
        "small remainder",
        "small remainder of two",
        "another whole",
        "interleaved",
        "two partitions",
        "nested",
        "three among others",
        "overlapping",
        "beside a partition",
    ],
)
def test_subgroups(task, groups, withheld):
    all_sums = [TASKS[task](at, name) for name, at in {"": ROWS >= 0, **groups}.items()]
    assert list(find_withheld(all_sums)) == withheld.split()


def draw_study(seed):
    """Return the rows of usual subgroups. In half of the studies, a few patients lack an age."""
    random = np.random.default_rng(seed)
    age = random.integers(18, 90, len(ROWS)).astype(float)
    age[: seed % 2 * 3] = np.nan
    is_female = random.random(len(ROWS)) < 0.5
    groups = {"female": is_female, "male": ~is_female, "young": age < 45, "mid": abs(age - 55) <= 10, "old": age > 65}
    groups |= {f"disease{at}": random.random(len(ROWS)) < 0.25 for at in range(3)}
    return groups | ({"": ROWS >= 0} if seed % 4 < 2 else {})


@pytest.mark.security
@pytest.mark.parametrize("task", ["regression", "cases"])
@pytest.mark.parametrize("seed", range(12))
def test_no_sum_or_difference_of_the_released_groups_is_small(task, seed):
    groups = draw_study(seed)
    withheld = find_withheld([TASKS[task](at, name) for name, at in groups.items()])
    released = np.array([at for name, at in groups.items() if name not in withheld], float)
    coefficients = np.array(list(product((-1.0, 0.0, 1.0), repeat=len(released))))
    sizes = np.count_nonzero(coefficients @ released, axis=1)
    assert sizes[sizes > 0].min() >= 10
    assert len(withheld) == seed % 2


@pytest.mark.security
def test_hard_predictions_give_no_small_remainder():
    groups = {"": ROWS >= 0, "old": ROWS < 80, "young": ROWS >= 84}
    all_sums = [sum_classification(LABELS[at], SCORES[at].round(), name, None) for name, at in groups.items()]
    assert list(find_withheld(all_sums)) == ["old"]


@pytest.mark.security
def test_the_rows_of_all_structures_give_no_small_remainder():
    dice = np.c_[SCORES, np.where(ROWS < 50, np.nan, SCORES)]
    _, adults = withhold_small_groups([sum_cases("dice", dice[at:], str(at), None) for at in (0, 3)], 10)
    assert [row.rows for row in tabulate([adults]).rows] == [150, 0, 150]


def test_a_subgroup_is_found_although_its_scores_are_rounded():
    rounded = sum_classification(LABELS[4:], (0.1 + 0.8 * SCORES[4:]).astype(np.float16), "young", None)
    assert find_withheld([sum_classification(LABELS, 0.1 + 0.8 * SCORES, "", None), rounded]) == {"young": [0]}


@pytest.mark.parametrize(
    ("whole", "part", "is_contained"),
    [
        ([100], [], True),
        ([100], [92], True),
        ([100], [108], True),
        ([100], [91], False),
        ([100], [109], False),
        ([100, 500], [92, 108], False),
        ([0, BINS - 1], [3, BINS - 4], True),
        ([8, BINS - 9], [0, BINS - 1], True),
        ([9, BINS - 1], [0], False),
        ([0, BINS - 10], [BINS - 1], False),
    ],
)
def test_each_row_of_a_subgroup_needs_its_own_row_within_eight_bins(whole, part, is_contained):
    def group_of(bins):
        counts = np.zeros((2, BINS), np.int64)
        counts[1, bins] = 1
        return Group(from_counts(counts), 0)

    assert group_of(whole).contains(group_of(part)) == is_contained


def test_a_rare_outcome_does_not_cost_another():
    rare = sum_classification(ROWS < 3, SCORES / 2, "death", None)
    assert find_withheld([TASKS["binary"](ROWS, ""), rare]) == {"death": [0]}


def test_of_several_labels_only_the_rare_one_is_withheld():
    labels = np.c_[LABELS, ROWS < 3, ROWS < 0, ROWS > 2]
    assert find_withheld([sum_classification(labels, np.tile(SCORES, (4, 1)).T, "", None)]) == {"": [1, 3]}


@pytest.mark.security
@pytest.mark.parametrize(
    ("sizes", "withheld"), [((3, 0, 77, 120), [0, 2]), ((3, 4, 20, 173), [0, 1, 2]), ((6, 7, 20, 167), [0, 1])]
)
def test_the_other_classes_do_not_give_the_size_of_a_rare_one(sizes, withheld):
    labels = np.repeat(range(4), sizes)
    probabilities = np.random.default_rng(0).dirichlet(np.ones(4), len(labels))
    whole = sum_classification(labels, probabilities, "", None)
    subgroup = sum_classification(labels[::2], probabilities[::2], "women", None)
    assert find_withheld([whole, subgroup]) == {"": withheld, "women": [0, 1, 2, 3]}


def test_each_figure_is_that_of_the_rows_that_its_row_counts():
    random = np.random.default_rng(0)
    labels = [np.repeat(range(4), sizes) for sizes in ((3, 20, 77, 100), (40, 40, 40, 40))]
    scores = [random.dirichlet(np.ones(4), len(each)) for each in labels]
    small, large = (sum_classification(*rows, "", None) for rows in zip(labels, scores, strict=True))
    whole, rare, _, common, _ = tabulate([withhold_small_groups([small], 10)[0] + large], is_pooled=True).rows
    truth, predicted = np.concatenate(labels), np.concatenate(scores).argmax(axis=1)
    assert (whole.rows, whole.figures["accuracy"].value, whole.confusion) == (360, np.mean(truth == predicted), ())
    assert (common.rows, common.figures["ppv"].value) == (360, np.mean(truth[predicted == 2] == 2))
    assert (rare.rows, rare.figures["sensitivity"].value) == (160, np.mean(predicted[200:240] == 0))
