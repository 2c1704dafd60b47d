"""A hospital in another cluster trains with two of the hub's own: the same bytes, and nothing connects to it."""

from __future__ import annotations

import hashlib
import json
import os
import random
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml
from safetensors.numpy import load_file

from fedjob.api.v1alpha1.base_model import Base
from fedjob.pretrained.source import resolve
from fedjob_operator.names import (
    AGGREGATOR,
    CLIENT,
    CONFIG_MAP,
    JOB,
    LEDGER,
    POD,
    ROLE_LABEL,
    SECRET,
    SERVER,
    SITE_JOB,
    SITE_KEY_SECRET,
    SITE_POLICY,
    UID_LABEL,
)
from harness.base_folders import read_folder, write_base
from harness.kubernetes import pages
from harness.kubernetes.cluster import busybox, containerd, job_fixture, private_job, remote_site, swarm
from harness.kubernetes.cluster.cluster import Cluster, running
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import GATE, HOSPITALS, TEAM
from harness.kubernetes.cluster.paused_job import release
from harness.kubernetes.cluster.remote_faults import FAULTS, RemoteScripts, Scene
from harness.kubernetes.cluster.remote_site import RemoteSite
from harness.kubernetes.cluster.strangers import stranger
from harness.kubernetes.cluster.volumes import Gate, held_by
from harness.kubernetes.helm import Helm
from harness.kubernetes.kube import until
from harness.sampling import SEED

from .conftest import NAME

LOCAL = ("hospital-a", "hospital-b")
FAR = remote_site.NAME
SENDS_LOG = {"policy": {"limits": {"exchange": {"scriptLog": "Send"}}}}


@pytest.fixture(scope="module")
def far(
    cluster: Cluster,
    hub: Helm,
    images: Images,
    binaries: Path,
    tmp_path_factory: pytest.TempPathFactory,
    has_nightly_tests: bool,
) -> Iterator[RemoteSite]:
    """A site in its own cluster, which accepts no connections from outside. Nightly tests also remove it by the guides."""
    remote_site.expose(cluster, hub)
    with running(f"{NAME}-far"[:10], binaries) as site:
        trainers = ("runtime", "examples") if has_nightly_tests else ("server",)
        for archive in images.archives_of("operator", *trainers):
            site.import_image(archive)
        if not has_nightly_tests:  # CI's scripts need only numpy, and PyTorch takes a minute to unpack
            containerd.tag(site.nodes[0], images.server, images.runtime)
        remote_site.refuse_inbound(site)
        folder = tmp_path_factory.mktemp("far")
        made = remote_site.join(cluster, site, images, folder)
        yield made
        if has_nightly_tests:
            made.paste(cluster, folder, pages.blocks("guides/hub-admin/connect-a-site.md")[-1])
            until("the site to be revoked", lambda: made.connection()[0] == "NotApproved")
            made.paste(site, folder, *pages.blocks_under(remote_site.SITE_GUIDE, "Stop"))


@pytest.mark.measure("X1")
@pytest.mark.measure("X3")
@pytest.mark.parametrize("job_of", [remote_site.steady, pytest.param(remote_site.job, marks=pytest.mark.nightly)])
def test_a_job_with_a_site_in_another_cluster_gives_the_bytes_of_a_local_run(
    far: RemoteSite, job_of: Callable[..., Any], tmp_path: Path, measured: Any
) -> None:
    """Nothing tries to connect to the site, and the gateway's port carries TLS alone. No job changes the gateway."""
    path = tmp_path / "job.yaml"
    document = job_of(f"far-{job_of.__name__}", (*LOCAL, FAR), 3)
    base = resolve(Base(path=str(write_base(tmp_path / "base"))), tmp_path)
    document["spec"].setdefault("model", {})["base"] = base.spec.model_dump(exclude_none=True)
    path.write_text(yaml.safe_dump(document))
    expected = job_fixture.local_model(path, tmp_path)
    before = _gateway(far)
    with far.having(SENDS_LOG), remote_site.captured(far.hub) as seen:
        began = time.monotonic()
        job = job_fixture.applied(far.hub, path)
        far.paste(far.hub, tmp_path, f"fedjob upload {job.name} --base -n {TEAM}")
        job.round_reached(1)
        first = round(time.monotonic() - began, 1)
        job.complete()
    assert job.model() == expected
    assert re.search(rf"^{FAR} .*round", far.paste(far.hub, tmp_path, f"fedjob logs {job.name} -n {TEAM}"), re.M)
    [kept] = far.cluster.volume(remote_site.NAMESPACE, "state").glob(f"_bases/{base.spec.digest}/*/")
    assert read_folder(kept) == read_folder(base.folder)
    assert _gateway(far) == before
    assert seen["other"] == []
    assert seen["records"] > 100
    inbound = remote_site.refused_inbound(far.cluster)
    seconds = {"until connected": far.seconds, "until the first round": first}
    measured(inbound, "inbound connections", "0, and only TLS records", inbound == 0, seconds=seconds, **seen)
    assert inbound == 0


