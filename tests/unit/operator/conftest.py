"""An in-memory cluster for testing decisions: objects with versions and owners, and simulated users and kubelets.

It implements only the rules of an API server that the decisions rely on: create once, delete by UID, separate
status. tests/e2e tests the same behaviour against a real API server.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.adoption import RECORD_ANNOTATION
from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.controllers.federatedjob import decide as hub
from fedjob_operator.controllers.sitejob import decide as site
from fedjob_operator.controllers.sitejob.approval import assignment_digest
from fedjob_operator.kube.cache import Store
from fedjob_operator.resources.keys import Key
from fedjob_operator.resources.observed import read_pod
from fedjob_operator.resources.plan import Plan
from fedjob_operator.resources.trust import Trust
from fedjob_operator.settings import HUB, SITE, Settings
from harness.kubernetes.certified import certified

SETTINGS = Settings(
    namespace="fedjob-system",
    runtime_image="fedjob-runtime:test",
    server_image="fedjob-server:test",
    identity="test",
    hub_url="https://hub.test:8443",
)
START = datetime(2030, 1, 1, tzinfo=UTC)
AUTHORITY = pki.create("fedjob.local", START - timedelta(days=1), timedelta(days=3650))
NAMESPACE = "team-a"
OWNER = "batch.kubernetes.io/controller-uid"


@dataclass
class World:
    """The objects of a cluster and its clock."""

    now: datetime = START
    objects: dict[tuple[str, str, str], dict[str, Any]] = field(default_factory=dict)
    store: Store = field(default_factory=Store)
    settings: Settings = SETTINGS
    authority: pki.Authority = AUTHORITY
    version: int = 0
    writes: list[str] = field(default_factory=list)

    # ------------------------------------------------------------------------------------------- users

    def add_site(self, name: str, *, approved: bool = True, namespace: str = "") -> None:
        """Create a FederatedSite. namespace: where its pods run, "" for the job's namespace."""
        spec: dict[str, Any] = {"type": "Local", "approved": approved, "allowedNamespaces": [NAMESPACE]}
        if namespace:
            spec["local"] = {"namespace": namespace}
        self.put(names.FEDERATED_SITE, "fedjob-system", name, spec=spec)

    def allow_all(self, namespace: str = NAMESPACE) -> None:
        """Create a SitePolicy that allows everything."""
        rule = {
            "name": "all",
            "images": [{"repository": "fedjob-runtime"}],
            "inlineCode": "Allow",
            "approval": "Automatic",
            "env": [],
        }
        self.put(names.SITE_POLICY, namespace, "default", spec={"rules": [rule]})

    def submit(self, name: str = "digits", **changes: Any) -> Key:
        """Create a FederatedJob. changes: fields of its spec."""
        spec = {
            "workflow": {"type": "FedAvg", "rounds": 3},
            "trainer": {"files": {"train.py": "print()"}},
            "sites": [{"name": "a"}, {"name": "b"}],
            **changes,
        }
        self.put(names.FEDERATED_JOB, NAMESPACE, name, spec=spec)
        return Key(HUB, NAMESPACE, name)

    def edit(self, key: Key, **changes: Any) -> None:
        """Change a job's spec."""
        raw = self.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)]
        self.put(names.FEDERATED_JOB, key.namespace, key.name, spec={**raw["spec"], **changes})

    def approve_all(self) -> None:
        """Approve every assignment in its present form."""
        for raw in [raw for (kind, _, _), raw in self.objects.items() if kind == names.SITE_JOB.name]:
            approval = {"decision": "Approved", "digest": assignment_digest(SiteJobSpec.model_validate(raw["spec"]))}
            place = raw["metadata"]["namespace"], raw["metadata"]["name"]
            self.put(names.SITE_JOB, *place, spec={**raw["spec"], "approval": approval})

    def upgrade_the_hub(self, tag: str) -> None:
        """Introduce another CA and change the images' tag."""
        self.authority = pki.introduce(self.authority, pki.new_signer("fedjob.local", self.now, timedelta(days=3650)))
        self.settings = replace(
            self.settings, runtime_image=f"fedjob-runtime:{tag}", server_image=f"fedjob-server:{tag}"
        )

    # ----------------------------------------------------------------------------------------- cluster

    def put(self, kind: names.Kind, namespace: str, name: str, **parts: Any) -> dict[str, Any]:
        """Create or change an object."""
        place = (kind.name, namespace, name)
        old = self.objects.get(place)
        self.version += 1
        metadata = {
            **(parts.pop("metadata", None) or (old or {}).get("metadata") or {}),
            "name": name,
            "namespace": namespace,
            "uid": old["metadata"]["uid"] if old else f"uid-{self.version}",
            "resourceVersion": str(self.version),
            "generation": (old["metadata"]["generation"] if old else 0) + ("spec" in parts),
        }
        raw = {
            "apiVersion": kind.api_version,
            "kind": kind.name,
            **(old or {}),
            **json.loads(json.dumps(parts), parse_float=_read_number),  # as the API server would return it
            "metadata": metadata,
        }
        self.objects[place] = raw
        self.store.see(kind.name, raw)
        return raw

    def remove(self, place: tuple[str, str, str]) -> None:
        """Delete an object and its children, except the pods of a Job, which `orphans_die` deletes."""
        raw = self.objects.pop(place, None)
        if raw is None:
            return
        self.store.gone(place[0], raw)
        uid = raw["metadata"]["uid"]
        for owned, other in list(self.objects.items()):
            owners = other["metadata"].get("ownerReferences") or ()
            if owned[0] != names.POD.name and any(owner["uid"] == uid for owner in owners):
                self.remove(owned)

    def pods(self, role: str) -> list[dict[str, Any]]:
        """Return the pods of a role, alive or not."""
        return [
            raw for (kind, _, _), raw in self.objects.items()
            if kind == names.POD.name and raw["metadata"]["labels"][names.ROLE_LABEL] == role
        ]  # fmt: skip

    def jobs(self, role: str) -> list[dict[str, Any]]:
        """Return the Jobs of a role."""
        return [
            raw for (kind, _, _), raw in self.objects.items()
            if kind == names.JOB.name and raw["metadata"]["labels"][names.ROLE_LABEL] == role
        ]  # fmt: skip

    def start_pods(self) -> None:
        """Create and start the pods of every unfinished Job without any."""
        owned = {pod["metadata"]["labels"][OWNER] for pod in (*self.pods(names.SERVER), *self.pods(names.CLIENT))}
        for raw in [*self.jobs(names.SERVER), *self.jobs(names.CLIENT)]:
            if not self.finished(raw) and raw["metadata"]["uid"] not in owned:
                for _ in range(raw["spec"].get("completions", 1)):
                    self.add_pod(raw, running())

    def add_pod(self, job: dict[str, Any], status: dict[str, Any]) -> None:
        """Create a pod of a Job."""
        metadata = job["metadata"]
        labels = {**metadata["labels"], OWNER: metadata["uid"]}
        self.put(
            names.POD,
            metadata["namespace"],
            f"{metadata['name']}-{self.version}",
            metadata={
                "labels": labels,
                "ownerReferences": [{"kind": "Job", "uid": metadata["uid"], "controller": True}],
            },
            status=status,
        )

    def script(self, site: str) -> dict[str, Any]:
        """Return the live pod of a site."""
        pods = (pod for pod in self.pods(names.CLIENT) if pod["metadata"]["labels"][names.SITE_LABEL] == site)
        return next(pod for pod in pods if pod["status"]["phase"] == "Running")

    @staticmethod
    def finished(job: dict[str, Any]) -> bool:
        """Return whether a Job has finished."""
        return bool((job.get("status") or {}).get("conditions"))

    def end_pod(self, pod: dict[str, Any], code: int, words: str = "", *, disrupted: bool = False) -> None:
        """End a pod's container and update its Job."""
        metadata = pod["metadata"]
        status = ended(code, words, disrupted=disrupted, container=metadata["labels"][names.ROLE_LABEL])
        self.put(names.POD, metadata["namespace"], metadata["name"], status=status)
        for job in self.jobs(metadata["labels"][names.ROLE_LABEL]):
            if job["metadata"]["uid"] != metadata["labels"][OWNER]:
                continue
            kind = "Complete" if code == 0 else "Failed"
            condition = {
                "type": kind,
                "status": "True",
                "reason": "Test",
                "message": "",
                "lastTransitionTime": stamp(self.now),
            }
            self.put(names.JOB, metadata["namespace"], job["metadata"]["name"], status={"conditions": [condition]})

    def report(self, key: Key, state: str = "Running", completed: int = 0, **more: Any) -> None:
        """Apply a server's report as the endpoint does. more: further fields of status.progress."""
        raw = self.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)]
        progress = {"state": state, "completedRounds": completed, "totalRounds": 3, **more}
        if completed:
            progress["lastRoundTime"] = stamp(self.now)
        status = {**(raw.get("status") or {}), "progress": progress}
        sites = {entry["name"]: entry for entry in status.get("sites") or ()}
        status["sites"] = [
            {**sites.get(s["name"], {"name": s["name"]}), "training": "Training"} for s in raw["spec"]["sites"]
        ]
        self.put(names.FEDERATED_JOB, key.namespace, key.name, status=status)

    def orphans_die(self) -> None:
        """Delete the pods of deleted Jobs."""
        jobs = {job["metadata"]["uid"] for job in (*self.jobs(names.SERVER), *self.jobs(names.CLIENT))}
        for pod in [*self.pods(names.SERVER), *self.pods(names.CLIENT)]:
            metadata = pod["metadata"]
            if metadata["labels"][OWNER] not in jobs:
                self.remove((names.POD.name, metadata["namespace"], metadata["name"]))

    # ---------------------------------------------------------------------------------------- operator

    @property
    def trust(self) -> Trust:
        """The current trust bundle."""
        return self.authority.trust

    def plan(self, key: Key) -> Plan:
        """Return the plan for a key."""
        if key.controller == HUB:
            seen = self.store.job(key)
            return hub.desired_state(seen, self.now, self.settings, self.trust) if seen else Plan()
        there = self.store.site_job(key)
        return site.desired_state(there, self.now, self.settings, self.trust) if there else Plan()

    def steps(self, key: Key, plan: Plan) -> Iterator[Callable[[], None]]:
        """Yield the calls of a plan in order; a crash may precede each of them."""
        kind = names.FEDERATED_JOB if key.controller == HUB else names.SITE_JOB
        if plan.new_status is not None:
            yield lambda: self.put(kind, key.namespace, key.name, status=plan.new_status)
        if plan.status is not None:
            yield lambda: self._status(kind, key, plan.status or {})
        for issue in plan.issue:
            if issue.site is not None and not self.store.is_assigned(key.namespace, key.name):
                if key not in self.store.unsigned:
                    yield lambda: self.store.unsigned.update({key: ("NotAssigned", "")})
                return
            yield lambda issue=issue: self._issue(issue)
        for manifest in plan.apply:
            yield lambda manifest=manifest: self._apply(manifest)
        for create in plan.create:
            yield lambda create=create: self._create(create)
        for target in plan.delete:
            yield lambda target=target: self._delete(target)
        if plan.record is not None:
            yield lambda: self._annotate(plan.record)

    def one_pass(self, key: Key, *, crash_after: int | None = None) -> int:
        """Reconcile a key up to a crash; return the number of calls made."""
        done = 0
        for call in self.steps(key, self.plan(key)):
            if crash_after is not None and done >= crash_after:
                break
            call()
            done += 1
        return done

    def next_run(self, later: timedelta) -> None:
        """Reconcile, then advance the time past the restart back-off and start the next run."""
        self.settle()
        self.now += later
        self.settle()
        self.start_pods()
        self.settle()

    def always_end(self, seconds: float, code: int, *, disrupted: bool = False) -> None:
        """End every script as soon as it runs, for some seconds of simulated time."""
        over = self.now + timedelta(seconds=seconds)
        while self.now < over:
            for raw in self.pods(names.CLIENT):
                if raw["status"]["phase"] == "Running":
                    self.end_pod(raw, code, disrupted=disrupted)
            self.settle()
            waits = [again for key in self.store.all_keys() if (again := self.plan(key).again) is not None]
            self.now += timedelta(seconds=min(waits))
            self.settle()
            self.start_pods()

    def settle(self, most: int = 40) -> int:
        """Reconcile everything until nothing changes; return the number of iterations."""
        for turn in range(most):
            if sum(self.one_pass(key) for key in self.store.all_keys()) == 0:
                return turn
        raise AssertionError("does not settle")

    def up(self, key: Key) -> None:
        """Bring a job up: the server runs and has reported, the sites train."""
        for _ in range(2):
            self.settle()
            self.start_pods()
        self.report(key)
        self.settle()

    def status(self, key: Key) -> dict[str, Any]:
        """Return the status of a job."""
        found = self.objects[(names.FEDERATED_JOB.name, key.namespace, key.name)].get("status") or {}
        return dict(found)

    def condition(self, key: Key, kind: str) -> tuple[str, str]:
        """Return status and reason of a condition."""
        found = next(c for c in self.status(key)["conditions"] if c["type"] == kind)
        return found["status"], found["reason"]

    def live_servers(self) -> list[str]:
        """Return the server pods that may be alive."""
        return [pod.name for pod in map(read_pod, self.pods(names.SERVER)) if pod.live]

    def _status(self, kind: names.Kind, key: Key, status: dict[str, Any]) -> None:
        raw = self.objects.get((kind.name, key.namespace, key.name))
        if raw is None:
            return
        old = raw.get("status") or {}
        theirs = {entry["name"]: entry for entry in old.get("sites") or ()}
        of_the_server = (
            "training", "trainingMessage", "trainingReason", "examples", "asked", "answered", "missed", "missedMessage",
            "missedReason", "bytesSent",
        )  # fmt: skip
        kept = {name: {k: v for k, v in entry.items() if k in of_the_server} for name, entry in theirs.items()}
        sites = [{**kept.get(entry["name"], {}), **entry} for entry in status.get("sites") or ()]
        reported = {k: old[k] for k in ("progress", "metrics", "model") if k in old}
        self._wrote("status")
        self.put(kind, key.namespace, key.name, status={**reported, **status, **({"sites": sites} if sites else {})})

    def _issue(self, issue: Any) -> None:
        manifest, present = certified(issue, self.authority, self.now)
        self._wrote("issue")
        self.store.certificates[(manifest["metadata"]["namespace"], manifest["metadata"]["name"])] = present

    def _apply(self, manifest: dict[str, Any]) -> None:
        metadata = manifest["metadata"]
        self._wrote(f"apply {manifest['kind']}")
        parts = {key: value for key, value in manifest.items() if key not in ("apiVersion", "kind")}
        old = self.objects.get((manifest["kind"], metadata["namespace"], metadata["name"])) or {}
        if record := old.get("metadata", {}).get("annotations", {}).get(RECORD_ANNOTATION):  # of another manager
            parts["metadata"] = {**metadata, "annotations": {**metadata["annotations"], RECORD_ANNOTATION: record}}
        if approval := (old.get("spec") or {}).get("approval"):
            parts["spec"] = {**parts["spec"], "approval": approval}  # a field set by a person
        raw = self.put(names.KINDS[manifest["kind"]], metadata["namespace"], metadata["name"], **parts)
        self.store.wrote(manifest["kind"], raw)

    def _annotate(self, manifest: Any) -> None:
        given = manifest["metadata"]
        if raw := self.objects.get((manifest["kind"], given["namespace"], given["name"])):
            annotations = {**raw["metadata"]["annotations"], **given["annotations"]}
            self._wrote("record")
            metadata = {**raw["metadata"], **given, "annotations": annotations}
            self.put(names.KINDS[manifest["kind"]], given["namespace"], given["name"], metadata=metadata)

    def _create(self, create: Any) -> None:
        metadata = create.manifest["metadata"]
        if (names.JOB.name, metadata["namespace"], metadata["name"]) in self.objects:
            return
        for raw in self.pods(create.require_no_live_pods[names.ROLE_LABEL]) if create.require_no_live_pods else ():
            same = all(
                raw["metadata"]["labels"].get(key) == value for key, value in create.require_no_live_pods.items()
            )
            if same and read_pod(raw).live:
                return
        self._wrote("create Job")
        self.put(names.JOB, metadata["namespace"], metadata["name"], metadata=metadata, spec=create.manifest["spec"])

    def _delete(self, target: Any) -> None:
        place = (target.kind, target.namespace, target.name)
        if place in self.objects and self.objects[place]["metadata"]["uid"] == target.uid:
            self._wrote(f"delete {target.kind}")
            self.remove(place)

    def _wrote(self, what: str) -> None:
        self.writes.append(what)


