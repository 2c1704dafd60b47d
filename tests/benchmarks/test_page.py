"""The pages, the chart and the README show the recorded result."""

from __future__ import annotations

import importlib
import json
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
RECORDED = json.loads((ROOT / "benchmarks/recorded.json").read_text("utf-8"))
REGENERATE = "run: python benchmarks/page.py benchmarks/recorded.json"


@pytest.fixture
def benchmark(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "benchmarks")
    return importlib.import_module


def test_the_pages_and_the_chart_show_the_recorded_result(benchmark, tmp_path):
    page = benchmark("page")
    for path in page.PAGES:
        text = path.read_text("utf-8")
        assert page.filled(text, RECORDED) == text, REGENERATE
    benchmark("plot").draw(RECORDED, tmp_path / "chart.svg")
    assert (tmp_path / "chart.svg").read_text("utf-8") == page.PICTURE.read_text("utf-8"), REGENERATE


def test_a_new_result_changes_the_figures_and_their_ratios(benchmark):
    page = benchmark("page")
    slower = {**RECORDED, "round": {**RECORDED["round"], "value": 10.0, "peers": {"nvflare": 5.0, "flower": 250.0}}}
    assert "| 10.0 s | 5.00 s (0.5 ×) | 250 s (25 ×) |" in page.filled(page.PAGES[0].read_text("utf-8"), slower)


def test_the_readme_repeats_the_round_times_of_the_page(benchmark):
    readme = (ROOT / "README.md").read_text("utf-8")
    for label, bars in benchmark("plot").round_times(RECORDED):
        assert f"| {label} | {' | '.join(bar.text for bar in bars)} |" in readme
