"""Table 1 of the `lung` study under masks, with its 18 real institutions as sites."""

import pytest
from lifelines.datasets import load_lung

from fedjob import testing
from harness.statistics_jobs import assert_equals_pandas, read_table, run

LUNG = load_lung().dropna(subset="inst")
SITES = {f"inst-{number:.0f}": rows for number, rows in LUNG.groupby("inst")}
NUMERIC = ("age", "time", "ph.ecog", "ph.karno", "pat.karno", "meal.cal", "wt.loss")
OPTIONS = {
    "features": [*({"name": name, "median": True} for name in NUMERIC), {"name": "status", "categories": ["0", "1"]}],
    "groupBy": {"name": "sex", "categories": ["1", "2"]},
}


@pytest.mark.nightly
def test_every_institution_takes_part_and_the_table_equals_pandas_also_after_a_kill():
    result = run(OPTIONS, SITES, rounds=2)
    numbers, text = read_table(result)
    assert [len(record.contributors) for record in result.history] == [18, 18]
    assert_equals_pandas(numbers, text, OPTIONS, LUNG)
    assert not numbers[~numbers.index.str.contains("missing")].filter(like="partial").any(axis=None)
    assert text.Overall["ph.ecog, missing (%)"] == "suppressed"

    killed = run(OPTIONS, SITES, rounds=2, faults=testing.Faults(kill_before=frozenset({result.calls // 2})))
    assert read_table(killed)[0].equals(numbers)
    assert killed.history[-1].details.statistics == result.history[-1].details.statistics
