"""A site's decisions about a job's query and its snapshot."""

from dataclasses import replace
from datetime import timedelta

import pytest

from fedjob.api.snapshot_orders import PASSWORD_VARIABLE, Fault
from fedjob.trust.approvals.register import Register
from fedjob_operator import names
from fedjob_operator.controllers.sitejob import decide, snapshot_release
from fedjob_operator.resources.snapshots import SnapshotRegister, identify, read_register
from fedjob_operator.settings import SITE

DIGEST = "ab" * 32
DATABASE = {"url": "postgresql://fedjob@db.example:6432/omop", "passwordSecret": "omop"}
POLICY = names.SITE_POLICY.name, "team-a", "default"


class _Site:
    """Adds to a world what `site_records.snapshots` does, and the pods of queries."""

    def __init__(self, world):
        self.world, self.register = world, SnapshotRegister()
        self._plan, self._steps = world.plan, world.steps
        world.plan, world.steps = self.plan, self.steps
        self.edit_policy(data=[{"name": "omop", "database": DATABASE}], pods={"stateClaim": "state"})

    def edit_policy(self, **fields):
        self.world.put(names.SITE_POLICY, *POLICY[1:], spec={**self.world.objects[POLICY]["spec"], **fields})

    def plan(self, key):
        seen = self.world.store.site_job(key) if key.controller == SITE else None
        if seen is None:
            return self._plan(key)
        world = self.world
        return decide.desired_state(replace(seen, snapshots=self.register), world.now, world.settings, world.trust)

    def steps(self, key, plan):
        if plan.snapshots is not None:
            yield lambda: setattr(self, "register", plan.snapshots)
        yield from self._steps(key, replace(plan, create=(*plan.create, *plan.helpers)))

    def submit(self, query="SELECT 1 AS one", data="omop"):
        key = self.world.submit(sites=[{"name": "a", "data": data, **({"query": query} if query else {})}])
        self.world.up(key)
        return key

    def end_query(self, code, words=""):
        [job] = self.world.jobs(names.QUERY)
        self.world.add_pod(job, {"phase": "Running"})
        self.world.end_pod(self.world.pods(names.QUERY)[-1], code, words)
        self.world.settle()

    @property
    def site_jobs(self):
        return [raw for (kind, _, _), raw in self.world.objects.items() if kind == names.SITE_JOB.name]

    def condition(self, kind):
        [raw] = self.site_jobs
        return next(each for each in raw["status"]["conditions"] if each["type"] == kind)

    def sweep(self):
        """Return the state of the snapshot after the site has looked for unneeded ones."""
        policy = self.world.objects[POLICY]
        found = snapshot_release.release_unneeded(self.register, self.site_jobs, policy, Register(), self.world.now)
        return found.snapshots[0].state


@pytest.fixture
def site(world):
    return _Site(world)


def test_the_script_starts_once_the_snapshots_digest_is_recorded(world, site):
    site.submit()
    assert site.condition("Running")["reason"] == "Querying"
    assert not world.jobs(names.CLIENT)
    site.end_query(0, f"{DIGEST} 7")
    assert len(world.jobs(names.CLIENT)) == 1
    [snapshot] = read_register(site.register.to_manifest("team-a")).snapshots
    assert (snapshot.digest, snapshot.rows) == (DIGEST, 7)


def test_only_the_querys_pod_has_the_password_and_the_port(world, site):
    site.submit()
    [query] = world.jobs(names.QUERY)
    assert PASSWORD_VARIABLE in str(query)
    assert "train.py" not in str(query)
    site.end_query(0, f"{DIGEST} 7")
    assert "secretKeyRef" not in str(world.jobs(names.CLIENT))
    assert "db.example" not in str([world.jobs(names.CLIENT), site.site_jobs])
    policies = [raw["spec"] for (kind, _, _), raw in world.objects.items() if kind == names.NETWORK_POLICY.name]
    [opening] = [each for each in policies if "6432" in str(each)]
    assert opening["podSelector"]["matchLabels"][names.ROLE_LABEL] == names.QUERY


def test_no_query_runs_before_the_approval(world, site):
    [rule] = world.objects[POLICY]["spec"]["rules"]
    site.edit_policy(rules=[{**rule, "approval": "Manual"}])
    key = world.submit(sites=[{"name": "a", "data": "omop", "query": "SELECT 1 AS one"}])
    world.settle()
    assert not world.jobs(names.QUERY)
    world.approve_all()
    world.up(key)
    assert world.jobs(names.QUERY)


def test_a_restart_verifies_the_same_snapshot(world, site):
    key = site.submit()
    site.end_query(0, f"{DIGEST} 7")
    world.up(key)
    world.end_pod(world.script("a"), 1)
    world.next_run(timedelta(minutes=5))
    [query] = world.jobs(names.QUERY)
    assert query["spec"]["template"]["spec"]["containers"][0]["command"][-2:] == ["--digest", DIGEST]
    assert len(site.register.snapshots) == 1


