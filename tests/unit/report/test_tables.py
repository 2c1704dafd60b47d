"""The tables that a Custom workflow publishes reach the terminal, the report and Python."""

from __future__ import annotations

import math

import numpy as np
import pytest
from rich.console import Console

from fedjob.notebook import CompleteRun
from fedjob.results.report.page import render
from fedjob.results.report.summary import read_outcome
from fedjob.results.views.final_table import Summary
from fedjob.telemetry.records import Details, RoundRecord, Status, Table, append, write_status

MARKUP = "<b>[red]\x1b[2J"


@pytest.fixture
def folder(tmp_path):
    named = Table(MARKUP, {MARKUP: np.array([1 / 3, math.inf]), "n": [1200, 7]}, rows=("age", MARKUP), note=MARKUP)
    rounds = ((Table("Older", {"x": [1]}),), (named, Table("Long", {"x": np.arange(2003)}), Table("No", {"x": []})), ())
    append(tmp_path / "history.jsonl", *(RoundRecord(t, details=Details(tables=own)) for t, own in enumerate(rounds)))
    write_status(tmp_path / "status.json", Status(state="Complete"))
    return tmp_path


def test_python_gets_the_newest_tables_in_full(folder):
    named, long, empty = CompleteRun(folder).tables.values()
    assert (named.loc["age"].tolist(), named.iloc[1, 0]) == ([1 / 3, 1200], math.inf)
    assert (long["x"].tolist(), len(empty)) == (list(range(2003)), 0)


def test_terminal_and_report_show_text_as_text_and_count_further_rows(folder):
    console = Console(width=80)
    with console.capture() as shown:
        console.print(Summary(read_outcome(folder)))
    page = render(read_outcome(folder))
    for text in (shown.get(), page):
        assert all(cell in text for cell in ("0.3333", "1,200", "∞"))
        assert "\x1b[2J" not in text
    assert (shown.get().count("<b>[red]"), page.count("&lt;b&gt;[red]")) == (4, 4)
    assert "Not shown: 1,991 rows" in shown.get()
    assert "3 more rows in history.jsonl" in page


@pytest.mark.parametrize(("columns", "rows"), [({"a": [1], "b": [1, 2]}, ()), ({"a": [1]}, ("x", "y")), ({}, ())])
def test_a_ragged_table_is_refused(columns, rows):
    with pytest.raises(ValueError, match="'Fit': expected columns and rows of one length"):
        Table("Fit", columns, rows)