_STUCK = """
import ctypes, faulthandler, os, time
faulthandler.enable()
print("loading")
print("stuck at 3%", end="")
while not os.path.exists("/var/lib/fedjob/go"):
    time.sleep(0.1)
print("\\nlast words")
ctypes.string_at(0)
"""


@pytest.mark.nightly
def test_the_log_of_a_far_script_is_shown_while_it_hangs_after_a_withdrawal_and_after_its_crash(
    far: RemoteSite, tmp_path: Path
) -> None:
    document = remote_site.steady("far-log", (LOCAL[0], FAR), 1)
    document["spec"]["trainer"]["files"]["train.py"] = _STUCK
    document["spec"]["failurePolicy"] = {"siteRestarts": 1, "onQuorumLost": "Fail"}

    def logs(options: str = f"--site {FAR}") -> str:
        return far.paste(far.hub, tmp_path, f"fedjob logs far-log -n {TEAM} {options} 2>&1 || true")

    job = job_fixture.submit(far.hub, document)
    scripts = RemoteScripts(far.cluster, job.name, remote_site.NAMESPACE)
    job.wait("to load", partial(scripts.printed, FAR, "loading"))
    assert re.fullmatch(rf".*{FAR}: .*limits.exchange.scriptLog: Send.*\n", logs())
    with far.having(SENDS_LOG):
        until("the unfinished line", lambda: logs() == f"{FAR}  loading\n{FAR}  stuck at 3%\n", 120.0)
        sending = scripts.uids(CLIENT)
    until("a run that sends no log", lambda: scripts.uids(CLIENT) - sending and scripts.printed(FAR, "loading"), 120.0)
    assert logs().count("stuck at 3%") == 1
    with far.having(SENDS_LOG), ThreadPoolExecutor() as pool:
        until("the next run", lambda: logs().count("stuck at 3%") == 2, 120.0)
        followed = pool.submit(logs, "--follow --tail 1")
        volume = far.cluster.volume(remote_site.NAMESPACE, "state")
        assert volume is not None
        time.sleep(10)  # the command follows a running job for a while; the assertions hold either way
        for used in volume.rglob("script-log-0.bytes"):
            used.with_name("go").touch()
        until("the job to fail", lambda: job.condition("Failed")[0] == "True", 180.0)
        assert followed.result().count("last words") <= 2
        assert "Extension modules" in followed.result() or "string_at" in followed.result()
        at_the_site = f"kubectl -n {remote_site.NAMESPACE} logs -l fedjob.dev/job=far-log --tail 100"
        assert "Segmentation fault" in far.paste(far.cluster, tmp_path, at_the_site)
    whole = logs("")
    print(followed.result(), whole, job.raw["status"]["sites"])  # noqa: T201 - shown when the test fails
    assert whole.count(f"{FAR}  Fatal Python error: Segmentation fault") == 2
    assert len(re.findall(rf"^{LOCAL[0]} +loading", whole, re.M)) <= 1
    job.delete()


@pytest.mark.nightly
def test_aggregators_serve_near_and_far_sites_and_give_the_bytes_of_a_single_server(
    far: RemoteSite, tmp_path: Path
) -> None:
    """Their pods are replaced when they are deleted, and go with the end of the job."""
    job = remote_site.steady("far-tree", (*LOCAL, FAR), 2)
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))
    job["spec"]["server"] = {"aggregators": 2, "summation": "InOrder"}
    submitted = job_fixture.submit(far.hub, job)
    first, *_ = until("an aggregator", lambda: submitted.pods(AGGREGATOR))
    submitted.kube.delete(POD, TEAM, first["metadata"]["name"])
    expected = job_fixture.local_model(tmp_path / "job.yaml", tmp_path)
    submitted.complete(300)
    assert submitted.model() == expected
    until("the aggregators to go", lambda: not submitted.pods(AGGREGATOR))


