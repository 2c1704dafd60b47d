"""The guide to backups, by its own commands: the hub's cluster is deleted in round 3, and restored on a new one."""

from __future__ import annotations

import hashlib
import json
import time
from dataclasses import replace
from functools import partial

import pytest
import yaml

from fedjob_operator.names import CLIENT, FEDERATED_SITE, POD, SECRET, SITE_JOB, SITE_POLICY
from harness.kubernetes import pages
from harness.kubernetes.cluster import installation, job_fixture, remote_site
from harness.kubernetes.cluster.cluster import running
from harness.kubernetes.cluster.installation import SYSTEM
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.cluster.remote_faults import RemoteScripts
from harness.kubernetes.cluster.remote_site import NAMESPACE
from harness.kubernetes.kube import until

from .conftest import NAME

GUIDE = "guides/hub-admin/backup.md"
FAR, NEAR = remote_site.NAME, ("hospital-a", "hospital-b")
ROUNDS, LOST_IN = 5, 3  # counted from 1
SECONDS = 600
# The first process of the far site stays in that round. Its folder is on the site's state claim.
HOLD = f"""
    mark = Path("/var/lib/fedjob/held")
    if (site, number) == ("{FAR}", {LOST_IN - 1}) and not mark.exists():
        mark.touch()
        print("holding the round", flush=True)
        time.sleep(3600)
"""


def documents(*, held):
    """Return a job whose far site keeps state, a masked one, and one that is complete before the backup."""
    plain = remote_site.steady("my-model", (NEAR[0], FAR), ROUNDS)
    plain["spec"]["sites"][-1]["args"] = ["--keep"]
    masked = remote_site.steady("masked", (*NEAR, FAR), ROUNDS)
    masked["spec"]["privacy"] = {"secureAggregation": "Masks"}
    for job in (plain, masked) if held else ():
        files = job["spec"]["trainer"]["files"]
        files["train.py"] = files["train.py"].replace("    while held(number):\n", f"{HOLD}    while held(number):\n")
    return plain, masked, remote_site.steady("done", (NEAR[0], FAR), 1)


def undisturbed(folder):
    """Return the digest of each job's model in a local run."""
    found = {}
    for job in documents(held=False):
        (run := folder / job["metadata"]["name"]).mkdir()
        (run / "job.yaml").write_text(yaml.safe_dump(job))
        found[run.name] = job_fixture.local_model(run / "job.yaml", run)
    return found


def import_images(cluster, images):
    for archive in images.archives_of("operator", "runtime", "server", "gateway"):
        cluster.import_image(archive)


def found_hub(hub, site, images, home):
    """Install the hub, with two hospitals in its cluster and one in another. Return the last."""
    import_images(hub, images)
    remote_site.expose(hub, installation.install(hub, images))
    hub.plane.kubectl("create", "namespace", TEAM)
    far = remote_site.join(hub, site, images, home)
    rule = {"name": "all", "images": [{"repository": f"{images.registry}/*"}], "env": ["ROUND_SECONDS"]}
    rule |= {"inlineCode": "Allow", "approval": "Automatic"}
    for name in NEAR:
        (home / "near.yaml").write_text(yaml.safe_dump({"site": {"name": name}, "policy": {"rules": [rule]}}))
        far.paste(hub, home, f"helm install site charts/fedjob-site -n {name} --create-namespace -f near.yaml")
        spec = {"approved": True, "local": {"namespace": name}, "allowedNamespaces": [TEAM]}
        hub.admin.create(FEDERATED_SITE, SYSTEM, name, spec=spec)
    return far


def site_key(hub):
    return until("a site key", lambda: hub.admin.get(SITE_POLICY, NEAR[0], "default").get("status", {}).get("siteKey"))


def identities(site):
    """Return what a site would lose by a new enrolment, or by a new assignment of an unfinished job."""
    site_jobs = {raw["spec"]["job"]["name"]: raw["metadata"]["uid"] for raw in site.admin.list(SITE_JOB, NAMESPACE)}
    return site_jobs, site.admin.get(SECRET, NAMESPACE, "fedjob-site")["metadata"]["uid"]


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_a_hub_that_is_lost_in_a_round_is_restored_and_gives_the_bytes_of_an_undisturbed_run(
    binaries, images, tmp_path
):
    expected, seconds = undisturbed(tmp_path), {}
    (home := tmp_path / "home").mkdir()

    def follow(heading, *, at_sites=False, job="my-model"):
        [commands] = pages.blocks_under(GUIDE, heading)
        began = time.monotonic()
        for name in NEAR if at_sites else NEAR[:1]:
            pasted = commands.replace(NEAR[0], name).replace("my-model", job)
            print(far.paste(far.hub, home, f"exec 2>&1\n{pasted}", SECONDS))  # noqa: T201 - shown when the test fails
        seconds[heading] = round(time.monotonic() - began, 1)

    with running(f"{NAME}-site"[:10], binaries) as site:
        for archive in images.archives_of("operator", "runtime"):
            site.import_image(archive)
        remote_site.refuse_inbound(site)
        with running(f"{NAME}-lost"[:10], binaries) as lost:
            far = found_hub(lost, site, images, home)
            *unfinished, done = (job_fixture.submit(lost, job) for job in documents(held=True))
            done.complete()
            for job in unfinished:
                job.round_reached(LOST_IN - 1)
                job.wait("to be held", partial(RemoteScripts(site, job.name, NAMESPACE).printed, FAR, "holding"))
            follow("Back up")
            follow("Back up a site in the hub's cluster", at_sites=True)
            assert [job.completed_rounds for job in unfinished] == [LOST_IN - 1] * 2
            before, key = identities(site), site_key(lost)

        with running(f"{NAME}-new"[:10], binaries) as hub:
            assert hub.nodes[0].address == lost.nodes[0].address, "this stands for the DNS record of the gateway"
            import_images(hub, images)
            far = replace(far, hub=hub)
            until("the site to miss its hub", lambda: far.connection()[0] != "Connected", SECONDS)
            follow("Restore")
            follow("Restore a site in the hub's cluster", at_sites=True)
            follow("Start the hub")
            until("the site to reconnect", lambda: far.connection()[0] == "Connected", SECONDS)
            Submitted(hub, "done").complete()

            def far_pods():
                pods = site.admin.list(POD, NAMESPACE, f"fedjob.dev/role={CLIENT}")
                return [pod for pod in pods if pod["status"]["phase"] in ("Pending", "Running")]

            until("the far scripts to stop", lambda: not far_pods(), SECONDS)
            assert not hub.admin.list(POD, NEAR[0], f"fedjob.dev/role={CLIENT}"), "nothing trains unasked"
            for name in ("my-model", "masked"):
                follow("Continue the jobs", job=name)

            for name, digest in expected.items():
                far.paste(hub, home, f"fedjob download {name} -n {TEAM}; fedjob report {name} -n {TEAM}", SECONDS)
                assert hashlib.sha256((home / f"{name}.safetensors").read_bytes()).hexdigest() == digest, name
                warnings = Submitted(hub, name).raw["status"]["progress"].get("warnings") or ()
                assert not warnings, name
            assert not hub.admin.list(SITE_JOB, NEAR[0], "fedjob.dev/job=done")
            assert (identities(site), site_key(hub)) == (before, key)
    print(json.dumps(seconds, indent=1))  # noqa: T201 - with pytest -s
