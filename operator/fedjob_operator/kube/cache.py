"""Cache of all relevant objects: lists and watch events in, snapshots out.

It keeps only what decisions look at. Jobs, pods and children become small records. Our own resources, which
decisions see whole, stay compressed JSON, a third of the size of dictionaries, and are parsed on demand.
Objects are indexed by the job and role that they belong to, so a snapshot touches no other site's.

An older version never replaces a newer one, so the response to a write and the watch event that echoes it
may come in any order. A watch may miss a deletion, as kopf keeps no list to compare with. So every kind is
relisted periodically, and what the list lacks is dropped (`keep`). A missing entry never proves that an
object does not exist: see `reconcile`.
"""

from __future__ import annotations

import json
import sys
import zlib
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime

from fedjob.api.limits import UNDECIDED_JOBS
from fedjob.api.v1alpha1.adoption import job_uid
from fedjob.telemetry.site_record import SiteRecord

from .. import names
from ..names import Kind
from ..resources import pod_waits
from ..resources.claim import Claim, read_claim
from ..resources.initial_model import list_earlier_jobs
from ..resources.keys import Key, keys
from ..resources.observed import (
    BatchJob,
    Certificate,
    Child,
    EarlierVolume,
    Entry,
    Observed,
    ObservedClaim,
    ObservedSite,
    Pod,
    Raw,
    Site,
    SiteJob,
    condition,
    label,
    owner_uid,
    read_entry,
    read_job,
    read_pod,
    read_site,
    read_site_job,
)
from ..resources.site_key import SiteKey
from ..resources.usage import seconds
from ..settings import HUB, SITE
from .restore_index import RestoreIndex
from .standings import Standings

Place = tuple[str, str, str]  # kind, namespace, name
File = tuple[str, str, str]  # UID of the FederatedJob, role, site; for SiteJobs the role is _ASSIGNED
Record = BatchJob | Pod | Site | SiteJob | Entry | Claim

_ASSIGNED = "assigned"
_WHOLE = frozenset({names.FEDERATED_JOB.name, names.FEDERATED_SITE.name, names.SITE_JOB.name, names.SITE_POLICY.name})
_STATUS = frozenset({names.JOB.name, names.POD.name})


_READERS: dict[str, Callable[[Raw], Record]] = {
    names.FEDERATED_JOB.name: read_entry, names.FEDERATED_SITE.name: read_site, names.SITE_JOB.name: read_site_job,
    names.JOB.name: read_job, names.POD.name: read_pod, names.VOLUME_CLAIM.name: read_claim,
}  # fmt: skip
_OF_THE_HUB = frozenset({names.FEDERATED_SITE, names.FEDERATED_JOB, names.VOLUME_CLAIM, names.DISRUPTION_BUDGET})
_CHILDREN = (
    names.SERVICE, names.CONFIG_MAP, names.VOLUME_CLAIM, names.DISRUPTION_BUDGET, names.NETWORK_POLICY,
)  # fmt: skip
_WATCHED = (
    names.FEDERATED_SITE, names.SITE_POLICY, names.FEDERATED_JOB, names.SITE_JOB, names.JOB, names.POD,
)  # fmt: skip
POLICY_NAME = "default"
GONE = "9999"  # in place of the creation time of a deleted namespace: later than that of any object
_MOST_DELETED_JOBS = 4096
_MOST_DELETED_PODS = 16  # that are remembered per Job


@dataclass(slots=True)
class _Seen:
    """An object as last seen. text: all of it, for our own resources. record: what decisions look at, for some kinds.

    written: digest of who has written which fields outside the status, for children.
    """

    version: int
    uid: str
    owner: str
    digest: str
    written: str
    file: File | None
    keys: tuple[Key, ...]
    text: bytes
    record: Record | None
    state: str = ""


