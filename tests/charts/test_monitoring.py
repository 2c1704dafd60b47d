"""Alerts, dashboard and documentation match the metrics of the code, and promtool tests the alerts."""

from __future__ import annotations

import json
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
FILES = ROOT / "charts" / "fedjob" / "files"
ALERTS, DASHBOARD = FILES / "alerts.yaml", FILES / "dashboard.json"
# By the name of their runbook and of their promtool tests.
RULES = {"alerts": ALERTS, "site-alerts": ROOT / "charts" / "fedjob-site" / "files" / "alerts.yaml"}
_PAGE = runpy.run_path(str(ROOT / "hack" / "metrics-page"))
FAMILIES = list(_PAGE["families"]())
SUFFIXES = _PAGE["SUFFIXES"]
needs_promtool = pytest.mark.skipif(
    shutil.which("promtool") is None,
    reason="needs promtool: hack/packages metrics",
)


def known() -> set[str]:
    """Return the names of all series, with their suffixes."""
    found = {family.name + suffix for family in FAMILIES for suffix in SUFFIXES[family.type]}
    return {name for name in found if name.startswith("fedjob_")}


_NO_SERIES = {
    "fedjob_ties",
    "fedjob_console",
    "fedjob_operator",
    "fedjob_site",
    "fedjob_origin",
    "fedjob_sealed_task",
    "fedjob_sealed_result",
}


def named(text: str) -> set[str]:
    """Return the names of series in a text, without modules and label values."""
    return set(re.findall(r"(?<![\w.])fedjob_[a-z_]+[a-z](?![\w./])", text)) - _NO_SERIES


def alerts(name: str) -> dict[str, str]:
    """Return the queries of a chart's alerts, by alert."""
    groups = yaml.safe_load(RULES[name].read_text())["groups"]
    return {rule["alert"]: rule["expr"] for group in groups for rule in group["rules"]}


def expressions() -> dict[str, str]:
    """Return all queries by their place."""
    found = {f"alert {alert}": expr for name in RULES for alert, expr in alerts(name).items()}
    for panel in json.loads(DASHBOARD.read_text())["panels"]:
        found |= {f"panel {panel['title']} {t['refId']}": t["expr"] for t in panel.get("targets", ())}
    return found


def test_alerts_and_dashboard_use_existing_series() -> None:
    assert len(expressions()) > 40
    assert {where: names - known() for where, expr in expressions().items() if (names := named(expr)) - known()} == {}


def test_the_metrics_page_is_up_to_date() -> None:
    command = [sys.executable, str(ROOT / "hack" / "metrics-page"), "--check"]
    assert subprocess.run(command, check=False).returncode == 0, "run hack/metrics-page"


@pytest.mark.parametrize("page", sorted((ROOT / "docs").rglob("*.md")), ids=lambda path: path.stem)
def test_pages_mention_existing_series(page: Path) -> None:
    bare = {family.name for family in FAMILIES if family.type in ("summary", "histogram")}
    assert named(page.read_text()) - known() - bare == set()


@pytest.mark.parametrize("name", RULES)
def test_the_runbook_covers_exactly_the_alerts(name: str) -> None:
    told = set(re.findall(r"^### (Fedjob\w+)", (ROOT / "docs" / f"guides/on-call/{name}.md").read_text(), re.M))
    assert told == alerts(name).keys()


@pytest.mark.integration
@needs_promtool
@pytest.mark.parametrize("name", RULES)
def test_alerts_pass_their_promtool_tests(name: str) -> None:
    subprocess.run(["promtool", "test", "rules", str(ROOT / "tests" / "charts" / f"{name}.yaml")], check=True)


@pytest.mark.parametrize("name", RULES)
def test_every_alert_has_a_promtool_test(name: str) -> None:
    tried = (ROOT / "tests" / "charts" / f"{name}.yaml").read_text()
    assert [alert for alert in alerts(name) if alert not in tried] == []


def test_every_selector_of_a_sites_alerts_has_the_namespace_that_the_chart_replaces() -> None:
    for alert, expr in alerts("site-alerts").items():
        series = re.findall(r"\b(?:fedjob|process)_\w+", expr)
        assert len(re.findall(r'\{(?:site_)?namespace="fedjob"\}', expr)) == len(series), alert


@pytest.mark.integration
@needs_promtool
def test_every_query_of_the_dashboard_is_valid(tmp_path: Path) -> None:
    rules = [
        {
            "record": f"panel:{i}",
            "expr": expr.replace("$__range", "6h").replace("$namespace", ".*").replace("$job", ".*"),
        }
        for i, expr in enumerate(expressions().values())
    ]
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    subprocess.run(["promtool", "check", "rules", str(tmp_path / "rules.yaml")], check=True)


def test_panels_of_the_dashboard_do_not_overlap() -> None:
    panels = json.loads(DASHBOARD.read_text())["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    taken: set[tuple[int, int]] = set()
    for panel in panels:
        at = panel["gridPos"]
        cells = {(x, y) for x in range(at["x"], at["x"] + at["w"]) for y in range(at["y"], at["y"] + at["h"])}
        assert not cells & taken, panel["title"]
        assert at["x"] + at["w"] <= 24
        taken |= cells


def test_the_dashboard_shows_only_selected_jobs() -> None:
    """Queries of jobs filter by the dashboard's variables, so that teams see only their own jobs."""
    per_job = {f.name for f in FAMILIES if f.name.startswith(("fedjob_server_", "fedjob_client_", "fedjob_job_"))}
    for where, expr in expressions().items():
        if where.startswith("panel ") and any(name.startswith(tuple(per_job)) for name in named(expr)):
            assert (
                expr.count("$job")
                == expr.count("$namespace")
                == len(re.findall(r"fedjob_(?:server|client|job)_", expr))
            )