def _gateway(site: RemoteSite) -> list[Any]:
    """Return the versions of the gateway's objects, and its containers."""
    place = ("--namespace", SYSTEM, "--selector", "app.kubernetes.io/name=fedjob-gateway", "--output", "json")
    found = json.loads(site.hub.plane.kubectl("get", "configmaps,deployments,pods", *place))["items"]
    return [(raw["metadata"]["name"], raw["metadata"]["generation"] if "generation" in raw["metadata"] else
             raw["metadata"]["resourceVersion"]) for raw in found]  # fmt: skip


@pytest.mark.nightly
@pytest.mark.measure("X1")
@pytest.mark.timeout(1200)
def test_either_side_and_the_link_may_fail_at_any_moment_of_a_round(
    far: RemoteSite, tmp_path: Path, measured: Any
) -> None:
    """The gateway, a hub, a site, both API servers and the link: in seeded order, each in an open round."""
    print(f"SEED={SEED}")  # noqa: T201 - shown when the test fails
    chance = random.Random(SEED)
    order = chance.sample(sorted(FAULTS), len(FAULTS))
    job = remote_site.steady("far-faults", (*LOCAL, FAR), len(order) + 1)
    job["spec"]["sites"][-1]["args"] = ["--keep"]
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))
    expected = job_fixture.local_model(tmp_path / "job.yaml", tmp_path)
    job["spec"]["sites"][0]["data"] = GATE  # holds each round until the test lets it end
    folder = far.hub.layout.folder / "remote-gate"
    folder.mkdir(exist_ok=True)
    gate, seconds = Gate(folder), {}
    gate.let(0)
    with held_by(far.hub, TEAM, GATE, folder):
        submitted = job_fixture.submit(far.hub, job)
        scene = Scene(submitted, far, chance)
        try:
            for number, name in enumerate(order):
                submitted.round_reached(number)
                began = time.monotonic()
                print(number, name)  # noqa: T201 - shown when the test fails
                if chance.random() < 0.5:
                    gate.let(number + 1)  # the site sends its update during the fault
                FAULTS[name](scene)
                gate.let(number + 1)
                submitted.round_reached(number + 1)
                seconds[name] = round(time.monotonic() - began, 1)
            gate.let(len(order) + 1)
            submitted.complete()
            assert submitted.model() == expected, submitted.story()
            assert submitted.history() == list(range(len(order) + 1))
        finally:
            submitted.delete()
    measured(len(order), "faults", f"{len(FAULTS)}, the same bytes", True, seed=SEED, seconds=seconds)


@pytest.fixture(scope="module")
def fedavg(tmp_path_factory: pytest.TempPathFactory) -> swarm.Reference:
    """What FedAvg makes of the swarm's script in a local run."""
    return swarm.reference(tmp_path_factory.mktemp("fedavg"))


def pins_of(far: RemoteSite) -> list[dict[str, str]]:
    """Return the keys of all sites, as their policies show them."""

    def shown(cluster: Cluster, namespace: str) -> str:
        place = SITE_POLICY, namespace, "default"
        return str(until("a site key", lambda: cluster.admin.get(*place).get("status", {}).get("siteKey")))

    keys = {**dict.fromkeys(LOCAL, shown(far.hub, TEAM)), FAR: shown(far.cluster, remote_site.NAMESPACE)}
    return [{"site": site, "fingerprint": key} for site, key in keys.items()]


def warnings_of(job: job_fixture.Submitted) -> dict[str, Any]:
    """Return the warnings in a job's status by reason."""
    progress = job.raw.get("status", {}).get("progress", {})
    return {each["reason"]: each for each in progress.get("warnings") or ()}


