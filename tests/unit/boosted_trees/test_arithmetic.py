"""Exact sums, cuts and the stored form of boosted trees."""

import math
from dataclasses import replace

import numpy as np
import pytest

from fedjob.tabular.boosted_trees import cuts
from fedjob.tabular.boosted_trees.ensemble import LEAF, NODE, Ensemble, read_ensemble
from fedjob.tabular.boosted_trees.exact_sums import exact_sum, value_of

LARGEST = np.finfo(np.float32).max


@pytest.mark.parametrize("scale", [1e-40, 1.0, -1e60])
def test_a_sum_is_the_same_however_its_terms_are_divided(scale):
    random = np.random.default_rng(0)
    values = (random.standard_normal(1000) + 0.5) * 10.0 ** random.integers(-6, 6, 1000) * scale
    whole = value_of(exact_sum(values))
    assert value_of(sum(map(exact_sum, np.array_split(np.sort(values), 7)))) == whole
    assert whole == pytest.approx(math.fsum(values), rel=1e-6, abs=0)


def cuts_of(values, bins):
    keys = cuts.sorted_keys(np.asarray(values, np.float32))

    def count(level, prefixes):
        assert len(prefixes[0]) <= cuts.FINER * bins  # sites reject more
        return cuts.counts(keys, level, prefixes[0])[None]

    (found,) = cuts.cuts_of(cuts.find_intervals(count, 1, bins), bins)
    assert found[-1] == LARGEST
    return found[found < LARGEST]


@pytest.mark.parametrize(("middle", "spread"), [(0, 1), (0, 1e-20), (-52.52, 0.01), (1.7e9, 1e6)])
def test_bins_have_similar_sizes_at_any_scale(middle, spread):
    values = (np.random.default_rng(0).standard_normal(5000) * spread + middle).astype(np.float32)
    sizes = np.bincount(np.searchsorted(cuts_of(values, 16), values, "right"))
    assert len(sizes) == 16
    assert 5000 / 16 / 3 < sizes.min() <= sizes.max() < 5000 / 16 * 2


def test_a_cut_is_a_round_number_and_no_value_of_one_row():
    values = np.random.default_rng(0).lognormal(10, 1, 300).astype(np.float32)
    found = cuts_of(values, 256)
    assert not np.isin(found, values).any()
    assert not (found.view(np.uint32) % 2**14).any()


def test_frequent_and_rare_values_keep_bins_of_their_own():
    values = np.concatenate([np.random.default_rng(0).standard_normal(1000), np.zeros(500), -np.zeros(500)])
    bins = np.searchsorted(cuts_of(values, 8), values.astype(np.float32), "right")
    assert (values[bins == bins[-1]] == 0).all()
    assert 0 < cuts_of([0] * 5000 + [1] * 3, 8).item() <= 1


@pytest.mark.parametrize("seed", range(20))
def test_while_a_bin_is_free_no_bin_mixes_more_than_ten_values(seed):
    random = np.random.default_rng(seed)
    distinct = random.integers(2, 400)
    levels = random.choice([0, 1, -50], distinct) + random.standard_normal(distinct) * 10.0 ** random.integers(-6, 3)
    values = np.repeat(levels, random.choice([1, 6, 11, 40, 5000], distinct)).astype(np.float32)
    found = cuts_of(values, 256)
    levels, rows = np.unique(values, return_counts=True)
    bins = np.searchsorted(found, levels, "right")
    mixed = np.bincount(bins) > 1
    assert len(found) == 255 or (np.bincount(bins, rows)[mixed] <= 10).all()


@pytest.mark.parametrize("bins", [64, 256])
@pytest.mark.parametrize("rare", [[999], [-999], [50], [-30, 40, 60, 500, 999]], ids=str)
def test_eleven_values_beyond_a_gap_keep_a_bin_although_none_is_free(rare, bins):
    random = np.random.default_rng(0)
    usual = np.append(random.exponential(size=50_000).round(2), random.normal(120, 3, 50_000))
    found = cuts_of(np.append(usual, np.repeat(rare, 11)), bins)
    own = set(np.searchsorted(found, rare, "right"))
    assert (len(found), len(own)) == (bins - 1, len(rare))
    assert own.isdisjoint(np.searchsorted(found, usual, "right"))


def test_gaps_leave_most_bins_to_the_frequent_values():
    values = np.append(np.random.default_rng(0).random(50_000), np.repeat(np.arange(1, 100) * 10, 11))
    assert (cuts_of(values, 64) <= 1).sum() >= 45


def test_ten_values_are_not_told_apart():
    assert len(cuts_of([0] * 5000 + [4] * 5 + [5] * 5, 256)) == 1
    assert len(cuts_of([0] * 5000 + [4] * 5 + [5] * 6, 256)) == 2


@pytest.mark.parametrize("values", [[np.nan] * 50, [7] * 50])
def test_a_column_without_two_values_has_no_cut(values):
    assert not len(cuts_of(values, 8))


STUMP = np.array([(0, 0.5, 1, 1, 0, 2, 9), (LEAF, 0, 0, 0, -1, 0, 4), (LEAF, 0, 0, 0, 1, 0, 5)], NODE)
MODEL = Ensemble("Regression", 1, ("Größe",), 10.0, np.array([[0.5, LARGEST]], np.float32)).with_trees([STUMP, STUMP])


def test_a_model_comes_back_from_its_tensors():
    model = read_ensemble(MODEL.tensors())
    assert model.digest == MODEL.digest
    assert model.margins([np.array([0.4, 0.5, np.nan], np.float32)]).tolist() == [[8, 12, 8]]


@pytest.mark.parametrize(("field", "value"), [("left", 0), ("left", 2), ("left", 4), ("feature", 1), ("value", np.nan)])
def test_a_model_whose_nodes_are_no_tree_is_refused(field, value):
    nodes = MODEL.nodes.copy()
    nodes[field][0] = value
    with pytest.raises(ValueError, match="not a model of boosted trees"):
        read_ensemble(replace(MODEL, nodes=nodes).tensors())


@pytest.mark.parametrize("seed", range(20))
def test_intervals_merge_in_the_order_of_one_smallest_pair_at_a_time(seed):
    random = np.random.default_rng(seed)
    sizes, follows_gap = random.integers(1, 2 + seed, 60), random.random(60) < 0.1
    order = cuts._merging_order(sizes.copy(), follows_gap).tolist()
    firsts, expected = np.arange(60), []
    while not follows_gap[firsts[1:]].all():
        at = np.argmin(np.where(follows_gap[firsts[1:]], np.inf, sizes[:-1] + sizes[1:]))
        expected.append(firsts[at + 1])
        sizes[at] += sizes[at + 1]
        sizes, firsts = np.delete(sizes, at + 1), np.delete(firsts, at + 1)
    assert order == expected
