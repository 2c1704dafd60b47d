"""A fitted model for its authors: the table in every view, the forest plot, the files, and several runs."""

import math
import re
from dataclasses import replace
from urllib.parse import unquote
from xml.etree import ElementTree as ET

import numpy as np
import pandas as pd
import pytest
from rich.console import Console

from fedjob.errors import StateError
from fedjob.notebook import CompleteRun
from fedjob.results.compared_runs import read_comparison
from fedjob.results.report import comparison_page, page
from fedjob.results.report.comparison_tables import compare_estimates
from fedjob.results.report.estimate_text import format_effect, format_p
from fedjob.results.report.estimates import tabulate_estimates
from fedjob.results.report.forest import draw_forest
from fedjob.results.report.statistics import statistics_charts
from fedjob.results.views.comparison_text import summary
from fedjob.results.views.live import final_table
from fedjob.telemetry import records, stored_report
from fedjob.telemetry.records import Estimate, Estimates, FeatureStatistics, Missing, Moments, Status, Table
from fedjob_console.curves import draw_curves

AGE = Estimate("age", "age", "", 2.0, 0.5, 8.0, 0.32)
NEVER = Estimate("smoking=never", "smoking", "never")
CURRENT = Estimate("smoking=current", "smoking", "current", 5.0, 2.5, 10.0, 1e-5)
MODEL = Estimates(
    title="Logistic regression of died",
    ratio="OR",
    effects=(AGE, NEVER, CURRENT),
    rows=1200,
    events=87,
    sites=("east", "north"),
    omitted=(Missing("west", "NoEvents", "no events"),),
    note="Robust errors.",
    terms=("age", "smoking=current"),
    covariance=((1 / 3, -1e-17), (-1e-17, math.pi)),
)
COEFFICIENTS = Table(MODEL.title, {"coefficient": [0.6931, 1.609]}, MODEL.terms)


def write_fit(folder, estimates=MODEL, table=COEFFICIENTS, statistics=()):
    folder.mkdir(exist_ok=True)
    details = records.Details(estimates=estimates, tables=(table,), statistics=statistics)
    records.append(folder / "history.jsonl", records.RoundRecord(0, seconds=1, details=details))
    records.write_status(folder / "status.json", Status(state="Complete"))
    return folder


def show(folder, width=80):
    console = Console(width=width)
    with console.capture() as shown:
        console.print(final_table(folder))
    return shown.get()


@pytest.mark.parametrize(
    ("ratio", "numbers", "expected"),
    [
        ("OR", (5.83, 3.1, 10.964), "5.83 (3.10–10.96)"),
        ("OR", (1.004, 1.0021, 1.0059), "1.0040 (1.0021–1.0059)"),
        ("HR", (1.5, 1.0004, 2.25), "1.50 (1.0004–2.25)"),
        ("HR", (0.5, 0.25, 0.998), "0.50 (0.25–0.998)"),
        ("RR", (0.014, 0.0004, 0.49), "0.014 (0.00040–0.49)"),
        ("OR", (3e12, 0, math.inf), "3.0e+12 (0–∞)"),
        ("OR", (2, math.nan, math.nan), "2.000 (no interval)"),
        ("OR", (math.nan,) * 3, "not estimable"),
        ("", (-0.52, -1.04, -0.001), "-0.52 (-1.04 to -0.0010)"),
        ("", (3.01e-9, 2.9e-9, 3.12e-9), "3.01e-09 (2.90e-09 to 3.12e-09)"),
    ],
)
def test_an_effect_has_the_digits_that_its_interval_needs(ratio, numbers, expected):
    assert format_effect(Estimate("x", "x", "", *numbers), Estimates("", ratio)) == expected


def test_a_p_value_is_not_rounded_to_the_level_of_significance():
    expected = {0: "<0.001", 0.0012: "0.001", 0.0496: "0.0496", 0.05004: "0.05004", 0.481: "0.48", 1: ">0.99"}
    assert {p: format_p(replace(AGE, p=p), MODEL) for p in expected} == expected