def test_an_unavailable_database_is_retried_without_a_restart(world, site):
    key = site.submit()
    for _ in range(20):
        site.end_query(Fault.UNAVAILABLE.value)
        assert site.condition("Running")["reason"] == "DatabaseUnavailable"
        world.next_run(timedelta(minutes=5))
    site.end_query(0, f"{DIGEST} 7")
    assert world.jobs(names.CLIENT)
    assert not world.status(key)["sites"][0].get("restarts")


@pytest.mark.parametrize("fault", sorted(set(Fault) - {Fault.UNAVAILABLE}), ids=lambda fault: fault.name)
def test_any_other_fault_ends_the_job_without_the_databases_words(world, site, fault):
    site.submit()
    site.end_query(fault.value, "invalid input: Canary")
    assert site.condition("Finished")["reason"] == "QueryFailed"
    assert "Canary" not in str(site.site_jobs)
    assert not world.jobs(names.CLIENT)


@pytest.mark.parametrize(
    ("data", "query", "words"),
    [("omop", None, "query: is required"), ("files", "SELECT 1", "is not a database")],
)
def test_a_query_must_fit_the_dataset(site, data, query, words):
    site.edit_policy(data=[{"name": "omop", "database": DATABASE}, {"name": "files", "claim": "files"}])
    site.submit(query, data)
    assert words in site.condition("Accepted")["message"]


@pytest.mark.parametrize(
    ("own", "other", "words"),
    [
        ({"claim": "files"}, {"claim": "files", "subPath": "a", "database": {"url": "sqlite:///b.db"}}, "move that"),
        ({"claim": "files", "subPath": "b"}, {"claim": "files", "database": {"url": "sqlite:///b.db"}}, "rule all"),
        ({"database": {"url": "postgresql://x@DB.example.:6432/x?dbname=omop"}}, {"database": DATABASE}, "same budget"),
    ],
)
def test_another_entry_is_no_way_around_a_database(world, site, own, other, words):
    [rule] = world.objects[POLICY]["spec"]["rules"]
    budget = {"budget": "patients"} if "database" in own else {}
    data = [{"name": "own", **own}, {"name": "omop", **other, **budget}]
    site.edit_policy(data=data, budgets=[{"name": "patients", "epsilon": 8}], rules=[{**rule, "data": ["own"]}])
    site.submit("SELECT 1" if "database" in own else None, "own")
    assert words in site.condition("Accepted")["message"]


def test_no_rule_gives_a_script_the_password(world, site):
    [rule] = world.objects[POLICY]["spec"]["rules"]
    site.edit_policy(rules=[{**rule, "env": ["KEY"], "secrets": ["omop"]}])
    variable = {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "omop", "key": "password"}}}
    world.submit(sites=[{"name": "a", "env": [variable]}])
    world.settle()
    assert "has a database's password" in site.condition("Accepted")["message"]


@pytest.mark.parametrize(("code", "reason"), [(137, "NotFinished"), (143, "NotFinished"), (139, "QueryFailed")])
def test_a_stopped_query_is_retried_and_a_crashed_one_is_not(site, code, reason):
    site.submit()
    site.end_query(code)
    assert site.condition("Finished")["reason"] == reason


def test_a_step_that_waits_keeps_the_snapshot_unless_the_one_before_is_denied(world, site):
    sites = [{"name": "a", "data": "omop", "query": "SELECT 1 AS one"}]
    world.up(world.submit("first", sites=sites, study={"title": "second", "steps": ["first", "second"]}))
    site.end_query(0, f"{DIGEST} 7")
    world.submit("again", sites=sites, study={"title": "again", "steps": ["first", "again"]})
    world.settle()
    first, again = site.site_jobs
    assert identify(first["spec"]) == identify(again["spec"])
    assert site.sweep() == "InUse"

    denied = {**first["spec"], "approval": {"decision": "Denied"}}
    world.put(names.SITE_JOB, "team-a", first["metadata"]["name"], spec=denied)
    assert site.sweep() == "Released"


@pytest.mark.parametrize("event", ["deleted", "denied", "unlisted"])
def test_a_snapshot_is_released_when_no_job_may_read_it(world, site, event):
    key = site.submit()
    site.end_query(0, f"{DIGEST} 7")
    world.edit(key, suspend=True)
    world.settle()
    assert site.sweep() == "InUse"

    [raw] = site.site_jobs
    place = "team-a", raw["metadata"]["name"]
    if event == "deleted":
        world.remove((names.SITE_JOB.name, *place))
    elif event == "denied":
        world.put(names.SITE_JOB, *place, spec={**raw["spec"], "approval": {"decision": "Denied"}})
    else:
        site.edit_policy(data=[])
    assert site.sweep() == "Released"
