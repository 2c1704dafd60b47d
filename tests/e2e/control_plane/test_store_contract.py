"""The contract of `kube.cluster.Cluster`, against a real API server and against the SQLite store of a machine."""

import asyncio
import contextlib

import pytest

from fedjob_operator import names
from fedjob_operator.kube.client import ApiServer
from fedjob_operator.kube.cluster import METADATA, ApiError
from fedjob_operator.resources.plan import Delete
from fedjob_operator.telemetry.metrics import Metrics
from fedjob_site.store.backend import SqliteCluster
from fedjob_site.store.database import Database
from harness.kubernetes.control_plane import ADMIN
from harness.kubernetes.kube import until
from harness.kubernetes.samples import sample


class _Store:
    """A `Cluster` with blocking calls."""

    def __init__(self, cluster, runner, namespace):
        self.cluster, self.run, self.namespace = cluster, runner.run, namespace

    def __getattr__(self, method):
        return lambda *arguments, **options: self.run(getattr(self.cluster, method)(*arguments, **options))

    def describe(self, kind, name="one", metadata=(), **parts):
        metadata = {"name": name, "namespace": self.namespace, **dict(metadata)}
        return {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, **parts}

    def describe_map(self, name="one", metadata=(), **data):
        return self.describe(names.CONFIG_MAP, name, metadata, data=data)

    def describe_site_job(self, **spec):
        assigned = {field: value for field, value in sample("SiteJob")["spec"].items() if field != "approval"}
        return self.describe(names.SITE_JOB, spec=assigned | spec)

    def read(self, name="one", kind=names.CONFIG_MAP):
        return self.get(kind, self.namespace, name)

    def remove(self, raw, **changes):
        place = {"kind": raw["kind"], "namespace": self.namespace, "name": raw["metadata"]["name"]}
        self.delete(Delete(**place, **{"uid": raw["metadata"]["uid"], **changes}))


@pytest.fixture(params=["Kubernetes", "SQLite"])
def store(request, tmp_path):
    with asyncio.Runner() as runner:
        if request.param == "SQLite":
            with contextlib.closing(Database(tmp_path / "site.db")) as database:
                yield _Store(SqliteCluster(database), runner, "fedjob")
            return
        cluster = ApiServer(Metrics(), may_write=lambda: None)
        runner.run(cluster.open(str(request.getfixturevalue("plane").kubeconfig(ADMIN))))
        yield _Store(cluster, runner, request.getfixturevalue("namespace"))
        runner.run(cluster.close())


@contextlib.contextmanager
def failing(status):
    with pytest.raises(ApiError) as caught:
        yield
    assert caught.value.status == status


def version(raw):
    return int(raw["metadata"]["resourceVersion"])


def test_an_object_is_created_once(store):
    assert store.read() is None
    created = store.create(store.describe_map(a="1"))
    assert store.read()["metadata"]["uid"] == created["metadata"]["uid"]
    assert store.find(names.CONFIG_MAP, store.namespace, "one")["data"] == {"a": "1"}
    assert store.find(names.CONFIG_MAP, store.namespace, "two") is None
    with failing(409):
        store.create(store.describe_map(a="2"))


@pytest.mark.parametrize("write", ["replace", "apply"])
def test_a_resource_version_is_a_precondition(store, write):
    first = store.create(store.describe_map(a="1"))
    known = {"resourceVersion": first["metadata"]["resourceVersion"]}
    second = getattr(store, write)(store.describe_map(metadata=known, a="2"))
    assert version(second) > version(first)
    with failing(409):
        getattr(store, write)(store.describe_map(metadata=known, a="3"))
    assert store.read()["data"] == {"a": "2"}


def test_a_replacement_needs_its_object(store):
    with failing(404):
        store.replace(store.describe_map(a="1"))


def test_an_apply_that_changes_nothing_writes_nothing(store):
    first = store.apply(store.describe_map(a="1"))
    assert version(store.apply(store.describe_map(a="1"))) == version(first)


def test_an_apply_removes_only_the_fields_of_its_own_manager(store):
    store.apply(store.describe_map(a="1", b="1", shared="1"))
    store.apply(store.describe_map(c="1", shared="1"), manager="other")
    assert store.apply(store.describe_map(a="2"))["data"] == {"a": "2", "c": "1", "shared": "1"}


