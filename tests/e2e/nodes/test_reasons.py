"""Each reason of a condition, caused for real: `kubectl get`, `describe` and `fedjob status` show cause and remedy.

Most cases run concurrently, each in its own namespace. The time until each command shows the reason is
measured, but does not decide about the result. The table is printed at the end, and written to
build/reasons.md.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import pytest

from fedjob_operator.names import FEDERATED_JOB, FEDERATED_SITE, SITE_JOB
from harness.kubernetes.cluster import job_fixture, outages
from harness.kubernetes.cluster.cluster import Cluster
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.reasons import registry, table
from harness.kubernetes.cluster.reasons.admission import rules
from harness.kubernetes.cluster.reasons.case import SITES, Case, brought_about
from harness.kubernetes.cluster.reasons.cases import CASES, FEW_RIGHTS, LOST_NODE, NOT_HERE, TAINTED_NODE, TOGETHER
from harness.kubernetes.cluster.reasons.history import History, recorded
from harness.kubernetes.cluster.reasons.hub import CLOSED, LOCKED, UNAPPROVED
from harness.kubernetes.cluster.reasons.pods import tainted
from harness.kubernetes.cluster.reasons.said import REASONS, listen
from harness.kubernetes.cluster.reasons.table import Row
from harness.kubernetes.helm import ROOT, Helm
from harness.kubernetes.kube import until

pytestmark = [pytest.mark.measure("K2"), pytest.mark.nightly, pytest.mark.timeout(1200)]

AT_ONCE = 6
Tell = Callable[[Case], Row]


@pytest.fixture(scope="module")
def history(cluster: Cluster, hub: Helm) -> Iterator[History]:
    """The history of all objects that have reasons, with the sites of the cases registered."""
    spaces = sorted({case.namespace for case in CASES})
    states: dict[str, Any] = {
        **{name: {"approved": True, "allowedNamespaces": spaces} for name in SITES},
        UNAPPROVED: {"approved": False, "allowedNamespaces": spaces},
        CLOSED: {"approved": True},
        LOCKED: {"approved": True, "allowedNamespaces": spaces, "local": {"namespace": LOCKED}},
    }
    for name, spec in states.items():
        cluster.admin.create(FEDERATED_SITE, SYSTEM, name, spec=spec)
    with recorded(cluster.admin, (FEDERATED_JOB, SITE_JOB, FEDERATED_SITE)) as made:
        yield made
    for name in states:
        cluster.admin.delete(FEDERATED_SITE, SYSTEM, name)


@pytest.fixture(scope="module")
def rows() -> list[Row]:
    """The results of the tests."""
    return []


@pytest.fixture(scope="module")
def tell(cluster: Cluster, history: History, rows: list[Row]) -> Tell:
    """Cause a case, and record what the commands show."""

    def one(case: Case) -> Row:
        with brought_about(case, cluster) as began:
            rows.append(found := Row(case, listen(case, cluster, history, began)))
            table.write(ROOT / "build", rows)  # also after an aborted run
        return found

    return one


@pytest.fixture(scope="module")
def together(cluster: Cluster, tell: Tell, request: pytest.FixtureRequest) -> Iterator[Tell]:
    """Like `tell`, for concurrent cases: all selected ones start at once."""
    items = [item for item in request.session.items if isinstance(item, pytest.Function)]
    chosen = [item.callspec.params.get("case") for item in items if item.function is test_cases_side_by_side]
    [node] = cluster.nodes
    cluster.processes[node].start(sys.executable, registry.__file__, str(registry.PORT))
    with rules(cluster), ThreadPoolExecutor(AT_ONCE) as pool:
        found = {case.told: pool.submit(tell, case) for case in chosen if isinstance(case, Case)}
        yield lambda case: found[case.told].result()
        pool.shutdown(cancel_futures=True)  # cases that no test waits for any more


def says_it_all(row: Row) -> None:
    """Check that every command shows the reason, its subject and the remedy."""
    for command, said in row.said.items():
        assert not said.missing, f"{command} does not show {said.missing}:\n{said.printed}"


@pytest.mark.parametrize("case", TOGETHER, ids=lambda case: str(case.told))
def test_cases_side_by_side(together: Tell, case: Case) -> None:
    says_it_all(together(case))


def test_a_job_that_nothing_stops_completes(cluster: Cluster, hub: Helm, history: History) -> None:
    job_fixture.submit(cluster, job_fixture.steady("whole", 2, 0.0)).complete()


@pytest.fixture
def reserved(cluster: Cluster) -> Iterator[None]:
    """A taint on the only node."""
    with tainted(cluster):
        yield


@pytest.mark.parametrize("case", TAINTED_NODE, ids=lambda case: str(case.told))
def test_cases_of_a_node_that_is_reserved(reserved: None, tell: Tell, case: Case) -> None:
    says_it_all(tell(case))


def test_cases_of_a_node_that_does_not_answer(cluster: Cluster, history: History, rows: list[Row]) -> None:
    """The operator also runs there, and its containers keep running."""
    [node] = cluster.nodes
    with ExitStack() as stack:
        for case in LOST_NODE:
            stack.enter_context(brought_about(case, cluster))
        outages.kubelet_stop(cluster, node)
        began = time.time()
        try:
            found = [Row(case, listen(case, cluster, history, began)) for case in LOST_NODE]
        finally:
            outages.kubelet_start(cluster, node)
    rows += found
    for row in found:
        says_it_all(row)


@pytest.fixture(scope="module")
def narrow(cluster: Cluster, hub: Helm) -> Iterator[Cluster]:
    """A hub that watches selected namespaces and runs one job per namespace, until the end of the module."""
    spaces = [case.namespace for case in FEW_RIGHTS]
    named = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}} for name in (*spaces, LOCKED)]
    cluster.apply(*named)
    place = ("--namespace", SYSTEM, "--wait", "--timeout", "120s")
    listed = f"rbac.namespaces={{{','.join(spaces)}}},rbac.granted={{{LOCKED}}}"
    values = ("--reuse-values", "--set", f"rbac.clusterWide=false,{listed},jobsAtOnce=1")
    hub.run("upgrade", "fedjob", str(ROOT / "charts" / "fedjob"), *place, *values)
    yield cluster
    hub.run("rollback", "fedjob", *place)


@pytest.mark.parametrize("case", FEW_RIGHTS, ids=lambda case: str(case.told))
def test_cases_of_a_hub_with_few_rights(narrow: Cluster, tell: Tell, case: Case) -> None:
    says_it_all(tell(case))


def test_the_remedy_for_a_site_without_rights_helps(narrow: Cluster, hub: Helm) -> None:
    chart, place = str(ROOT / "charts" / "fedjob-site"), ("--namespace", LOCKED)
    hub.run("install", "site", chart, *place, "--set", f"site.name={LOCKED},rbac.grant=true")

    def reachable() -> bool:
        site = narrow.admin.get(FEDERATED_SITE, SYSTEM, LOCKED)
        return any(c["status"] == "True" for c in site["status"]["conditions"] if c["type"] == "Reachable")

    until("the site to be reachable", reachable, 120)


def test_every_reason_is_brought_about(history: History, rows: list[Row], measured: Any) -> None:
    """Including those without a remedy, which occur in the lives of these jobs."""
    assert [str(told) for told in REASONS if told not in history.told() | NOT_HERE.keys()] == []
    soon = sum(row.soon for row in rows)
    page = table.write(ROOT / "build", rows).read_text().splitlines()
    measured(soon, "causes told with what to do within 30 s", str(len(rows)), soon == len(rows), table=page)
