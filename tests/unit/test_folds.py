"""A person stays in one fold, and at one simulated site."""

from decimal import Decimal

import numpy as np
import pandas as pd
import pytest

import fedjob


def test_folds_are_fixed_for_all_releases():
    # The first 16 digits of `printf 0/P-001 | sha256sum`, modulo 5.
    assert fedjob.fold(["P-001", "P-002", "P-003"], 5).tolist() == [4, 3, 4]


def test_other_rows_move_no_person_and_folds_have_similar_sizes():
    ids = np.arange(5000)
    folds = fedjob.fold(ids, 5)
    chosen = np.random.default_rng(0).choice(ids, 700)
    assert (fedjob.fold(chosen, 5) == folds[chosen]).all()
    assert np.bincount(folds) == pytest.approx([1000] * 5, abs=90)
    assert (fedjob.fold(ids, 5, seed=1) == folds).mean() == pytest.approx(0.2, abs=0.03)


@pytest.mark.parametrize("kind", [float, str, "Int64", "category", "string", Decimal])
def test_the_type_of_a_column_does_not_matter(kind):
    ids = pd.Series(range(100, 140), index=range(40, 0, -1))
    converted = ids.map(Decimal) if kind is Decimal else ids.astype(kind)
    assert fedjob.fold(converted, 4).tolist() == fedjob.fold(list(range(100, 140)), 4).tolist()


@pytest.mark.parametrize("bad", [None, np.nan, pd.NA, " ", 1.5, 2.0**60])
def test_a_missing_or_rounded_id_is_an_error(bad):
    with pytest.raises(ValueError, match="row 1 has no usable ID"):
        fedjob.fold([7, bad], 5)


def test_a_table_or_one_fold_is_an_error():
    with pytest.raises(TypeError, match="ids is a DataFrame, expected one column"):
        fedjob.fold(pd.DataFrame({"id": [1, 2]}), 5)
    with pytest.raises(ValueError, match="k is 1"):
        fedjob.fold([1, 2], 1)


@pytest.mark.parametrize(
    ("method", "options"), [("iid", {}), ("quantity", {}), ("dirichlet", {"bins": 2}), ("label", {"classes": 1})]
)
def test_a_partition_keeps_groups_together(method, options):
    patients = np.random.default_rng(0).integers(0, 90, 600)
    labels = patients % 3
    parts = [fedjob.partition(labels, method, groups=patients, site=at, sites=3, **options) for at in range(3)]
    assert sorted(np.concatenate(parts)) == list(range(600))
    assert sum(len(set(patients[part])) for part in parts) == len(set(patients))
    if method == "label":
        assert [len(set(labels[part])) for part in parts] == [1, 1, 1]


def test_a_partition_needs_a_group_for_each_row_and_each_site():
    with pytest.raises(ValueError, match="groups has 2 IDs, expected one for each of 9 rows"):
        fedjob.partition(9, groups=[1, 2], site=0, sites=3)
    with pytest.raises(ValueError, match="2 groups are too few for 3 sites"):
        fedjob.partition(4, groups=[1, 2, 1, 2], site=0, sites=3)