def test_another_managers_field_is_taken_only_by_force(store):
    store.apply(store.describe_map(a="1"), manager="other")
    with failing(409):
        store.apply(store.describe_map(a="2"), force=False)
    store.apply(store.describe_map(a="2"))
    assert store.apply(store.describe_map(b="1"), manager="other")["data"] == {"a": "2", "b": "1"}


def test_an_approval_survives_the_hubs_apply_and_only_the_spec_counts_as_a_generation(store):
    assert store.apply(store.describe_site_job())["metadata"]["generation"] == 1
    approval = {"decision": "Approved", "digest": 64 * "a"}
    store.apply(store.describe(names.SITE_JOB, spec={"approval": approval}), manager="administrator")
    store.apply(store.describe(names.SITE_JOB, status={"run": 1}), status=True)
    labelled = store.describe_site_job()
    labelled["metadata"]["labels"] = {"a": "b"}
    assert store.apply(labelled)["metadata"]["generation"] == 2
    changed = store.apply(store.describe_site_job(suspend=True))
    assert (changed["metadata"]["generation"], changed["spec"]["approval"], changed["status"]["run"]) == (
        3,
        approval,
        1,
    )
    assert "labels" not in changed["metadata"]


def test_a_status_is_written_apart_from_its_object(store):
    with failing(404):
        store.apply(store.describe(names.SITE_JOB, status={"run": 1}), status=True)
    store.apply(store.describe_site_job() | {"status": {"run": 9}})
    assert "run" not in store.read(kind=names.SITE_JOB).get("status", {})
    store.apply(store.describe(names.SITE_JOB, status={"run": 1}), status=True)
    both = store.apply(store.describe(names.SITE_JOB, status={"restarts": 2}), status=True, manager="other")
    assert (both["status"]["run"], both["status"]["restarts"]) == (1, 2)
    replaced = store.replace_status({**both, "status": {"run": 3}})
    assert (replaced["status"]["run"], replaced["status"].get("restarts", 0), replaced["spec"]) == (3, 0, both["spec"])
    with failing(409):
        store.replace_status({**both, "status": {"run": 4}})


def test_an_immutable_object_refuses_a_change(store):
    store.create(store.describe_map(a="1") | {"immutable": True})
    with failing(422):
        store.replace(store.describe_map(a="2") | {"immutable": True})


def test_a_deletion_concerns_one_uid_and_version(store):
    first = store.apply(store.describe_map(a="1"))
    store.apply(store.describe_map(a="2"))
    with failing(409):
        store.remove(first, version=first["metadata"]["resourceVersion"])
    store.remove(first)
    store.remove(first)
    assert store.apply(store.describe_map(a="3"))["metadata"]["uid"] != first["metadata"]["uid"]
    with failing(409):
        store.remove(first)
    assert store.read()["data"] == {"a": "3"}


def test_owned_objects_go_with_their_owner_even_if_they_are_created_after_it_has_gone(store):
    def create_owned(name, owner):
        reference = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            **{part: owner["metadata"][part] for part in ("name", "uid")},
        }
        return store.create(store.describe_map(name, {"ownerReferences": [reference]}))

    owner = store.create(store.describe_map("owner"))
    create_owned("grandchild", create_owned("child", owner))
    store.create(store.describe_map("stranger"))
    store.remove(owner)
    create_owned("late", owner)
    until("the owned objects to go", lambda: not any(map(store.read, ("child", "grandchild", "late"))))
    assert store.read("stranger")


def test_lists_select_by_label_and_have_a_version(store):
    for name in "ba":
        last = store.create(store.describe_map(name, {"labels": {"team": "x", "name": name}}, key="value"))
    store.create(store.describe_map("c", {"labels": {"team": "y"}}))
    found = store.objects(names.CONFIG_MAP, store.namespace, {"team": "x"})
    assert [(raw["metadata"]["name"], raw["data"]) for raw in found] == [(name, {"key": "value"}) for name in "ab"]

    async def list_metadata():
        pages = store.cluster.pages(names.CONFIG_MAP, store.namespace, {"team": "x", "name": "a"}, accept=METADATA)
        return [page async for page in pages]

    [([only], listed_at)] = store.run(list_metadata())
    assert (only["metadata"]["uid"], "data" in only) == (last["metadata"]["uid"], False)
    assert listed_at > version(last)
