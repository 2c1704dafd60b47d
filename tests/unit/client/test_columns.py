"""Every kind of column is read as pandas reads it, or refused by its name."""

import datetime as dt
from decimal import Decimal

import numpy as np
import pandas as pd
import pytest

from fedjob.tabular.columns import read

PLAIN = [1, None, 4]
DAYS = pd.to_timedelta(pd.Series([1.0, None, 4.0]), unit="D")
DATES = pd.Timestamp(0) + DAYS
ZONED = DATES.dt.tz_localize("UTC").dt.tz_convert("Asia/Tokyo")
ONE_AND_FOUR = {
    "": [
        PLAIN,
        *(pd.Series(PLAIN, dtype=dtype) for dtype in ("float32", "Int64", "Float64", "category", object)),
        pd.Series(PLAIN, dtype="Sparse[float]"),
        pd.Series(["1", None, " 4.0"], dtype="string"),
        ["1", "", "4"],
        [b"1", b"", b"4"],
        [Decimal(1), Decimal("NaN"), Decimal(4)],
        [True, pd.NA, np.int8(4)],
        np.ma.masked_equal([1, -999, 4], -999),
        list(np.ma.masked_equal([1, -999, 4], -999)),
    ],
    "days": [
        *(DAYS.astype(f"m8[{tick}]") for tick in ("s", "us", "ns")),
        DAYS.astype("category"),
        np.array([24, "NaT", 96], "m8[h]"),
        [dt.timedelta(1), None, np.timedelta64(4, "D")],
    ],
    "days since 1970-01-01": [
        *(DATES.astype(f"M8[{tick}]") for tick in ("s", "ns")),
        DATES.dt.date,
        list(DATES),
        list(DATES.to_numpy()),
        DATES.to_numpy().astype("M8[D]"),
    ],
    "days since 1970-01-01 UTC": [ZONED, ZONED.astype("category"), pd.DatetimeIndex(ZONED)],
}


def seen(table, name="x"):
    column = read(table, name)
    return column.values.tolist(), column.unit, column.missing


@pytest.mark.parametrize("unit", ONE_AND_FOUR)
def test_values_units_and_missing_values(unit):
    for column in ONE_AND_FOUR[unit]:
        assert seen({"x": column}) == ([1, 4], unit, 1), column


@pytest.mark.nightly  # whose environment has pyarrow
def test_arrow_columns():
    pa = pytest.importorskip("pyarrow")
    for unit, column in zip(ONE_AND_FOUR, (PLAIN, DAYS, DATES, ZONED), strict=True):
        table = pa.table({"x": column})
        assert seen(table) == seen(table.to_pandas(types_mapper=pd.ArrowDtype)) == ([1, 4], unit, 1)


@pytest.mark.integration
def test_tensors():
    import torch

    tensor = torch.tensor([1, np.nan, 4], dtype=torch.bfloat16, requires_grad=True)
    assert seen({"x": tensor}) == seen({"x": list(tensor)}) == ([1, 4], "", 1)


def test_tables():
    frame = pd.DataFrame({"y": ["a", "b"], "x": [1, 4]})
    levels = frame.set_axis(pd.MultiIndex.from_tuples([("y", "z"), ("x", "")]), axis=1)
    for table in (frame, frame.to_records(), levels, {"x": range(1, 5, 3), "y": [1]}):
        assert seen(table) == ([1, 4], "", 0)
    assert seen(pd.DataFrame([[1], [4]]), "0") == ([1, 4], "", 0)
    assert seen(pd.DataFrame()) == seen(frame[:0]) == ([], "", 0)


@pytest.mark.parametrize(
    ("table", "why"),
    [
        ({"X": [1]}, "is missing"),
        (np.ones((3, 2)), "has no names"),
        (pd.DataFrame([[1, 2]], columns=["x", "x"]), "occurs 2 times"),
        (pd.DataFrame([[1]], columns=pd.MultiIndex.from_tuples([("x", "mean")])), "MultiIndex"),
        ({"x": np.ones((3, 2))}, "2 dimensions"),
        ({"x": np.array([1j])}, "complex"),
        ({"x": [np.complex64(1j)]}, "complex"),
        ({"x": "123"}, "is a str"),
        ({"x": {0: 1}}, "is a dict"),
        ({"x": [1, dt.date(2020, 1, 1)]}, "mixes"),
        ({"x": np.array([1], "m8[M]")}, "months"),
        ({"x": pd.period_range("2020", periods=2)}, "Period"),
        ({"x": 10**17 + np.arange(99)}, "too large"),
        ({"x": [10**17 + 1, None]}, "too large"),
        *(({"x": [text]}, "not numeric") for text in ("Jane", "18_25", "1,5", "<5")),
        ({"x": [-np.inf]}, "infinite"),
    ],
)
def test_what_has_no_right_meaning_is_refused_by_name(table, why):
    with pytest.raises(ValueError, match=f"'x' .*{why}") as caught:
        read(table, "x")
    assert "Jane" not in str(caught.value)
