"""Status of a SitePolicy."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from fedjob_operator.controllers.common.conditions import State
from fedjob_operator.controllers.sitepolicy.status import policy_status
from fedjob_operator.resources.observed import SiteJob
from fedjob_operator.resources.site_key import INVALID, SiteKey

NOW = datetime(2030, 1, 1, tzinfo=UTC)
CONNECTED = State("True", "Connected")
PINS = {"peers": {"keys": [{"site": "b", "fingerprint": "sha256:b"}]}}


def test_a_site_policy_counts_the_jobs_of_its_namespace() -> None:
    raw = {
        "metadata": {"generation": 2},
        "spec": {},
        "status": {"observedGeneration": 1, "activeJobs": 1, "waitingForApproval": 0},
    }
    runs = SiteJob("c", "hospital-c", "1", "u1", ("True", "Accepted", ""), ("True", "Running", ""), origin="team/runs")
    status = policy_status(raw, [runs], None, None, NOW)
    assert status == {"observedGeneration": 2, "activeJobs": 1, "waitingForApproval": 0, "peerTrust": "Hub"}
    assert policy_status({**raw, "status": status}, [runs], None, None, NOW) is None


@pytest.mark.parametrize(
    ("spec", "connected", "trust", "reasons"),
    [
        (PINS, CONNECTED, "Pins", ["Connected", "KeptBySite"]),
        ({"peers": {"keys": []}}, CONNECTED, "Hub", ["Connected", "KeptBySite"]),
        (PINS, None, "Hub", ["KeptByHub"]),
    ],
)
def test_pins_count_only_outside_the_hubs_cluster(
    spec: Any, connected: State | None, trust: str, reasons: list[str]
) -> None:
    status = policy_status({"metadata": {"generation": 1}, "spec": spec}, [], SiteKey("sha256:a"), connected, NOW)
    assert status is not None
    assert (status["siteKey"], status["peerTrust"]) == ("sha256:a", trust)
    assert [each["reason"] for each in status["conditions"]] == reasons


@pytest.mark.parametrize("key", [SiteKey("sha256:a", "sha256:b"), SiteKey(problem=INVALID, message="damaged")])
def test_the_status_keeps_its_key_until_a_new_operator_has_read_it(key: SiteKey) -> None:
    raw = {"metadata": {"generation": 1}, "spec": {}}
    status = policy_status(raw, [], key, CONNECTED, NOW)
    assert policy_status({**raw, "status": status}, [], None, CONNECTED, NOW) is None
