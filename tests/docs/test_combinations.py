"""The table of workflows, trainers and settings."""

from pathlib import Path

from fedjob.algorithms import WORKFLOWS
from harness import combinations

PAGE = Path(__file__).parents[2] / "docs/reference/combinations.md"


def test_the_page_is_current():
    assert PAGE.read_text("utf-8") == combinations.markdown(), (
        "run: PYTHONPATH=tests python -m harness.combinations > docs/reference/combinations.md"
    )


def test_jobs_may_have_aggregators_if_their_algorithm_needs_only_a_sum():
    allowed = {name for name in WORKFLOWS if combinations.accepts(name, combinations.SETTINGS["Aggregators"])}
    assert allowed == {name for name, algorithm in WORKFLOWS.items() if algorithm.summed}