@dataclass
class Store:
    """All cached objects. jobs_at_once: concurrent jobs per namespace, 0 for no limit. operator: its own namespace."""

    jobs_at_once: int = 0
    operator: str = ""
    _objects: dict[Place, _Seen] = field(default_factory=dict)
    _of_kind: defaultdict[str, set[Place]] = field(default_factory=lambda: defaultdict(set))
    _files: defaultdict[File, set[Place]] = field(default_factory=lambda: defaultdict(set))
    _remote: defaultdict[str, set[Place]] = field(default_factory=lambda: defaultdict(set))  # SiteJobs by site
    _awaiting: dict[Place, set[Place]] = field(default_factory=dict)  # FederatedJobs by each job that they wait for
    _standings: Standings = field(default_factory=Standings)
    _drifted: set[Place] = field(default_factory=set)  # children that others have changed
    # Objects of others with a name that the key needs. They lack our labels, so no watch or list has them.
    _foreign_owned: dict[Key, Child] = field(default_factory=dict)
    # UID of a Job: its deleted pods. A Job may report its failure after the pod that explains it is gone.
    _deleted_pods: dict[str, tuple[Pod, ...]] = field(default_factory=dict)
    certificates: dict[tuple[str, str], Certificate] = field(default_factory=dict)
    site_keys: dict[str, SiteKey] = field(default_factory=dict)  # by namespace
    scraped: dict[str, SiteRecord] = field(default_factory=dict)  # by UID of a client's pod
    # UID of a Job without pods: the reason, which only events tell.
    _refused: dict[str, str] = field(default_factory=dict)
    _clues: dict[str, pod_waits.Clues] = field(default_factory=dict)  # likewise for a pod that waits
    # UIDs of objects deleted since the last relist began. Its pages may still have them, which is no missed event.
    recently_deleted: set[str] = field(default_factory=set)
    rejected_site_jobs: dict[Key, dict[str, str]] = field(
        default_factory=dict
    )  # for jobs: sites whose SiteJob was rejected, and why
    last_error: dict[Key, str] = field(default_factory=dict)  # the API server's error that ended the last reconcile
    unsigned: dict[Key, tuple[str, str]] = field(default_factory=dict)  # why the hub did not sign a certificate
    forbidden: dict[str, str] = field(default_factory=dict)  # namespaces that deny access, and why: see `access`
    # Creation times of namespaces without access, as far as known: see `deleted_namespaces`.
    namespace_since: dict[str, str] = field(default_factory=dict)
    _deleted_jobs: deque[str] = field(default_factory=lambda: deque(maxlen=_MOST_DELETED_JOBS))  # UIDs
    _policies: dict[str, str] = field(default_factory=dict)  # as in `Observed`
    _restores: RestoreIndex = field(default_factory=RestoreIndex)
    site_job_changed: Callable[[str], None] = lambda _: None  # called with the site's name

    # ------------------------------------------------------------------------------------------------ in

    def see(self, kind: str, raw: Raw) -> tuple[Key, ...]:
        """Store an object as it is now. Return the keys to reconcile, none if nothing is new."""
        place = place_of(kind, raw)
        version = int(raw["metadata"].get("resourceVersion") or 0)
        if version <= self._version(place):
            return ()
        old = self._objects.get(place)
        seen = self._put(place, raw, version)
        if isinstance(seen.record, Site) and old is not None and (old.uid, old.record) == (seen.uid, seen.record):
            return ()  # a site can change its status often, and no job depends on it
        return (
            *self._concerned(place, seen),
            *self._next_in_turn(place, old, seen),
            *self._sharing_a_model(place, old, seen),
            *(self._standings.see(raw) if kind == names.FEDERATED_JOB.name else ()),
            *self._note_policy(place, seen.uid),
        )

    def wrote(self, kind: str, raw: Raw) -> tuple[Key, ...]:
        """Store the response to our own write, which corrected any drift. Its echo from the watch changes nothing."""
        self._drifted.discard(place_of(kind, raw))
        return self.see(kind, raw)

    def gone(self, kind: str, raw: Raw) -> tuple[Key, ...]:
        """Drop a deleted object. Return the keys to reconcile."""
        place = place_of(kind, raw)
        self.recently_deleted.add(raw["metadata"]["uid"])
        if kind == names.FEDERATED_JOB.name:
            self._deleted_jobs.extend({raw["metadata"]["uid"], job_uid(raw)})
        seen = self._objects.get(place)
        if seen is None:
            return keys(kind, raw)
        if seen.uid != raw["metadata"]["uid"]:
            return ()  # a new object of this name exists by now
        if kind == names.POD.name and "status" in raw:
            seen.record = read_pod(raw).after(seen.record)  # its final state
        self._drop(place)
        return self._after_deletion(place, seen)

    def listed(self, kind: str, raws: Iterable[Raw]) -> tuple[Key, ...]:
        """Store a page of a list. Return the keys that new or changed objects concern."""
        found: list[Key] = []
        for raw in raws:
            place = place_of(kind, raw)
            known = self._objects.get(place)
            news = self.see(kind, raw)
            if news and known is not None and known.written != self._objects[place].written:
                self._drifted.add(place)
            found += news
        return tuple(found)

    def keep(self, kind: str, spaces: Iterable[str], listed: set[Place], version: int) -> tuple[Key, ...]:
        """Drop the objects that a complete list lacks, unless they are newer. Return the keys to reconcile.

        spaces: the listed namespaces, "" for all. Objects in others stay.
        """
        found: list[Key] = []
        within = set(spaces)
        missing = [p for p in self._of_kind[kind] - listed if "" in within or p[1] in within]
        for place in [p for p in missing if self._objects[p].version <= version]:
            seen = self._objects[place]
            self._drop(place)
            found += self._after_deletion(place, seen)
        return tuple(found)

    def forget_before(self, space: str, since: str) -> None:
        """Drop the objects of a namespace without access if it is GONE, or was created after one of its jobs."""
        if space not in self.forbidden:
            return
        if since == GONE or any(entry.since[0] < since for entry, _ in self._entries(space)):
            for kind in list(self._of_kind):
                self.keep(kind, [space], set(), sys.maxsize)
            self._policies[space] = ""

    def forget_claim(self, namespace: str, name: str) -> tuple[Key, ...]:
        """Drop a claim that the API server no longer has. Return the keys to reconcile."""
        kind = names.VOLUME_CLAIM.name
        metadata = {"namespace": namespace, "name": name, "uid": self.uid(kind, namespace, name)}
        return self.gone(kind, {"metadata": metadata})

    def late(self, kind: str, raws: Iterable[Raw]) -> list[Raw]:
        """Return the listed objects that are newer than the cached ones and have not been deleted since."""
        here = [raw for raw in raws if raw["metadata"]["uid"] not in self.recently_deleted]
        return [raw for raw in here if int(raw["metadata"]["resourceVersion"]) > self._version(place_of(kind, raw))]

    def add_foreign(self, key: Key, kind: str, raw: Raw) -> None:
        """Note a foreign object that has a name that the key needs."""
        metadata = raw["metadata"]
        self._foreign_owned[key] = Child(
            kind, metadata["namespace"], metadata["name"], metadata["uid"], "", owned=False
        )

    def forget_foreign(self) -> None:
        """Forget foreign objects, so that their names are tried again."""
        self._foreign_owned.clear()

    def podless_jobs(self) -> frozenset[str]:
        """Return the UIDs of the Jobs that lack some or all of their pods."""
        jobs = self._records(BatchJob, self._of_kind[names.JOB.name])
        return frozenset(job.uid for job in jobs if job.unborn and not (job.suspended or job.leaving))

    def running_clients(self) -> list[tuple[str, str, tuple[Key, ...]]]:
        """Return UID, address and keys of the running pods that the Jobs of clients own."""
        jobs = (self._objects[place] for place in self._of_kind[names.JOB.name])
        clients = {job.uid for job in jobs if job.file and job.file[1] == names.CLIENT}
        pods = ((seen, seen.record) for place in self._of_kind[names.POD.name] if (seen := self._objects[place]))
        return [
            (pod.uid, pod.address, seen.keys)
            for seen, pod in pods
            if isinstance(pod, Pod) and seen.owner in clients and pod.phase == "Running" and pod.address
        ]

    def waiting_pods(self) -> list[tuple[str, Pod]]:
        """Return the pods whose events may say why they wait, each with its namespace."""
        found = ((place[1], self._objects[place].record) for place in self._of_kind[names.POD.name])
        pods = ((space, pod) for space, pod in found if isinstance(pod, Pod))
        return [(space, pod) for space, pod in pods if pod_waits.may_explain(pod)]

    def set_clues(self, found: Mapping[str, pod_waits.Clues]) -> tuple[Key, ...]:
        """Set what events say about waiting pods, by the pod's UID. Return the keys that a change concerns."""
        before = self._clues
        self._clues = {uid: clues for uid, clues in found.items() if clues != pod_waits.Clues()}
        pods = (self._objects[place] for place in self._of_kind[names.POD.name])
        return tuple(key for seen in pods if self._clues.get(seen.uid) != before.get(seen.uid) for key in seen.keys)

    def refusals(self, found: Mapping[str, str]) -> tuple[Key, ...]:
        """Set why Jobs have no pods, by UID. Return the keys that a change concerns."""
        told: list[Key] = []
        waiting = self.podless_jobs()
        for place in self._of_kind[names.JOB.name]:
            seen = self._objects[place]
            if seen.uid in waiting and found.get(seen.uid, "") != self._refused.get(seen.uid, ""):
                told += seen.keys
        self._refused = dict(found)
        return tuple(told)

    # ----------------------------------------------------------------------------------------------- out

    def job(self, key: Key) -> Observed | None:
        """Return the snapshot of a FederatedJob, None if it does not exist."""
        place = (names.FEDERATED_JOB.name, key.namespace, key.name)
        if place not in self._objects:
            return None
        raw = self._parse(place)
        uid = job_uid(raw)
        base = names.base(key.name, uid)
        server = self._find_places(uid, names.SERVER, key.namespace)
        aggregators = self._find_places(uid, names.AGGREGATOR, key.namespace)
        copies = self._without_orphans(self._find_places(uid, names.COPY, key.namespace))
        assigned = sorted(self._files.get((uid, _ASSIGNED, ""), ()))  # in any namespace
        children = self._children([*server, *aggregators, *assigned], raw["metadata"]["uid"])
        if foreign := self._foreign_owned.get(key):
            children += (foreign,)
        sites = self._find_sites(place)
        lacks_sites = self._wanted(place) - sites.keys()
        sources = {name: self.raw(names.FEDERATED_JOB.name, key.namespace, name) for name in list_earlier_jobs(raw)}
        return Observed(
            job=raw,
            sources={name: source for name, source in sources.items() if source is not None},
            circular=self._awaits_itself(place),
            awaited=self._is_awaited(place, uid),
            copy_jobs=self._jobs(copies),
            copy_pods=self._pods(copies),
            server_jobs=self._jobs(server),
            pods=self._pods(server),
            claim=next((claim for claim in self._records(Claim, server) if claim.name == base), None),
            aggregator_jobs=self._jobs(aggregators),
            aggregator_pods=self._pods(aggregators),
            sites=sites,
            usable=self._list_usable_sites(key.namespace) if lacks_sites else (),
            site_jobs=self._records(SiteJob, assigned),
            children=children,
            certificate=self.certificates.get((key.namespace, base)),
            last_error=self.last_error.get(key, ""),
            unsigned=self.unsigned.get(key),
            rejected_site_jobs=dict(self.rejected_site_jobs.get(key, {})),
            ahead=self._ahead(place) if self.jobs_at_once else 0,
            forbidden={space: self.why_forbidden(space) for space in self.forbidden},
            operator=self.operator,
            standings=self._standings.list_others(key),
            has_room_been_freed=self._standings.has_room_been_freed(key),
            policies=self._find_policies(sites.values(), key.namespace),
            earlier_volumes=self._find_earlier_volumes(key, raw),
            has_lost_uid=self._restores.find_holder(uid) != place[1:],
        )

    def _find_earlier_volumes(self, key: Key, job: Raw) -> tuple[EarlierVolume, ...]:
        """Return the claims that earlier jobs of this name have left."""
        claims = self._restores.list_unowned_claims((key.namespace, key.name))
        return tuple(self._describe_earlier_volume(key, claim) for claim in claims if claim.job_uid != job_uid(job))

    def _describe_earlier_volume(self, key: Key, claim: Claim) -> EarlierVolume:
        uid = claim.job_uid
        server = self._find_places(uid, names.SERVER, key.namespace)
        aggregators = self._find_places(uid, names.AGGREGATOR, key.namespace)
        assigned = self._records(SiteJob, sorted(self._files.get((uid, _ASSIGNED, ""), ())))
        own = tuple(site_job for site_job in assigned if site_job.origin == f"{key.namespace}/{key.name}")
        return EarlierVolume(
            claim=claim,
            is_taken=self._restores.find_holder(uid) is not None or own != assigned,
            jobs=self._records(BatchJob, [*server, *aggregators]),
            site_jobs=own,
            last_run=max([0, *(job.run for job in self._jobs(server)), *(pod.run for pod in self._pods(server))]),
            is_being_cleaned=self._is_live(self._find_places(uid, names.CLEANUP, key.namespace)),
        )

    def list_server_claims(self) -> list[tuple[str, str]]:
        """Return namespace and name of the servers' claims, except in namespaces without access."""
        places = (place for place in self._of_kind[names.VOLUME_CLAIM.name] if place[1] not in self.forbidden)
        return [place[1:] for place in places if (file := self._objects[place].file) and file[1] == names.SERVER]

    def server_claim(self, namespace: str, name: str) -> ObservedClaim | None:
        """Return the snapshot of a server's claim, None if there is no such claim."""
        seen = self._objects.get((names.VOLUME_CLAIM.name, namespace, name))
        if seen is None or not isinstance(claim := seen.record, Claim) or not claim.is_of_a_server:
            return None
        uid, awaited = self._restores.find_job((namespace, claim.job))
        owners = {claim.job_uid, self.uid(names.FEDERATED_JOB.name, namespace, claim.job)} - {""}
        is_in_use = uid == claim.job_uid
        server = [] if is_in_use else self._find_places(claim.job_uid, names.SERVER, namespace)
        cleanup, cleanup_pods = self.batch_job(namespace, names.cleanup_job(name))
        return ObservedClaim(
            namespace=namespace,
            claim=claim,
            is_in_use=is_in_use,
            is_awaited=awaited == name,
            is_owned_by_its_job=claim.owner in owners,
            server_jobs=self._records(BatchJob, server),
            has_live_server=self._is_live(server),
            cleanup=cleanup,
            cleanup_pods=cleanup_pods,
        )

    def _is_live(self, places: Collection[Place]) -> bool:
        """Return whether any of these objects is a pod that may be alive, or a Job that may get one."""
        has_pod = any(pod.live for pod in self._records(Pod, places))
        return has_pod or any(not job.finished for job in self._jobs(places))

    def select_restorable(self, uids: set[str], site: str) -> set[str]:
        """Return those jobs of a site that the hub does not assign now, but may assign again after a restore."""
        found = self._restores.select_adoptable(uids).difference(self._deleted_jobs)
        for uid in uids:
            adopter = self._restores.find_adopter(uid)
            if adopter is not None and site in self._wanted((names.FEDERATED_JOB.name, *adopter)):
                found.add(uid)
        return found

    def _find_places(self, uid: str, role: str, namespace: str) -> list[Place]:
        """Return the places of a FederatedJob's objects of a role at the hub, in its own namespace only."""
        return [place for place in sorted(self._files.get((uid, role, ""), ())) if place[1] == namespace]

    def _find_sites(self, job: Place) -> dict[str, Site]:
        """Return those of a FederatedJob's sites that exist, by name."""
        wanted = self._wanted(job)
        places = (place for place in self._of_kind[names.FEDERATED_SITE.name] if place[2] in wanted)
        return {site.name: site for site in self._records(Site, places)}

    def _list_usable_sites(self, namespace: str) -> tuple[str, ...]:
        """Return the names of the sites that the jobs of a namespace may use."""
        sites = self._records(Site, self._of_kind[names.FEDERATED_SITE.name])
        return tuple(sorted(site.name for site in sites if site.approved and namespace in site.allowed))

    def _find_policies(self, sites: Iterable[Site], job_namespace: str) -> dict[str, str]:
        """Return the UIDs of the policies of a job's sites, by namespace."""
        namespaces = {site.place(job_namespace) for site in sites}
        return {namespace: self._policies[namespace] for namespace in namespaces & self._policies.keys()}

    def _is_awaited(self, job: Place, uid: str) -> bool:
        """Return whether another job still needs this very job."""
        waiting = self._records(Entry, self._awaiting.get(job, ()))
        return any(entry.awaits & {(job[2], ""), (job[2], uid)} for entry in waiting)

    def site_job(self, key: Key) -> ObservedSite | None:
        """Return the snapshot of a SiteJob, None if it does not exist or its site is in another cluster."""
        place = (names.SITE_JOB.name, key.namespace, key.name)
        if all(job.remote for job in self._records(SiteJob, (place,) if place in self._objects else ())):
            return None
        raw = self._parse(place)
        file = (raw["spec"]["job"]["uid"], names.CLIENT, raw["spec"]["site"])
        mine = [p for p in sorted(self._files.get(file, ())) if p[1] == key.namespace]
        of_query = [p for p in sorted(self._files.get((file[0], names.QUERY, file[2]), ())) if p[1] == key.namespace]
        of_query = self._without_orphans(of_query)
        policy = (names.SITE_POLICY.name, key.namespace, POLICY_NAME)
        return ObservedSite(
            site_job=raw,
            policy=self._parse(policy) if policy in self._objects else None,
            unsigned=self.unsigned.get(key),
            jobs=self._jobs(mine),
            pods=self._pods(mine),
            query_jobs=self._jobs(of_query),
            query_pods=self._pods(of_query),
            children=self._children([*mine, *of_query], raw["metadata"]["uid"]),
            certificate=self.certificates.get((key.namespace, key.name)),
            scraped=tuple(self.scraped[pod.uid] for pod in self._records(Pod, mine) if pod.uid in self.scraped),
            last_error=self.last_error.get(key, ""),
            bases_in_use=self._list_bases_in_use(key.namespace) if "base" in raw["spec"] else (),
        )

    def site_job_keys(self, namespace: str) -> tuple[Key, ...]:
        """Return the keys of a namespace's SiteJobs, except those of sites in other clusters."""
        there = self._records(SiteJob, (p for p in self._of_kind[names.SITE_JOB.name] if p[1] == namespace))
        return tuple(Key(SITE, job.namespace, job.name) for job in there if not job.remote)

    def may_continue(self, uid: str) -> bool:
        """Return whether a job is neither complete nor deleted. In another cluster, only its SiteJob tells."""
        if holder := self._restores.find_holder(uid):
            job = self.raw(names.FEDERATED_JOB.name, *holder)
            return job is None or condition(job, "Complete")[0] != "True"
        return any(not job.is_complete for job in self._records(SiteJob, self._files.get((uid, _ASSIGNED, ""), ())))

    def _list_bases_in_use(self, namespace: str) -> tuple[str, ...]:
        places = [place for place in self._of_kind[names.SITE_JOB.name] if place[1] == namespace]
        found = set()
        for job in self._records(SiteJob, places):
            pods = self._records(Pod, self._files.get((job.job, names.CLIENT, job.site), ()))
            if job.base and not job.remote and (job.may_run or any(pod.live for pod in pods)):
                found.add(job.base)
        return tuple(sorted(found))

    def batch_job(self, namespace: str, name: str) -> tuple[BatchJob | None, tuple[Pod, ...]]:
        """Return a Job that belongs to no FederatedJob, None if it does not exist, and its pods."""
        place = (names.JOB.name, namespace, name)
        seen = self._objects.get(place)
        if seen is None:
            return None, ()
        related = self._files.get(seen.file, ()) if seen.file is not None else ()
        places = [place, *(each for each in related if self._objects[each].owner == seen.uid)]
        return self._jobs(places)[0], self._pods(places)

    def usage(self, uid: str, now: datetime) -> dict[str, tuple[float, float]]:
        """Return the CPU-seconds and GPU-seconds of each site of a FederatedJob, including its current run."""
        found = {}
        for site_job in self._records(SiteJob, self._files.get((uid, _ASSIGNED, ""), ())):
            mine = self._files.get((uid, names.CLIENT, site_job.site), set())
            last = max(self._records(BatchJob, mine), key=lambda job: job.run, default=None)
            pods = () if last is None or last.uid == site_job.usage.job else self._records(Pod, mine)
            cpus, gpus = seconds([pod.holding for pod in pods if last and pod.run == last.run], now)
            found[site_job.site] = site_job.usage.cpu_seconds + cpus, site_job.usage.gpu_seconds + gpus
        return found

    def all_keys(self) -> list[Key]:
        """Return the keys of all FederatedJobs and SiteJobs."""
        jobs, site_jobs = (self._of_kind[kind] for kind in (names.FEDERATED_JOB.name, names.SITE_JOB.name))
        here = (job for job in self._records(SiteJob, site_jobs) if not job.remote)
        return [*(Key(HUB, p[1], p[2]) for p in jobs), *(Key(SITE, job.namespace, job.name) for job in here)]

    def raw(self, kind: str, namespace: str, name: str) -> Raw | None:
        """Return an object of one of our own kinds, None if it does not exist."""
        place = (kind, namespace, name)
        return self._parse(place) if place in self._objects else None

    def version(self, kind: str, namespace: str, name: str) -> int:
        """Return the resource version of an object, -1 if it does not exist."""
        return self._version((kind, namespace, name))

    def uid(self, kind: str, namespace: str, name: str) -> str:
        """Return the UID of an object, "" if it does not exist."""
        seen = self._objects.get((kind, namespace, name))
        return "" if seen is None else seen.uid

    def uids(self, kind: str, namespace: str) -> list[str]:
        """Return the UIDs of a namespace's objects of a kind."""
        return [self._objects[place].uid for place in self._of_kind[kind] if place[1] == namespace]

    def digests(self, kind: str, namespace: str) -> dict[str, str]:
        """Return the digests in the annotations of a namespace's objects of a kind, by name."""
        return {place[2]: self._objects[place].digest for place in self._of_kind[kind] if place[1] == namespace}

    def sites(self) -> tuple[Site, ...]:
        """Return all FederatedSites."""
        return self._records(Site, list(self._of_kind[names.FEDERATED_SITE.name]))

    def remote_jobs(self, site: str) -> list[SiteJob]:
        """Return the SiteJobs of a site in another cluster, marked as over if their FederatedJob has ended."""
        return [self._with_end(job) for job in self._records(SiteJob, self._remote.get(site, ()))]

    def raws(self, kind: str) -> Iterator[Raw]:
        """Yield all objects of one of our own kinds, except those that are deleted while the caller awaits."""
        return (self._parse(place) for place in list(self._of_kind[kind]) if place in self._objects)

    def site_jobs(self) -> list[SiteJob]:
        """Return all SiteJobs, marked as over if their FederatedJob has ended."""
        return [self._with_end(record) for record in self._records(SiteJob, self._of_kind[names.SITE_JOB.name])]

    def _with_end(self, record: SiteJob) -> SiteJob:
        namespace, _, name = record.origin.partition("/")
        job = self._objects.get((names.FEDERATED_JOB.name, namespace, name))
        over = job is not None and isinstance(job.record, Entry) and job.record.over
        return replace(record, over=True) if over else record

    def assigned_by(self, job: Key) -> list[Raw]:
        """Return the SiteJobs that name this FederatedJob."""
        return [self._parse(p) for p in list(self._of_kind[names.SITE_JOB.name]) if job in self._objects[p].keys]

    def why_forbidden(self, space: str) -> str:
        """Return why the operator has no access to a namespace, "" if it has."""
        gone = space in self.forbidden and self.namespace_since.get(space) == GONE
        return f"namespace {space} does not exist" if gone else self.forbidden.get(space, "")

    def was_deleted(self, uid: str, namespace: str, existed: str) -> bool:
        """Whether a FederatedJob is known to be gone: it was seen to go, or its namespace is gone or newer.

        existed: a time at which the job existed, "" if none is known.
        """
        since = self.namespace_since.get(namespace, "")
        was_seen_to_go = uid in self._deleted_jobs and self._restores.find_holder(uid) is None
        return was_seen_to_go or since == GONE or "" < existed < since

    def has_lost_policy(self, space: str) -> bool:
        """Whether the SitePolicy of a namespace was seen to go, and has not come back."""
        return self._policies.get(space) == ""

    def namespaces_of(self, kind: str) -> set[str]:
        """Return the namespaces that have objects of a kind."""
        return {place[1] for place in self._of_kind[kind]}

    def busy_namespaces(self) -> set[str]:
        """Return the namespaces of the FederatedJobs that have not ended, and of the Jobs that have not."""
        jobs = (p for p in self._of_kind[names.FEDERATED_JOB.name] if not self._records(Entry, (p,))[0].over)
        runs = (p for p in self._of_kind[names.JOB.name] if not self._records(BatchJob, (p,))[0].finished)
        return {place[1] for place in (*jobs, *runs)}

    def sizes(self) -> dict[str, int]:
        """Return the number of objects of each kind."""
        return {kind: len(places) for kind, places in self._of_kind.items()}

    # ------------------------------------------------------------------------------------------- within

    def is_assigned(self, namespace: str, name: str) -> bool:
        """Whether the hub has made this SiteJob or would: its FederatedJob has the site, in this namespace."""
        place = (names.SITE_JOB.name, namespace, name)
        return place in self._objects and self._is_assigned(self._parse(place))

    def _is_assigned(self, site_job: Raw) -> bool:
        origin, site, metadata = site_job["spec"]["job"], site_job["spec"]["site"], site_job["metadata"]
        job = (names.FEDERATED_JOB.name, origin["namespace"], origin["name"])
        if self._restores.find_holder(origin["uid"]) != job[1:] or site not in self._wanted(job):
            return False
        found = self._records(Site, (p for p in self._of_kind[names.FEDERATED_SITE.name] if p[2] == site))
        place = next((there.place(origin["namespace"]) for there in found if not there.remote), "")
        return (place, names.site_job(origin["name"], origin["uid"], site)) == (metadata["namespace"], metadata["name"])

    def _wanted(self, job: Place) -> frozenset[str]:
        """Return the names of a FederatedJob's sites."""
        entry = self._objects[job].record
        return entry.sites if isinstance(entry, Entry) else frozenset()

    def _entries(self, namespace: str) -> list[tuple[Entry, Place]]:
        """Return the FederatedJobs of a namespace, oldest first."""
        places = [place for place in self._of_kind[names.FEDERATED_JOB.name] if place[1] == namespace]
        found = [(seen.record, place) for place in places if isinstance((seen := self._objects[place]).record, Entry)]
        return sorted(found, key=lambda one: one[0].since)

    def _ahead(self, job: Place) -> int:
        """Return how many jobs of the namespace are ahead in the queue: those that run, and older ones that wait."""
        entries = [(entry, place) for entry, place in self._entries(job[1]) if entry.turn]
        before = next((i for i, (_, place) in enumerate(entries) if place == job), len(entries))
        waiting = sum(entry.turn == "waits" for entry, _ in entries[:before])
        running = sum(entry.turn == "holds" and place != job for entry, place in entries)
        undecided = sum(entry.turn == "asks" for entry, _ in entries)
        return waiting + running + max(undecided - UNDECIDED_JOBS.value, 0)

    def _next_in_turn(self, job: Place, old: _Seen | None, new: _Seen | None) -> tuple[Key, ...]:
        """Return the keys of the jobs that may start, now that a job of their namespace has moved in the queue."""
        if not self.jobs_at_once or _turn_of(old) == _turn_of(new):
            return ()
        waiting = [place for entry, place in self._entries(job[1]) if entry.turn == "waits"]
        return tuple(Key(HUB, *place[1:]) for place in waiting[: self.jobs_at_once])

    def _after_deletion(self, place: Place, seen: _Seen) -> tuple[Key, ...]:
        return (
            *self._concerned(place, seen),
            *self._next_in_turn(place, seen, None),
            *self._sharing_a_model(place, seen, None),
            *(self._standings.drop(Key(HUB, *place[1:])) if place[0] == names.FEDERATED_JOB.name else ()),
            *self._note_policy(place, ""),
        )

    def _sharing_a_model(self, job: Place, old: _Seen | None, new: _Seen | None) -> tuple[Key, ...]:
        """Note which jobs a FederatedJob waits for. Return the keys of those, and of the jobs that wait for this one."""
        before, now = (_awaited_by(job, seen) for seen in (old, new))
        for source in before - now:
            if others := self._awaiting.pop(source, set()) - {job}:
                self._awaiting[source] = others
        for source in now:
            self._awaiting.setdefault(source, set()).add(job)
        return tuple(Key(HUB, *place[1:]) for place in (*(before ^ now), *self._awaiting.get(job, ())))

    def _awaits_itself(self, job: Place) -> bool:
        reached = set[Place]()
        pending = {job}
        while pending:
            place = pending.pop()
            further = _awaited_by(place, self._objects.get(place)) - reached
            reached |= further
            pending |= further
        return job in reached

    def _note_policy(self, place: Place, uid: str) -> tuple[Key, ...]:
        """Note the UID of a site's policy, "" after its deletion. Return the keys of the jobs that a change concerns."""
        kind, space, name = place
        if (kind, name) != (names.SITE_POLICY.name, POLICY_NAME) or self._policies.get(space) == uid:
            return ()
        if not uid and space in self.forbidden:  # what is known of such a namespace proves no deletion
            self._policies.pop(space, None)
            return ()
        self._policies[space] = uid
        here = {site.name for site in self.sites() if site.namespace == space}
        jobs = self._of_kind[names.FEDERATED_JOB.name]
        return tuple(Key(HUB, p[1], p[2]) for p in jobs if p[1] == space or here & self._wanted(p))

    def _records[R: Record](self, kind: type[R], places: Iterable[Place]) -> tuple[R, ...]:
        found = (self._objects[place].record for place in places)
        return tuple(record for record in found if isinstance(record, kind))

    def _without_orphans(self, places: Collection[Place]) -> list[Place]:
        """Return the places without the pods of deleted Jobs, which would pass for those of the next Job."""
        jobs = {self._objects[place].uid for place in places if place[0] == names.JOB.name}
        return [place for place in places if place[0] != names.POD.name or self._objects[place].owner in jobs]

    def _jobs(self, places: Collection[Place]) -> tuple[BatchJob, ...]:
        pods = self._pods(places)
        jobs = (job.by_processes(pods) for job in self._records(BatchJob, places))
        return tuple(replace(job, refused=self._refused.get(job.uid, "")) if job.unborn else job for job in jobs)

    def _pods(self, places: Collection[Place]) -> tuple[Pod, ...]:
        """Return the existing pods, and the deleted ones that are remembered."""
        there = [pod_waits.explain(pod, self._clues.get(pod.uid)) for pod in self._records(Pod, places)]
        known = {pod.uid for pod in there}
        gone = (pod for job in self._records(BatchJob, places) for pod in self._deleted_pods.get(job.uid, ()))
        return (*there, *(pod for pod in gone if pod.uid not in known))

    def _children(self, places: Iterable[Place], uid: str) -> tuple[Child, ...]:
        return tuple(
            Child(*place, seen.uid, seen.digest, seen.owner in (uid, ""), place in self._drifted, seen.state)
            for place in places
            if place[0] not in _STATUS and (seen := self._objects[place])
        )

    def _concerned(self, place: Place, seen: _Seen) -> tuple[Key, ...]:
        kind, namespace, name = place
        if kind == names.FEDERATED_SITE.name:
            jobs = self._of_kind[names.FEDERATED_JOB.name]
            return tuple(Key(HUB, p[1], p[2]) for p in jobs if name in self._wanted(p))
        if kind == names.SITE_POLICY.name:
            return self.site_job_keys(namespace)
        return seen.keys

    def _put(self, place: Place, raw: Raw, version: int) -> _Seen:
        kind, metadata, reader = place[0], raw["metadata"], _READERS.get(place[0])
        seen = _Seen(
            version=version,
            uid=metadata["uid"],
            owner=owner_uid(raw),
            digest=(metadata.get("annotations") or {}).get(names.HASH_ANNOTATION, ""),
            written=_written(raw) if kind not in _WHOLE | _STATUS else "",
            file=_file(kind, raw),
            keys=keys(kind, raw) if kind not in (names.FEDERATED_SITE.name, names.SITE_POLICY.name) else (),
            text=_text(kind, raw) if kind in _WHOLE else b"",
            record=reader(raw) if reader is not None else None,
            state=(metadata.get("annotations") or {}).get(names.STATE_ANNOTATION, ""),
        )
        old = self._objects.get(place)
        if old is not None and isinstance(seen.record, Pod):
            seen.record = seen.record.after(old.record)
        if old is not None and old.file is not None:
            self._take_out(place, old.file)
        self._objects[place] = seen
        self._of_kind[kind].add(place)
        if kind == names.FEDERATED_JOB.name:
            self._restores.put_job(place[1:], raw)
        if isinstance(seen.record, Claim):
            self._restores.put_claim(place[1:], seen.record)
        if isinstance(seen.record, BatchJob) and seen.record.suspended:
            self._deleted_pods.pop(seen.uid, None)  # forget pods that a queue has evicted
        if seen.file is not None:
            self._files[seen.file].add(place)
        if isinstance(seen.record, SiteJob):
            if seen.record.remote:
                self._remote[seen.record.site].add(place)
            self.site_job_changed(seen.record.site)
        return seen

    def _drop(self, place: Place) -> None:
        seen = self._objects.pop(place, None)
        self._of_kind[place[0]].discard(place)
        if place[0] == names.FEDERATED_JOB.name:
            self._restores.drop_job(place[1:])
        if place[0] == names.VOLUME_CLAIM.name:
            self._restores.drop_claim(place[1:])
        self._drifted.discard(place)
        if seen is not None and isinstance(seen.record, SiteJob):
            self._remote[seen.record.site].discard(place)
            self.site_job_changed(seen.record.site)
        if seen is not None and seen.file is not None:
            self._take_out(place, seen.file)
            self._deleted_pods.pop(seen.uid, None)
            if isinstance(seen.record, Pod):
                self._remember(seen.record, seen.owner, seen.file)

    def _remember(self, pod: Pod, owner: str, file: File) -> None:
        """Remember a deleted pod while its Job exists."""
        job = next((job for job in self._records(BatchJob, self._files.get(file, ())) if job.uid == owner), None)
        if job is not None and not job.suspended:
            self._deleted_pods[owner] = (*self._deleted_pods.get(owner, ()), pod.gone())[-_MOST_DELETED_PODS:]

    def _take_out(self, place: Place, file: File) -> None:
        self._files[file].discard(place)
        if not self._files[file]:
            del self._files[file]

    def _parse(self, place: Place) -> Raw:
        found: Raw = json.loads(zlib.decompress(self._objects[place].text))
        return found

    def _version(self, place: Place) -> int:
        seen = self._objects.get(place)
        return -1 if seen is None else seen.version