@pytest.mark.nightly
@pytest.mark.measure("W2")
@pytest.mark.rotate(1)
@pytest.mark.parametrize("peers", ["Relay", "Auto"])
def test_a_swarm_on_two_clusters_gives_the_bytes_of_fedavg_although_every_leader_is_killed(
    far: RemoteSite, fedavg: swarm.Reference, measured: Any, peers: str
) -> None:
    """Each site leads once and dies before it has the mean, twice with the server. Local sites lose their files.

    All sites pin each other, and the server's volume never has an update.
    """
    print(f"SEED={SEED}")  # noqa: T201 - shown when the test fails
    chance, sites = random.Random(SEED), (*LOCAL, FAR)
    election, leaders = swarm.election(sites, chance)
    spared, inbound = chance.randrange(swarm.ROUNDS), remote_site.refused_inbound(far.cluster)
    document = swarm.job("far-swarm", sites, "--stall", type="Swarm", seed=election, options={"peers": peers})
    pins = pins_of(far)
    with far.pinning(pins), swarm.submitted(far.hub, document, pins=pins) as job, swarm.searched(job) as search:
        for number, leader in enumerate(leaders):
            scripts = Scene(job, far, chance).scripts if leader == FAR else job
            job.wait(f"to be led by {leader}", partial(scripts.printed, leader, f"leading round {number}"))
            search.look()
            if number != spared:
                chance.choice((job.strike, job.delete_pod))(SERVER)
            chance.choice((scripts.strike, scripts.delete_pod))(CLIENT, leader)
        job.complete()
        assert job.model() == fedavg.model, job.story()
        rounds = job.records()[: swarm.ROUNDS]
        assert warnings_of(job) == {}
    assert search.updates == set()
    assert len(search.sealed) >= swarm.ROUNDS
    assert pins_of(far) == pins, "after two upgrades of the site's release"
    assert [record.details.leader for record in rounds] == leaders
    paths = {(*sorted((t.sender, t.receiver)), t.relayed) for record in rounds for t in record.transfers}
    direct = {(*LOCAL, False)} if peers == "Auto" else set()
    assert paths - {(*LOCAL, True)} == {*direct, *((site, FAR, True) for site in LOCAL)}
    assert remote_site.refused_inbound(far.cluster) == inbound
    measured(2 * swarm.ROUNDS - 1, "pods killed", "the bytes of FedAvg", True, seed=SEED, sealed=len(search.sealed))


def _budgeted(images: Images, pins: list[dict[str, str]]) -> dict[str, Any]:
    """Return the values of a site that requires masks and pinned keys, and has a budget for its data."""
    policy = {
        "rules": [{"name": "study", "images": [{"repository": f"{images.registry}/*"}], "inlineCode": "Allow"}],
        "limits": {"exchange": {"secureAggregation": "Required"}},
        "budgets": [{"name": "patients", "epsilon": 8}],
        "peers": {"keys": pins},
    }
    claims = [{"name": name, "size": "1Gi", "accessModes": ["ReadWriteOnce"]} for name in ("state", "scans")]
    return {"policy": policy, "claims": claims, "data": [{"name": "ct", "claim": "scans", "budget": "patients"}]}


def _approve_and_see_the_charge(far: RemoteSite) -> None:
    """Approve the site's only job. The revision of the API server that has its charge has no Job yet."""
    site, space = far.cluster.admin, remote_site.NAMESPACE
    shown = partial(far.cluster.plane.kubectl, "get", "sitepolicy", "--namespace", space)

    def waiting() -> Any:
        found = ((each, re.search(r"digest: (\w{64})", str(each.get("status")))) for each in site.list(SITE_JOB, space))
        return next(((each, digest[1]) for each, digest in found if digest), None)

    assigned, digest = until("the job to wait for approval", waiting)
    until("an unspent budget", lambda: "ε 0/8" in shown())
    site.patch(
        SITE_JOB,
        space,
        assigned["metadata"]["name"],
        {"spec": {"approval": {"decision": "Approved", "digest": digest}}},
    )
    its = {"labelSelector": f"{UID_LABEL}={assigned['spec']['job']['uid']}"}
    until("its Job", lambda: site.call("GET", JOB.path(space), **its)["items"])
    until("the spent budget", lambda: "ε 3/8" in shown())
    charged = site.get(CONFIG_MAP, space, LEDGER)["metadata"]["resourceVersion"]
    assert (
        site.call("GET", JOB.path(space), resourceVersion=charged, resourceVersionMatch="Exact", **its)["items"] == []
    )


