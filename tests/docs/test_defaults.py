"""The page of defaults lists each one that can cost something, with its value and the signal that reports it."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob.api.v1alpha1.reasons import JOB_CONDITIONS, SITE_CONDITIONS, SITE_JOB_CONDITIONS, SITE_REASONS
from fedjob.jobfile.schema import WORKFLOW, fields, find

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs" / "reference/defaults.md"
ROWS = [
    [cell.strip() for cell in line.split("|")[1:-1]]
    for line in PAGE.read_text("utf-8").splitlines()
    if line.startswith("| `")
]
# Everything takes part, is kept and is sent as it is.
LOSE_NOTHING = {
    "spec.server.aggregators", "spec.server.summation", "spec.server.exposure.type",
    "spec.workflow.type", "spec.workflow.clientsPerRound", "spec.workflow.close", "spec.workflow.seed",
    "spec.workflow.options.weighting", "spec.trainer.processesPerNode", "spec.trainer.nodes", "spec.sites[].required",
    "spec.model.exchange.params", "spec.model.exchange.dtype", "spec.server.scheduling.tolerations[].operator",
    "spec.failurePolicy.rules[].role", "spec.failurePolicy.rules[].onExitCodes.operator", "spec.suspend",
    "spec.cleanPodPolicy", "spec.privacy.secureAggregation", "spec.scheduling.tolerations[].operator",
    "spec.privacy.peerEncryption", "spec.workflow.options.overlap",
}  # fmt: skip


def defaults() -> dict[str, Any]:
    """Fields of a FedAvg job that have a default, by their path as pages write it."""
    found = {
        ".".join(map(str, path)).replace(".[]", "[]"): node["default"]
        for path, node, _ in (*fields(), *fields(find((*WORKFLOW, "FedAvg")), WORKFLOW))
        if "default" in node
    }
    return {
        path: value
        for path, value in found.items()
        if path.startswith("spec.") and isinstance(value, str | int | float)
    }


@pytest.mark.integration
def test_every_default_of_a_job_is_listed_or_loses_nothing() -> None:
    known = defaults()
    listed = {path: value for row in ROWS for path, value in re.findall(r"`(spec\.[^`]+)`: `([^`]+)`", row[0])}
    assert listed.keys() & LOSE_NOTHING == set()
    assert listed.keys() | LOSE_NOTHING == known.keys()
    assert listed == {path: value if isinstance(value := known[path], str) else json.dumps(value) for path in listed}


def test_every_value_of_a_chart_that_is_listed_has_this_default() -> None:
    charts = {
        "the hub": yaml.safe_load((ROOT / "charts/fedjob/values.yaml").read_text()),
        "a site": yaml.safe_load((ROOT / "charts/fedjob-site/values.yaml").read_text()),
    }
    for names, chart, value in (
        m.groups() for row in ROWS if (m := re.match(r"(`[^:]+) of (the hub|a site): (.*)", row[0]))
    ):
        for name in re.findall(r"`([^`]+)`", names):
            found = charts[chart]
            for key in name.split("."):
                found = found[key]
            literal = re.match(r"`([^`]+)`", value)
            # A null leaves the default to the templates; tests/e2e/control_plane/charts/test_upgrade.py renders them.
            assert literal is None or found is None or literal[1] in json.dumps(found), name


def test_every_signal_exists() -> None:
    tables = (JOB_CONDITIONS, SITE_JOB_CONDITIONS, SITE_CONDITIONS)
    reasons = {reason for table in tables for condition in table.values() for reason in condition.reasons} | set(
        SITE_REASONS
    )
    alerts = set(re.findall(r"alert: (\w+)", (ROOT / "charts/fedjob/files/alerts.yaml").read_text()))
    assert len(ROWS) > 15
    for default, _, signal in ROWS:
        told = set(re.findall(r"`(\w+)`", signal))
        assert told <= reasons, default
        assert set(re.findall(r"Fedjob\w+", signal)) <= alerts, default
        assert told or "`fedjob " in signal, default
