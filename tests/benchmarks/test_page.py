"""The pages, the chart and the README show the recorded result."""

from __future__ import annotations

import json
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

ROOT = Path(__file__).parents[2]
RECORDED = json.loads((ROOT / "benchmarks/recorded.json").read_text("utf-8"))
REGENERATE = "run: python benchmarks/page.py benchmarks/recorded.json"
OTHER = {"date": "2027-01-05", "processor": "Other", "python": "3.99.1"}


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
    slower["round"]["detail"] = {**RECORDED["round"]["detail"], "ratios": {}}
    assert "| 10.0 s | 5.00 s (0.5 ×) | 250 s (25 ×) |" in page.filled(page.PAGES[0].read_text("utf-8"), slower)


def test_recorded_figures_complete_a_result_with_as_many_cores_only(benchmark):
    completed = benchmark("page").completed
    result = {"machine": RECORDED["machine"], "disk": {"detail": {"size": "1 GiB"}}, "round": {"error": "timeout"}}
    assert completed(result, RECORDED) == {**RECORDED, "disk": result["disk"]}
    assert "round" not in completed({**result, "machine": {**RECORDED["machine"], "cores": 999}}, RECORDED)


@pytest.fixture
def record(benchmark, tmp_path):
    """Return a function that takes figures on another machine, and returns the reference page and the README."""

    def pages(figures):
        page, path = benchmark("page"), tmp_path / "bench.json"
        benchmark("run")._write(path, RECORDED["machine"] | OTHER, figures, {}, keep=False)
        completed = page.completed(json.loads(path.read_text("utf-8")), RECORDED)
        return [page.filled(each.read_text("utf-8"), completed) for each in page.PAGES]

    return pages


@pytest.fixture
def measure(benchmark, monkeypatch):
    """Return a function that makes the figure of a case from the rounds of its runs."""

    def figure(name, ours, peers, failed):
        far_round = benchmark("far_round")
        arms = {arm: [SimpleNamespace(round_seconds=seconds)] for arm, seconds in ours.items()}
        runs = {peer: benchmark("peers").PeerRun("", {}, seconds, {}, {}, {}) for peer, seconds in peers.items()}
        monkeypatch.setattr(far_round, "run_arms", lambda *_: arms)
        monkeypatch.setattr(far_round, "peer_runs", lambda *_: (runs, failed))
        return far_round.measure(name, benchmark("figure").Settings())

    return figure


@pytest.mark.integration
def test_a_case_is_recorded_by_itself_with_its_conditions_and_caveats(measure, record):
    ours = {"plain": [20.0] * 3, "deltas": [10.0] * 3}
    figure = measure("far-buffers", ours, {"flower-far": [70.0]}, {"nvflare-far": "timeout"})
    reference, readme = record({"far-buffers": figure})

    conditions = "512 MiB, 1 site, 1 Gbit/s, 200 ms, 64 MiB TCP buffers"
    assert f"| Round, {conditions} | 10.0 s | not measured | 70.0 s (7.0 ×) |" in readme
    assert f"| {conditions} | 3 | 20.0 s | 10.0 s | not measured | 70.0 s (7.0 ×) |" in reference
    for note in ("TCP buffers): failed.", "TCP buffers): out of memory; compared over 1 of 3 rounds."):
        assert note in reference


@pytest.mark.integration
def test_a_job_with_training_shows_the_mean_and_the_utilization_of_its_steady_rounds(benchmark, measure, record):
    ours = {"plain": [50.0] * 6, "deltas": [30.0, 30.0, *[20.0] * 4], "overlap": [10.0, 30.0, 10.0, 10.0, 10.0, 20.0]}
    peers = {"nvflare-far": [90.0, 90.0, *[40.0] * 4], "flower-far": [50.0] * 6}
    figure = measure("hospital-training", ours, peers, {})
    reference, readme = record({"hospital-training": figure})

    conditions = "64 MiB, 3 sites, 10 s of training, 100 Mbit/s, 50 ms, default TCP buffers"
    overlapping = "12.5 s, 80% | 40.0 s (3.2 ×), 25% | 50.0 s (4.0 ×), 20% |"
    assert f"| {conditions} | 4 | 50.0 s, 20% | 20.0 s, 50% | 40.0 s (2.0 ×), 25% |" in reference
    assert f"| {conditions}, with overlap | 4 |  | {overlapping}" in reference
    assert f"| Round, {conditions}, with overlap | {overlapping}" in readme
    assert f"| Round, {conditions} |" not in readme
    assert not figure.further[0].met

    versions = f"NVFLARE {benchmark('peers.nvflare').VERSION}, Flower {benchmark('peers.flower').VERSION}"
    assert re.search(rf"^Row \d: measured on Other with Python 3\.99\.1, {versions}\.$", readme, re.MULTILINE)


def test_the_pages_show_every_case_of_the_transport(benchmark):
    page = benchmark("page")
    assert tuple(benchmark("far_round").MEASURES) == page._HOSPITAL + page._FAR
    assert tuple(benchmark("deltas").MEASURES) == page._DELTAS


def test_a_table_names_the_processor_and_the_python_of_each_of_its_benchmarks(benchmark):
    old = {"processor": "Old", "versions": {"Python": "3.11"}}
    gateway = RECORDED["gateway"] | old
    block = "<!-- benchmarks/page.py: gateway -->\n<!-- end -->"

    def fill(setup):
        result = {**RECORDED, "gateway": gateway, "remote-sites": RECORDED["remote-sites"] | setup}
        return benchmark("page").filled(block, result)

    assert "\nMeasured on Old with Python 3.11.\n" in fill(old)
    assert "Benchmark `remote-sites`: measured on New with Python 3.11." in fill(old | {"processor": "New"})
    mixed = fill(old | {"versions": {"Python": "3.14"}})
    assert "Benchmark `gateway`: measured on Old with Python 3.11." in mixed
    assert "Benchmark `remote-sites`: measured on Old with Python 3.14." in mixed


def test_a_simulation_is_shown_once_recorded_and_meets_its_goal_only_with_the_same_accuracy(benchmark):
    page, simulation = benchmark("page"), benchmark("simulation")
    ours = {"seconds": 30.0, "first_round_seconds": 12.0, "later_round_seconds": 2.0, "accuracy": 0.773}
    ours |= {"cpu_seconds": {"sites": 50.0, "server": 8.0}, "peak_mib": {"sites": 3000.0, "server": 90.0}}
    runs = {"fedjob": ours, "fedjob-in-process": {**ours, "seconds": 20.0}}
    runs |= {"flower": {**ours, "seconds": 90.0}, "flower-tuned": {**ours, "seconds": 60.0}}
    result = {
        **RECORDED,
        "simulation": {**RECORDED["simulation"], "detail": {"sites": 100, "rounds": 10, "runs": runs}},
    }
    text = page.filled(page.PAGES[0].read_text("utf-8"), result)
    assert "| fedjob | 30.0 s | 12.0 s | 2.00 s | 58 s | 3,090 MiB | 0.773 |" in text
    assert "| fedjob `--debug` | 20.0 s |" in text
    assert "| Flower, 1 CPU a client | 60.0 s |" in text
    assert simulation.meets_goal(runs)
    assert not simulation.meets_goal({"fedjob": ours})
    assert not simulation.meets_goal({**runs, "flower-tuned": {**ours, "seconds": 27.0}})
    assert not simulation.meets_goal({**runs, "flower": {**runs["flower"], "accuracy": 0.74}})