def test_terminal_and_report_lead_with_the_authors_table(tmp_path):
    report = page.write_reports(write_fit(tmp_path, replace(MODEL, confidence=0.9))).read_text()
    expected = ["OR (90 % CI)", "1 (reference)", "5.00 (2.50–10.00)", "1,200 patients, 87 events, 2 of 3 sites"]
    expected += ["west (no events)", "Robust errors.", "0.6931"]
    for text in (show(tmp_path), show(tmp_path, 40), report):
        assert sorted(expected, key=text.index) == expected
    assert report.index("Time in rounds") > report.index("Time and traffic</summary>")
    saved = re.search(r'download="forest.svg" href="[^,]*,([^"]*)', report)[1]
    assert unquote(saved) == (tmp_path / "forest.svg").read_text()


def test_the_estimate_within_sites_is_beside_the_pooled_one_everywhere(tmp_path):
    within = (Estimate("age", "age", value=math.nan), NEVER, replace(CURRENT, value=0.5, low=0.25, high=0.75))
    report = page.write_reports(write_fit(tmp_path, replace(MODEL, within_sites=within))).read_text()
    for text in (show(tmp_path), show(tmp_path, 40), report, (tmp_path / "forest.svg").read_text()):
        assert [
            each for each in ("Within sites", "5.00 (2.50", "0.50 (0.25", "not estimable") if each not in text
        ] == []
    saved = pd.read_csv(tmp_path / "estimates.csv", index_col=0)
    assert saved.loc["smoking=current", ["estimate", "estimate within sites"]].tolist() == [5, 0.5]
    assert saved["estimate within sites"].isna().tolist() == [True, True, False]


def test_the_result_lacks_an_omitted_site_although_it_missed_no_round(tmp_path):
    assert CompleteRun(write_fit(tmp_path)).missing_sites == ("west",)


def test_a_column_named_site_stays_apart_from_site_effects():
    effects = (Estimate("site=east", "site", "east"), Estimate("(site east)", "site", "east"))
    assert [row.label for row in tabulate_estimates(replace(MODEL, effects=effects)).rows] == ["site", "east"] * 2


def test_the_files_have_all_digits_and_do_not_outlive_their_fit(tmp_path):
    page.build(write_fit(tmp_path))
    saved = pd.read_csv(tmp_path / "covariance.csv", index_col=0, dtype=str).map(float)
    assert saved.equals(CompleteRun(tmp_path).covariance)
    assert np.array_equal(saved, MODEL.covariance)
    row = pd.read_csv(tmp_path / "estimates.csv", index_col=0).loc["smoking=current"]
    assert row[["estimate", "p", "n", "events", "omitted sites"]].tolist() == [5, 1e-5, 1200, 87, "west (no events)"]

    page.write_reports(write_fit(tmp_path, replace(MODEL, covariance=(), note="Too few rows.")))
    assert not (tmp_path / "covariance.csv").exists()
    with pytest.raises(StateError, match="no covariance matrix"):
        _ = CompleteRun(tmp_path).covariance


def test_names_stay_text(tmp_path):
    name = '=<blink>[red]"&\x1b[2J'
    effects = (replace(AGE, term=name, predictor=name, category=name),)
    model = Estimates(name, name, 0.95, effects, omitted=(Missing(name, name),), note=name)
    report = page.write_reports(write_fit(tmp_path, replace(model, terms=(name,), covariance=((1.0,),))))
    assert "<blink>" not in report.read_text() + comparison_page.render(read_comparison({name: tmp_path}))
    assert r'=<blink>[red]"&\x1b[2J' in ET.parse(tmp_path / "forest.svg").getroot().itertext()
    assert r'=<blink>[red]"&\x1b[2J' in show(tmp_path)
    for file in ("estimates.csv", "covariance.csv"):
        assert '"=' not in (tmp_path / file).read_text()


def test_marks_are_at_their_ticks_on_a_log_axis_that_a_huge_interval_does_not_stretch():
    huge = Estimate("rare", "rare", "", 1e9, 1e-200, 1e218)
    picture = ET.fromstring(draw_forest(replace(MODEL, effects=(*MODEL.effects, huge))))
    ticks = {each.text: float(each.get("x")) for each in picture.findall("{*}text")}
    squares = [float(each.get("x")) + 3 for each in picture.findall("{*}rect[@x]")]
    assert squares == pytest.approx([ticks["2"], ticks["1"], ticks["5"]], abs=0.6)
    assert ticks["10"] - ticks["5"] == pytest.approx(ticks["1"] - ticks["0.5"], abs=1)