@pytest.mark.security
def test_a_job_with_masks_and_noise_is_charged_once_and_gives_the_mean_although_site_and_server_are_killed(
    far: RemoteSite, images: Images
) -> None:
    """The far site dies after it has told its key and its update's ID; its next pod masks that update with that key."""
    pins, examples = pins_of(far), dict(zip((*LOCAL, FAR), (100, 200, 700), strict=True))
    document, claim = private_job.job("masked", examples, epsilon=3), swarm.claim(far.hub)
    document["spec"]["sites"][-1]["data"] = "ct"
    with far.having(_budgeted(images, pins)), swarm.submitted(far.hub, document, claim, pins) as job:
        _approve_and_see_the_charge(far)
        ledger = partial(far.cluster.admin.get, CONFIG_MAP, remote_site.NAMESPACE, LEDGER)
        charged, scripts = ledger(), RemoteScripts(far.cluster, job.name, remote_site.NAMESPACE)
        with swarm.searched(job) as search:
            job.wait("to be held", partial(private_job.is_held, job, 0))
            claims = far.hub.volume(TEAM, claim), far.cluster.volume(remote_site.NAMESPACE, "state")
            stored = private_job.StoredUpdates([each for each in claims if each])
            stored.collect(job)
            scripts.strike(CLIENT, FAR)
            job.strike(SERVER)
            release(job)
            job.wait("to be held again", partial(private_job.is_held, job, 1))
            assert scripts.printed(FAR, "training round 1")
            assert not scripts.printed(FAR, "training round 0")
            stored.collect(job)
            release(job)
            job.complete()
        stored.collect(job)
        model, largest = (
            load_file(job.run / "model.safetensors")["w"],
            max(np.abs(u).max() for u in stored.found.values()),
        )
        assert np.abs(model - stored.model(examples)).max() <= 1e-7 * largest
        assert search.has_seen(model)
        assert [key for key, update in stored.found.items() if search.has_seen(update)] == []
        privacy = job.raw["status"]["progress"]["privacy"]
        assert {each["site"]: float(each["epsilon"]) for each in privacy["spent"]} == pytest.approx(
            dict.fromkeys(examples, 3), abs=0.01
        )
        assert warnings_of(job).keys() == {"NoiseDominates"}
        assert ledger() == charged


@pytest.mark.nightly
def test_a_failed_job_with_masks_and_noise_pays_only_for_added_rounds_and_an_added_site_only_for_its_own(
    far: RemoteSite, images: Images, tmp_path: Path
) -> None:
    """Its SiteJobs are deleted with the failure, and it continues with a mended script."""
    places, examples = ((far.hub, TEAM), (far.cluster, remote_site.NAMESPACE)), dict.fromkeys(HOSPITALS, 100)
    values = _budgeted(images, []) | {"data": [private_job.DATA]}
    values["policy"]["budgets"][0]["name"] = values["claims"][1]["name"] = private_job.DATA["name"]
    document, claim = private_job.failing("continued", examples, broken=True), swarm.claim(far.hub)

    def approving(found: Callable[[], bool]) -> bool:
        for place in places:
            private_job.approve(*place)
        return found()

    def resubmit() -> str:
        (tmp_path / "job.yaml").write_text(yaml.safe_dump(longer))
        return far.paste(far.hub, tmp_path, f"fedjob submit job.yaml --resume -n {TEAM} 2>&1 || true")

    with far.having(values), private_job.budgeted(far.hub, document) as job:
        job.wait("to complete two rounds", partial(approving, lambda: job.completed_rounds == 2))
        job.wait("to be held", partial(private_job.others_have_answered, job, 2))
        release(job)
        until("the failure", lambda: job.condition("Failed")[0] == "True" and not job.site_jobs())
        assert private_job.charges(*places[0], job.name) == [(4, 3.0)] * 3
        assert private_job.records(far.hub.volume(TEAM, claim)) == [(2, 1), (3, 1), (3, 1)]

        longer = private_job.failing(job.name, examples | {FAR: 700}, broken=False)
        longer["spec"]["workflow"]["rounds"] = 5
        assert "set epsilon: 3.4 and calibration: {epsilon: 3, rounds: 4}" in resubmit()
        longer["spec"]["privacy"]["differential"] |= {"epsilon": 3.4, "calibration": {"epsilon": 3, "rounds": 4}}
        assert "resumed at round 3 of 5" in resubmit()
        job.wait("to be complete", partial(approving, lambda: job.condition("Complete")[0] == "True"))

        assert private_job.charges(*places[0], job.name) == [(4, 3.0)] * 3 + [(1, 3.39)] * 3
        assert private_job.charges(*places[1], job.name) == [(3, 2.55)]
        assert private_job.records(far.hub.volume(TEAM, claim)) == [(5, 4)] * 3
        assert (3, 4) in private_job.records(far.cluster.volume(remote_site.NAMESPACE, "state"))
        spent = {each["site"]: float(each["epsilon"]) for each in job.raw["status"]["progress"]["privacy"]["spent"]}
        assert spent == pytest.approx(dict.fromkeys(HOSPITALS, 3.4) | {FAR: 2.55}, abs=0.01)
        assert warnings_of(job).keys() == {"NoiseDominates"}