def _read_number(text: str) -> float:
    """Return 1 for "1.0", as JSON in Go has one form for both."""
    number = float(text)
    return int(number) if number.is_integer() else number


def running() -> dict[str, Any]:
    """Return the status of a ready pod."""
    return {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


def ended(code: int, words: str = "", *, disrupted: bool = False, container: str = names.SERVER) -> dict[str, Any]:
    """Return the status of a pod whose container ended."""
    conditions = (
        [{"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}] if disrupted else []
    )
    end = {"name": container, "state": {"terminated": {"exitCode": code, "message": words}}}
    return {"phase": "Succeeded" if code == 0 else "Failed", "conditions": conditions, "containerStatuses": [end]}


def stamp(moment: datetime) -> str:
    """Format a time like the API server."""
    return moment.strftime("%Y-%m-%dT%H:%M:%SZ")


@pytest.fixture
def world() -> World:
    """A cluster with two approved sites that allow everything, and no job."""
    made = World()
    made.add_site("a")
    made.add_site("b")
    made.allow_all()
    return made


@pytest.fixture
def empty_world() -> type[World]:
    """A factory of clusters, for tests that need many."""
    return World


def keys_of(world: World) -> tuple[list[Key], list[Key]]:
    """Return the keys of the hub and of the sites."""
    every = world.store.all_keys()
    return [key for key in every if key.controller == HUB], [key for key in every if key.controller == SITE]
