"""The store: lists correct what a watch has missed."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import Any

import pytest

from fedjob_operator import names
from fedjob_operator.kube.cache import Store, place_of
from fedjob_operator.kube.namespace_access import NamespaceAccess
from fedjob_operator.kube.relist import Relist
from fedjob_operator.names import Kind
from fedjob_operator.resources.keys import Key
from fedjob_operator.settings import HUB, Settings
from fedjob_operator.site_status import policy_statuses
from fedjob_operator.telemetry.metrics import Metrics


def thing(kind: Kind, name: str, version: int, **labels: str) -> dict[str, Any]:
    metadata = {
        "name": name,
        "namespace": "team-a",
        "uid": f"uid-{name}",
        "resourceVersion": str(version),
        "labels": labels,
    }
    return {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata}


SERVER = {names.JOB_LABEL: "digits", names.UID_LABEL: "u", names.ROLE_LABEL: names.SERVER}
DIGITS = Key(HUB, "team-a", "digits")


def test_an_object_missing_from_a_list_is_dropped_and_its_job_reconciled() -> None:
    store = Store()
    here, gone = thing(names.JOB, "here", 5, **SERVER), thing(names.JOB, "gone", 6, **SERVER)
    store.listed(names.JOB.name, [here, gone])
    assert store.keep(names.JOB.name, [""], {place_of(names.JOB.name, here)}, 7) == (DIGITS,)
    assert store.sizes()[names.JOB.name] == 1


def test_a_policy_that_is_deleted_while_statuses_are_written_is_skipped() -> None:
    store, policies = Store(), {}
    for space in ("a", "b", "c"):
        policies[space] = thing(names.SITE_POLICY, "default", 5) | {"spec": {"rules": []}}
        policies[space]["metadata"] |= {"namespace": space, "uid": space, "generation": 1}
        store.see(names.SITE_POLICY.name, policies[space])
    statuses = policy_statuses(store, {}, Settings("hub", "runtime:1", "test"), None, datetime.now(UTC))
    del policies[next(statuses)[0]["metadata"]["namespace"]]
    store.gone(names.SITE_POLICY.name, policies.popitem()[1])
    assert [raw["metadata"]["namespace"] for raw, _ in statuses] == list(policies)


def test_objects_in_namespaces_that_were_not_listed_stay() -> None:
    store = Store()
    store.see(names.JOB.name, thing(names.JOB, "there", 5, **SERVER))
    assert store.keep(names.JOB.name, ["team-b"], set(), 7) == ()
    assert store.keep(names.JOB.name, ["team-a", "team-b"], set(), 7) == (DIGITS,)


def test_objects_newer_than_the_list_stay() -> None:
    store = Store()
    store.see(names.JOB.name, thing(names.JOB, "new", 9, **SERVER))
    assert store.keep(names.JOB.name, [""], set(), 8) == ()
    assert store.sizes()[names.JOB.name] == 1


def test_a_watch_is_late_if_it_lacks_the_newest_version() -> None:
    store = Store()
    store.see(names.POD.name, thing(names.POD, "a", 5))
    listed = [thing(names.POD, "a", 5), thing(names.POD, "a", 6), thing(names.POD, "b", 1)]
    assert store.late(names.POD.name, listed) == listed[1:]


def test_a_watch_is_not_late_for_objects_that_were_deleted_since() -> None:
    store = Store()
    listed = [thing(names.POD, "a", 7), thing(names.POD, "b", 8)]
    store.see(names.POD.name, thing(names.POD, "a", 5))
    late = store.late(names.POD.name, listed)
    store.gone(names.POD.name, thing(names.POD, "a", 9))
    store.gone(names.POD.name, thing(names.POD, "b", 10))
    assert (len(late), store.late(names.POD.name, late)) == (2, [])


def test_a_comparison_ignores_objects_that_are_deleted_while_it_waits() -> None:
    """The watch delivers both in time: neither counts as missed, and the deleted object does not return."""

    class Lists:
        """The API server's state at the time of the list."""

        async def pages(self, kind: Kind, *_: Any, **__: Any) -> Any:
            yield [thing(kind, "gone", 7), thing(kind, "new", 8)], 9

    async def story() -> tuple[set[str], dict[str, int]]:
        store = Store()
        settings = Settings("fedjob-system", "runtime:1", "test")
        access = NamespaceAccess(store, settings, Metrics())
        relist = Relist(Lists(), store, access, Metrics(), lambda _: None, patience_seconds=0.05)  # type: ignore[arg-type]
        comparing = asyncio.create_task(relist._compare(names.POD))
        await asyncio.sleep(0)
        store.see(names.POD.name, thing(names.POD, "new", 8))
        store.see(names.POD.name, thing(names.POD, "gone", 7))
        store.gone(names.POD.name, thing(names.POD, "gone", 10))
        await comparing
        return relist.dead, store.sizes()

    dead, sizes = asyncio.run(story())
    assert dead == set()
    assert sizes[names.POD.name] == 1


def test_a_child_drifts_by_writes_of_others_but_not_by_its_status() -> None:
    store, kind = Store(), names.DISRUPTION_BUDGET
    job = thing(names.FEDERATED_JOB, "digits", 1)
    job["metadata"]["uid"] = "u"
    store.see(names.FEDERATED_JOB.name, job)
    ours = {"manager": "fedjob.dev/operator", "operation": "Apply", "time": "2030-01-01T00:00:00Z"}
    counted = {**ours, "manager": "kube-controller-manager", "subresource": "status"}
    edited = {**ours, "manager": "kubectl-edit"}

    def drifted(version: int, *writers: dict[str, str]) -> bool:
        child = thing(kind, "budget", version, **SERVER)
        child["metadata"]["managedFields"] = list(writers)
        store.listed(kind.name, [child])
        seen = store.job(DIGITS)
        assert seen is not None
        return seen.children[0].drifted

    assert not drifted(5, ours)
    assert not drifted(6, ours, counted)
    assert drifted(7, ours, counted, edited)


@pytest.mark.parametrize("text", ["x", "-1", "٣", "9" * 5000, ""])
def test_an_invalid_run_label_reads_as_no_run(text: str) -> None:
    store = Store()
    for kind in (names.POD, names.JOB):
        store.listed(kind.name, [thing(kind, "theirs", 1, **SERVER, **{names.RUN_LABEL: text})])
    job = thing(names.FEDERATED_JOB, "digits", 2)
    job["metadata"]["uid"] = "u"
    store.see(names.FEDERATED_JOB.name, job)
    seen = store.job(DIGITS)
    assert seen is not None
    assert [found.run for found in (*seen.pods, *seen.server_jobs)] == [0, 0]