@pytest.mark.nightly
def test_the_search_of_the_servers_volume_finds_updates_that_are_not_encrypted(far: RemoteSite) -> None:
    document = swarm.job("plain-updates", (*LOCAL, FAR), "--hold-first", type="FedAvg")
    with swarm.submitted(far.hub, document) as job, swarm.searched(job) as search:
        job.wait("to have the other sites' updates", lambda: search.updates == {(0, 1), (0, 2)})
    assert search.sealed == set()


@pytest.mark.nightly
def test_masks_give_the_bytes_of_a_local_run_although_sites_lose_their_updates(far: RemoteSite, tmp_path: Path) -> None:
    """The hospitals in the hub's cluster have no state claim."""
    document, pins = remote_site.steady("far-masks", (*LOCAL, FAR), 3), pins_of(far)
    document["spec"]["privacy"] = {"secureAggregation": "Masks"}
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(document))
    expected = job_fixture.local_model(tmp_path / "job.yaml", tmp_path)
    document["spec"]["sites"][0]["data"] = GATE
    folder = far.hub.layout.folder / "masks-gate"
    folder.mkdir(exist_ok=True)
    gate = Gate(folder)
    gate.let(1)
    with held_by(far.hub, TEAM, GATE, folder), far.pinning(pins), swarm.submitted(far.hub, document, pins=pins) as job:
        job.round_reached(1)
        job.wait("to have two updates", partial(private_job.others_have_answered, job, 1))
        job.delete_pod(CLIENT, LOCAL[1])
        RemoteScripts(far.cluster, job.name, remote_site.NAMESPACE).delete_pod(CLIENT, FAR)
        job.strike(SERVER)
        gate.let(3)
        job.complete()
        assert job.model() == expected, job.story()


@pytest.mark.nightly
def test_a_site_refuses_a_key_that_the_hub_has_swapped(far: RemoteSite) -> None:
    """The hub signs the card of a site in its cluster with another site key. Its certificate is valid."""
    pinned, near = pins_of(far), LOCAL[0]
    far.hub.admin.delete(SECRET, TEAM, SITE_KEY_SECRET)
    swapped = until("another key", lambda: (now := pins_of(far)) != pinned and now)[0]["fingerprint"]
    document = swarm.job("swapped-swarm", (near, FAR), type="Swarm", options={"peers": "Relay"})
    document["spec"]["failurePolicy"] = {"onQuorumLost": "Fail"}
    site_values = {"policy": {"peers": {"keys": pinned}, "limits": {"exchange": {"lastWords": "Full"}}}}
    with far.having(site_values), swarm.submitted(far.hub, document) as job, swarm.searched(job) as search:
        warning = until("the refusal", lambda: warnings_of(job).get("MessageRejected"), 120.0)
        assert warning["sites"] == [FAR]
        assert f"refused {near}: its site key {swapped} is not pinned" in warning["message"]
        until("the job to fail", lambda: job.condition("Failed")[:2] == ("True", "QuorumNotMet"))
        assert job.completed_rounds == 0
    assert search.updates == set()


