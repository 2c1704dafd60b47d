"""Statistics jobs in one process, and the figures that pandas gives for their Table 1."""

import contextlib

import pandas as pd
import pytest

import fedjob
from fedjob import testing
from fedjob.api.v1alpha1.defects import Acceptance
from fedjob.api.v1alpha1.privacy import Privacy
from fedjob.api.v1alpha1.workflows.statistics import Statistics

SITES_MAY_DIFFER = (Acceptance(reason="SitesDiffer"),)


def run(options, tables, *, masks=True, rounds=1, min_count=0, **more):
    """Run a job whose sites call `send_statistics`. Masks come with pooled thresholds."""
    options = {**options, "thresholds": "Pooled"} if masks else options
    workflow = Statistics.model_validate({"rounds": rounds, "options": options})
    script = testing.Script(lambda: _send(tables, min_count))
    privacy = Privacy.model_validate({"secureAggregation": "Masks" if masks else "None"})
    return testing.run(workflow, {}, dict.fromkeys(tables, script), privacy=privacy, **more)


def _send(tables, min_count):
    fedjob.init()
    with contextlib.suppress(ValueError):  # the site has declined
        fedjob.send_statistics(tables[fedjob.get_site_name()], min_count=min_count)


def read_table(result):
    """Return the numbers and the text of Table 1."""
    (table,) = result.history[0].details.tables
    return pd.DataFrame(table.columns, table.rows), pd.DataFrame(table.text, table.rows)


def assert_equals_pandas(numbers, text, options, rows):
    """Assert that each figure of the pooled columns is exact, or marked. Categories must be whole numbers."""
    columns = {"Overall": rows}
    if group_by := options.get("groupBy"):
        name = group_by["name"]
        columns = {f"{name} = {each}": rows[rows[name] == int(each)] for each in group_by["categories"]}
        columns["Overall"] = rows.dropna(subset=name)
    for column, own in columns.items():
        expected = _list_figures(options, own)
        for row, cell in text[column].items():
            is_marked = cell == "suppressed" or bool(set(cell) & set("≥≈*"))
            assert numbers.loc[row, f"{column}: partial"] == is_marked
            for figure, value in expected[row].items():
                found = numbers.loc[row, f"{column}: {figure}"]
                if pd.isna(found) or set(cell) & set("≈*"):
                    continue
                if cell.startswith("≥") or (figure == "%" and "≥" in cell):
                    assert found <= value + 1e-9, (row, column)
                else:
                    assert found == pytest.approx(value, rel=1e-12), (row, column)


def _list_figures(options, rows):
    found = {"n": {"n": len(rows)}}
    for feature in options["features"]:
        name = feature["name"]
        values = rows[name].dropna()
        found[f"{name}, missing (%)"] = {"n": rows[name].isna().sum(), "%": 100 * rows[name].isna().mean()}
        found[f"{name}, mean (SD)"] = {"n": len(values), "mean": values.mean(), "SD": values.std()}
        quartiles = values.quantile([0.25, 0.5, 0.75])
        found[f"{name}, median [Q1, Q3]"] = dict(zip(("Q1", "median", "Q3"), quartiles, strict=True))
        for category in feature.get("categories", ()):
            matches = values == int(category)
            found[f"{name} = {category}, n (%)"] = {"n": matches.sum(), "%": 100 * matches.mean()}
    return found
