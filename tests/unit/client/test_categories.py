"""Values match a job's categories by text or by number, and errors say what differs without quoting one."""

import numpy as np
import pytest

from fedjob.tabular.columns import encode_categories


@pytest.mark.parametrize(
    ("values", "categories", "positions"),
    [
        ([True, False, None], ["false", "true"], [1, 0, np.nan]),
        ([1.0, 0.0, "TRUE"], ["TRUE", "FALSE"], [0, 1, 0]),
        ([1, "True"], ["True", "1"], [1, 0]),
        ([2, "01", " "], ["01", "02"], [1, 0, np.nan]),
        (["fru\u0308her"], ["nie", "fr\u00fcher"], [1]),
    ],
)
def test_values_match_by_text_or_by_number(values, categories, positions):
    np.testing.assert_array_equal(encode_categories(values, categories, "x"), positions)


@pytest.mark.parametrize(
    ("values", "categories", "advice"),
    [
        (["Never "], ["never", "former"], "only in letter case or spaces"),
        (["2.0"], ["1", "2"], "read codes such as 3.0 as numbers"),
        ([True], ["no", "yes"], "it has numbers or booleans"),
        ([1825], ["18_25", "26"], "add them to the job"),
        (["secret"], ["no", "yes"], "add them to the job"),
        ([True], ["true", "TRUE"], "match several categories"),
    ],
)
def test_an_error_says_how_values_differ(values, categories, advice):
    with pytest.raises(ValueError, match=advice) as raised:
        encode_categories(values, categories, "x")
    assert str(values[0]) not in str(raised.value)