@pytest.mark.security
@pytest.mark.measure("W3")
@pytest.mark.usefixtures("hub")
def test_direct_peers_send_no_tensor_through_the_server_and_admit_no_other_namespace(
    cluster: Cluster, fedavg: swarm.Reference, measured: Any
) -> None:
    options = {"peers": "Direct", "publish": False, "evaluate": True}
    document = swarm.job("near-swarm", HOSPITALS, type="Swarm", options=options)
    with swarm.submitted(cluster, document, state_claim=swarm.claim(cluster)) as job:
        job.round_reached(swarm.ROUNDS)  # the first hospital holds the evaluation
        [server], [client] = job.pods(SERVER), job.pods(CLIENT, HOSPITALS[0])
        moved = swarm.samples(cluster, server, "fedjob_server_bytes_total")
        assert sum(moved) == 0
        assert sum(swarm.samples(cluster, server, "fedjob_server_peer_bytes_total")) > swarm.MODEL_BYTES
        assert min(swarm.samples(cluster, client, "fedjob_client_bytes_total")) > swarm.MODEL_BYTES

        labels = {key: client["metadata"]["labels"][key] for key in (UID_LABEL, ROLE_LABEL)}
        outside, inside = (stranger(cluster, space, "twin", busybox.NAME, labels=labels) for space in ("other", TEAM))
        until("the listed namespace to connect", lambda: swarm.connects(cluster, inside, client))
        assert not swarm.connects(cluster, outside, client)
        for pod in (outside, inside):
            cluster.admin.delete(POD, pod["metadata"]["namespace"], "twin")

        release(job)
        job.complete()
        assert job.records()[-1].model_digest == fedavg.last_round
        assert {(record.bytes_in, record.bytes_out) for record in job.records()} == {(0, 0)}
        assert "model" not in job.raw["status"]
        command = [sys.executable, "-m", "fedjob.cli.main", "download", job.name, "--namespace", TEAM]
        environment = {**os.environ, "KUBECONFIG": str(cluster.kubeconfig)}
        download = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert (download.returncode, "leaves its model at the sites" in download.stderr) == (3, True), download.stderr
    measured(sum(moved), "bytes of tensors at the server", "0", True)


@pytest.mark.nightly
def test_a_far_site_keeps_the_final_model_and_its_outputs_beyond_the_job(far: RemoteSite, tmp_path: Path) -> None:
    """Its SiteJob counts rounds and bytes while it trains, and across a new pod. So does that of a site without a claim."""
    job = remote_site.steady("far-outputs", (LOCAL[0], FAR), 3)
    job["spec"]["trainer"] = {
        "files": {"train.py": (Path(remote_site.__file__).parent / "keeps_outputs.py").read_text()}
    }
    job["spec"]["model"], job["spec"]["sites"][1]["args"] = (
        {"exchange": {"dtype": "BF16", "losslessDeltas": "Never"}},
        ["--stall"],
    )
    claims = [{"name": name, "size": "1Gi", "accessModes": ["ReadWriteOnce"]} for name in ("state", "outputs")]

    def status(cluster: Cluster, namespace: str, site: str) -> Any:
        found = json.loads(cluster.plane.kubectl("get", "sitejobs", "-n", namespace, "-o", "json"))["items"]
        own = (raw for raw in found if (raw["spec"]["job"]["name"], raw["spec"]["site"]) == ("far-outputs", site))
        return next((raw.get("status", {}) for raw in own), {})

    there, here = partial(status, far.cluster, remote_site.NAMESPACE, FAR), partial(status, far.hub, TEAM, LOCAL[0])
    with far.having({"policy": {"outputs": {"claim": "outputs"}}, "claims": claims}):
        submitted = job_fixture.submit(far.hub, job)
        submitted.wait("the first round", lambda: there().get("progress", {}).get("bytesReceived", 0) > 4 << 20)
        submitted.wait("the near site's second", lambda: here().get("progress", {}).get("rounds") == 2)
        assert there()["progress"]["rounds"] == 1
        far.cluster.plane.kubectl("delete", "pods", "-n", remote_site.NAMESPACE, "-l", f"{ROLE_LABEL}={CLIENT}")
        submitted.complete(300)
        until("the site's model", lambda: there()["outputs"].get("modelDigest"))
        until("the near site's last count", lambda: here()["progress"]["rounds"] == 3)
        last, expected = there(), submitted.model()
        assert last["outputs"]["modelDigest"] == submitted.raw["status"]["model"]["digest"]
        assert (last["progress"]["rounds"], last["progress"]["bytesReceived"] >> 20) == (3, 4 * 2 + 4)
        assert (here()["progress"]["bytesReceived"] >> 20, "outputs" in here()) == (3 * 2, False)
        assert not {"progress", "outputs"} & status(far.hub, TEAM, FAR).keys()
        submitted.delete()
        until("the SiteJob to go", lambda: not there())
        far.paste(far.cluster, tmp_path, f"fedjob site download far-outputs -n {remote_site.NAMESPACE} -o got")
    got = tmp_path / "got"
    assert hashlib.sha256((got / "model.safetensors").read_bytes()).hexdigest() == expected
    assert json.loads((got / "record.json").read_text()).items() >= last["progress"].items()
    assert sorted(path.name for path in (got / "script").rglob("*")) == ["loss.csv", "plots", "rename.txt", "stalled"]
    assert "busy" in (got / "script/rename.txt").read_text()