@pytest.mark.parametrize("ratio", ["", "HR"])
def test_any_numbers_stay_within_the_picture(ratio):
    numbers = [0, 5e-324, 1e-90, 1, 1 + 1e-15, 1 + 1e-10, -3, 7, 1e90, 1.7e308, -1.7e308, math.inf, -math.inf, math.nan]
    rng = np.random.default_rng(0)
    for count in [0, 256, *[1, 2] * 100]:
        drawn = np.sort(rng.choice(numbers, (count, 3))).tolist()
        effects = tuple(Estimate("", str(at), "", value, low, high) for at, (low, value, high) in enumerate(drawn))
        picture = draw_forest(Estimates("", ratio, effects=effects))
        width = float(ET.fromstring(picture).get("width"))
        assert all(0 <= float(x) <= width for x in re.findall(r'(?: x="|d="M|\dH)([^ "]+)', picture))


def test_the_largest_covariance_leaves_the_console_its_table(tmp_path):
    covariance = np.random.default_rng(0).normal(size=(256, 256)).tolist()
    packed = stored_report.pack(write_fit(tmp_path, replace(MODEL, covariance=covariance)), Status())
    effects, coefficients = draw_curves(packed).tables
    assert (packed.extent, coefficients.title) == ("Complete", "Coefficients")
    assert (effects.rows[-1], effects.indented) == (("5.00 (2.50–10.00)", "<0.001"), [2, 3])


def test_runs_with_other_terms_families_and_tables_are_compared(tmp_path):
    former = Estimate("smoking=former", "smoking", "former", -1, -1.5, -0.5, 0.02)
    linear = Estimates("Linear regression of stay", effects=(NEVER, former), rows=90, sites=("east",))
    table_one = Table("Table 1", {"n": [759]}, ("men",), text={"Overall": ["759 (82 %)"]})
    folders = [write_fit(tmp_path / "a"), write_fit(tmp_path / "b", linear), write_fit(tmp_path / "c", None, table_one)]
    comparison = read_comparison({folder.name: folder for folder in folders})
    assert [(row.label, *row.cells[::2]) for row in compare_estimates(comparison).table.rows] == [
        ("Patients (rows)", "1,200", "90"),
        ("Events", "87", "–"),
        ("Sites", "2 of 3", "1"),
        ("age", "2.00 (0.50–8.00)", "–"),
        ("smoking", "", ""),
        ("never", "1 (reference)", "0 (reference)"),
        ("current", "5.00 (2.50–10.00)", "–"),
        ("former", "–", "-1.00 (-1.50 to -0.50)"),
    ]
    expected = ("OR (95", "Coefficient (95", linear.title, "-1.00 (", "west (no events)", "Table 1: c", "759 (82 %)")
    for text in (summary(comparison), summary(comparison, 60), comparison_page.render(comparison)):
        assert [each for each in expected if each not in text] == []


def test_statistics_without_figures_by_site_are_not_of_zero_sites(tmp_path):
    feature = FeatureStatistics("age", Moments(900, 61.5, 144), left_out=(Missing("west", "PeerLost"),))
    write_fit(tmp_path, None, statistics=(feature,))
    assert "of all but 1 site" in show(tmp_path)
    assert "900 values, all but 1 site" in summary(read_comparison({"a": tmp_path}))
    (chart,) = statistics_charts([feature])
    assert (chart.title, chart.finding) == ("age", "61.50 ± 12.00, of 900 values")


@pytest.mark.parametrize("fewer", [0, 2, 3])
def test_fits_that_differ_by_a_few_patients_get_a_caution(tmp_path, fewer):
    sizes = {"a": 90, "b": 90 - fewer}
    folders = {name: write_fit(tmp_path / name, Estimates("Fit", rows=rows)) for name, rows in sizes.items()}
    assert ("Some fits differ" in summary(read_comparison(folders))) == (fewer == 2)