def watched(controllers: Container[str]) -> tuple[Kind, ...]:
    """Return the kinds to watch. controllers: those that run."""
    return tuple(kind for kind in _WATCHED if HUB in controllers or kind not in _OF_THE_HUB)


def children(controllers: Container[str]) -> tuple[Kind, ...]:
    """Return the kinds that are only listed, as their objects change rarely. controllers: those that run."""
    return tuple(kind for kind in _CHILDREN if HUB in controllers or kind not in _OF_THE_HUB)


def place_of(kind: str, raw: Raw) -> Place:
    """Return the place of an object in the store."""
    return kind, raw["metadata"].get("namespace", ""), raw["metadata"]["name"]


def _awaited_by(place: Place, job: _Seen | None) -> set[Place]:
    awaits = job.record.awaits if job is not None and isinstance(job.record, Entry) else ()
    return {(*place[:2], name) for name, _ in awaits}


def _turn_of(job: _Seen | None) -> str:
    return job.record.turn if job is not None and isinstance(job.record, Entry) else ""


def _file(kind: str, raw: Raw) -> File | None:
    """Return the job and role that an object belongs to, None if it belongs to no job."""
    uid = label(raw, names.UID_LABEL)
    if not uid:
        return None
    if kind == names.SITE_JOB.name:
        return uid, _ASSIGNED, ""
    return uid, label(raw, names.ROLE_LABEL), label(raw, names.SITE_LABEL)


def _written(raw: Raw) -> str:
    """Return a digest of who has written which fields outside the status, and when. A change is drift."""
    entries = raw["metadata"].get("managedFields") or ()
    return names.digest(
        json.dumps([entry for entry in entries if entry.get("subresource") != "status"], sort_keys=True)
    )


def _text(kind: str, raw: Raw) -> bytes:
    """Return the object as compressed JSON, without its managed fields."""
    metadata = {key: value for key, value in raw["metadata"].items() if key != "managedFields"}
    kept = {
        "apiVersion": raw.get("apiVersion"), "kind": kind, "metadata": metadata,
        "spec": raw.get("spec") or {}, "status": raw.get("status") or {},
    }  # fmt: skip
    return zlib.compress(json.dumps(kept, separators=(",", ":")).encode(), 1)
