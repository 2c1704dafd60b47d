"""What a workflow tells of its rounds, from the history to each place where people read it."""

from __future__ import annotations

import json
import math
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from plotly.graph_objects import Figure
from rich.console import Console

from fedjob.api import JobStatus
from fedjob.cluster.status import views
from fedjob.results.report.summary import read_outcome
from fedjob.results.report.workflow_plots import workflow_charts
from fedjob.results.views import live
from fedjob.server.hub_reporter import body
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.server.status import JobProgress, status
from fedjob.telemetry.contribution import columns
from fedjob.telemetry.counters import ServerCounters
from fedjob.telemetry.events import RoundCompleted
from fedjob.telemetry.prometheus import ServerSeries
from fedjob.telemetry.records import (
    HISTORY_FILE,
    Contribution,
    Details,
    JobRef,
    RoundRecord,
    SiteRound,
    SiteStatus,
    Status,
    Transfer,
    append,
    from_json,
)
from fedjob_operator.hub_api.progress import manifest

SITES = {"a": SiteRound(10), "b": SiteRound(10)}
HISTORY = (
    RoundRecord(0, sites=SITES, details=Details("a", 0, (), {"a": 0.25, "b": 0.5}, {"a": 3, "b": 0}, {"a": 1.5}),
                transfers=(Transfer("a", "b", 100), Transfer("b", "a", 7, relayed=True))),
    RoundRecord(1, sites=SITES, details=Details("b", 1, ("b", "a"), {"a": 1.25}, {"a": 2})),
    RoundRecord(2, "Evaluate", transfers=(Transfer("a", "b", 200),)),
)  # fmt: skip
HEADERS, CELLS = "share led staleness drift direct relayed", "75 % 1 2 1.500 300 B"
COURSE = "leader b after 1 failed leader order b, a"


@pytest.fixture
def now(tmp_path: Path) -> Status:
    """The status of a server that was restarted after the first round."""
    append(tmp_path / HISTORY_FILE, *HISTORY)
    progress = JobProgress(JobRef("j"), 2)
    progress.recall(HISTORY[:1])
    for record in HISTORY[1:]:
        progress.apply(RoundCompleted(record))
    found = status(progress, Coordinator("ab", frozenset(), Limits(1.0, 0.0, 1.0, 1.0, 1.0), tmp_path))
    return replace(found, sites=tuple(replace(site, examples=10) for site in found.sites))


def words(view: Any) -> str:
    console = Console(width=120, color_system=None)
    with console.capture() as captured:
        console.print(view)
    return " ".join(word for word in captured.get().split() if word not in "│┃")


def at_hub(report: Any) -> Any:
    job = {"metadata": {"namespace": "n", "name": "j", "uid": "u", "resourceVersion": "7"}}
    written = manifest(job, from_json(Status, report), datetime.now(UTC))
    JobStatus.model_validate(written["status"])
    return written


def test_the_status_sums_over_rounds_and_restarts(now: Status) -> None:
    assert [site.contribution for site in now.sites] == [
        Contribution(0.75, 1, 2, 1.5, 300, 0),
        Contribution(0.25, 1, 0, None, 0, 7),
    ]


def test_local_views_and_those_of_a_cluster_say_the_same(now: Status, tmp_path: Path) -> None:
    job = at_hub(json.loads(body(now)))
    running = (live.render([now], now=now.updated_at, width=120), views.render(job))
    for view in (*running, live.final_table(tmp_path)):
        assert HEADERS in words(view)
        assert CELLS in words(view)
    for view in (*running, "\n".join(live.lines(None, now)), views.line(job)):
        assert COURSE in words(view)


def test_a_narrow_terminal_keeps_the_first_columns(now: Status) -> None:
    assert "examples share led a " in words(live.render([now], now=now.updated_at, width=60))


def test_shares_that_repeat_the_examples_are_left_out() -> None:
    assert columns([(10, Contribution(0.25)), (30, Contribution(0.75))]) == {}
    assert columns([(10, Contribution(1.0)), (30, Contribution(0.0))]) == {"share": ("100 %", "0 %")}
    assert "share" in columns([(10, Contribution(1.0, staleness=0))])


def test_the_hub_drops_values_that_a_status_cannot_hold_as_if_an_older_server_had_reported() -> None:
    odd = Status(sites=(SiteStatus("a", contribution=Contribution(math.nan, -1, -1, math.inf, 2**63)),))
    odd = replace(odd, progress=replace(odd.progress, leader="No Site", order=("x",)))
    assert at_hub(json.loads(body(odd))) == at_hub({"sites": [{"name": "a"}]})


def test_series_are_by_site(now: Status) -> None:
    series = ServerSeries("n", "j", lambda: now, dict, ServerCounters(), 1.0, float)
    found = {
        family.name.removeprefix("fedjob_server_"): {
            " ".join([*s.labels.values()][2:]): s.value for s in family.samples
        }
        for family in series.collect()
    }
    assert found["site_share"] == {"a": 0.75, "b": 0.25}
    assert (found["site_staleness"], found["site_drift"]) == ({"a": 2, "b": 0}, {"a": 1.5})
    assert (found["leader_term"], found["peer_bytes"]) == ({"b": 1}, {"a direct": 300, "b relayed": 7})


def test_the_report_draws_what_the_workflow_has_told(tmp_path: Path) -> None:
    append(tmp_path / HISTORY_FILE, RoundRecord(0, sites=SITES))
    assert workflow_charts(read_outcome(tmp_path)) == []
    append(tmp_path / HISTORY_FILE, *HISTORY)
    drawn = {chart.title: chart.figure["data"] for chart in workflow_charts(read_outcome(tmp_path))}
    assert [bars["x"] for bars in drawn.pop("Contribution of each site")] == [[0.75, 0.25], [0.5, 0.5]]
    assert [(marks["x"], marks["y"]) for marks in drawn.pop("Leader")] == [([1], ["a"]), ([2], ["b"])]
    assert {title: Figure(data).data[0].z for title, data in drawn.items()} == {
        "Aggregation weight per round": ([0.25, 1.25], [0.5, None]),
        "Order": ([None, 2], [None, 1]),
        "Staleness": ([3, 2], [0, None]),
        "Drift": ([1.5, None], [None, None]),
        "Sent directly": ([None, 300], [None, None]),
        "Relayed by the server": ([None, None], [7, None]),
    }
