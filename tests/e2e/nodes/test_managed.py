"""What managed clusters have and ours lacks by default: a DNS cache on the node, and volumes that support fsGroup."""

from __future__ import annotations

import json
import os
import stat

import pytest
from safetensors.numpy import load_file

from fedjob_operator import names
from harness.kubernetes.cluster import dns, installation, job_fixture, network
from harness.kubernetes.cluster.cluster import running
from harness.kubernetes.cluster.job_fixture import HOSPITALS, TEAM

pytestmark = pytest.mark.nightly

# Two addresses of the node, at which the same DNS server answers. The kubelet gives pods the first.
CACHE, OTHER = "169.254.20.10", "169.254.20.11"
OWNER, GROUP = 1234, 5000

READS = f"""
import getpass, os, pathlib

assert getpass.getuser() == "nonroot"
data = pathlib.Path(os.environ["FEDJOB_DATA"])
assert (data / "scan").read_text() == "pixels"
if not os.statvfs(data).f_flag & os.ST_RDONLY:
    (data / "cache").write_text("")
{job_fixture.TINY}
"""
# Its model says which of the two addresses it reaches.
RESOLVES = f"""
import socket

import numpy as np

import fedjob

socket.setdefaulttimeout(2)
fedjob.init({{"w": np.zeros(2)}})
fedjob.receive()
reached = [socket.socket().connect_ex((address, 53)) == 0 for address in ("{CACHE}", "{OTHER}")]
fedjob.send(fedjob.FLModel(params={{"w": np.array(reached, float)}}, meta={{"num_examples": 1}}))
fedjob.is_running()
"""


@pytest.fixture(scope="module")
def cluster(binaries, images):
    """A cluster whose pods query a DNS server in the node's network, which no selector of a policy matches."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dns, "ADDRESS", CACHE)
        with running(f"{os.environ.get('FEDJOB_CLUSTER', 'e2e')[:8]}-m", binaries) as made:
            patch.undo()
            for address in (CACHE, OTHER):
                network.ip("-n", made.nodes[0].namespace, "address", "add", f"{address}/32", "dev", "lo")
            [cache] = [found for found in dns.objects(made.plane) if found["kind"] == "DaemonSet"]
            cache["metadata"] = {**cache["metadata"], "name": "cache"}
            template = cache["spec"]["template"]
            cache["spec"]["selector"]["matchLabels"] = template["metadata"]["labels"] = {"app": "cache"}
            template["spec"]["hostNetwork"] = True
            made.apply(cache)
            for archive in images.archives_of("operator", "server", "runtime"):
                made.import_image(archive)
            made.plane.kubectl("rollout", "status", "daemonset/cache", "--namespace", dns.NAMESPACE)
            installation.install(made, images)
            job_fixture.found(made, images)
            yield made


def local_volume(cluster, claim, mode):
    """Bind a claim to a `local` volume with a file of the hospital's user and group. Return the file."""
    folder = cluster.layout.folder / f"data-{claim}"
    folder.mkdir()
    scan = folder / "scan"
    scan.write_text("pixels")
    for path, permissions in ((folder, 0o770), (scan, mode)):
        os.chown(path, OWNER, GROUP)
        path.chmod(permissions)
    shared = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    volume = {
        "capacity": {"storage": "1Mi"},
        "local": {"path": str(folder)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
    }
    request = {"volumeName": claim, "resources": {"requests": {"storage": "1Mi"}}}
    metadata = {"name": claim, "namespace": TEAM}
    cluster.apply(
        {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": claim}, "spec": shared | volume},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": shared | request},
    )
    return scan


def train(cluster, name, data, state_claim=None, script=READS):
    """Run a job in which each hospital uses one of these entries of the policy, and wait until it is complete."""
    policy = {"spec": {"data": data, "pods": {"stateClaim": state_claim}}}
    cluster.plane.kubectl("patch", "sitepolicy/default", "-n", TEAM, "--type=merge", "--patch", json.dumps(policy))
    sites = [{"name": site, "data": entry["name"]} for site, entry in zip(HOSPITALS, data, strict=False)]
    spec = {"workflow": {"rounds": 1}, "trainer": {"files": {"train.py": script}}, "sites": sites}
    job = job_fixture.submit(
        cluster, {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": name}, "spec": spec}
    )
    job.complete(120)
    return job


def permissions(path):
    return path.stat().st_gid, stat.S_IMODE(path.stat().st_mode)


def test_data_keeps_its_group_and_mode_unless_the_site_sets_fs_group(cluster):
    private, writable, given = (
        local_volume(cluster, claim, mode)
        for claim, mode in (("private", 0o600), ("writable", 0o640), ("given", 0o600))
    )
    data = [
        {"name": "private", "claim": "private", "runAsUser": OWNER},
        {"name": "writable", "claim": "writable", "readOnly": False, "runAsGroup": GROUP},
        {"name": "given", "claim": "given", "readOnly": False, "fsGroup": 6000},
    ]
    train(cluster, "owned", data)
    assert [permissions(scan) for scan in (private, writable, given)] == [(GROUP, 0o600), (GROUP, 0o640), (6000, 0o660)]
    assert writable.with_name("cache").stat().st_gid == GROUP


def test_data_on_the_state_claim_keeps_its_group_and_mode(cluster):
    scan = local_volume(cluster, "both", 0o640)
    scan.parent.chmod(0o2770)
    train(cluster, "kept", [{"name": "both", "claim": "both", "supplementalGroups": [GROUP]}], state_claim="both")
    assert permissions(scan) == (GROUP, 0o640)
    assert not scan.with_name("cache").exists()


def test_a_script_without_state_needs_no_writable_state_claim(cluster):
    local_volume(cluster, "closed", 0o644).parent.chmod(0o755)
    job = train(cluster, "stateless", [{"name": "closed", "claim": "closed"}], state_claim="closed")
    assert not job.raw["status"]["progress"].get("warnings")


def test_a_script_reaches_the_nodes_dns_cache_and_no_other_server(cluster):
    local_volume(cluster, "plain", 0o640)
    job = train(cluster, "resolving", [{"name": "plain", "claim": "plain"}], script=RESOLVES)
    assert load_file(job.run / "model.safetensors")["w"].tolist() == [1, 0]
