"""The site key and the key cards of jobs, on a real control plane."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from fedjob.trust.security import cards
from fedjob_operator import names
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes import pages
from harness.kubernetes.control_plane import ControlPlane
from harness.kubernetes.kube import until
from harness.kubernetes.site_keys import GUIDE, SiteAdmin

from .conftest import Kubelet

SWARM = {"type": "Swarm", "rounds": 3}


def next_run(kubelet: Kubelet, pod: Any) -> Any:
    """Fail the only client; return the pod of its next run."""
    kubelet.end(pod, 1)
    return kubelet.run(CLIENT, 1)[0]


@pytest.mark.security
def test_a_jobs_key_outlasts_certificates_and_operators_but_not_its_assignment(
    plane: ControlPlane, namespace: str, start_operator: Any, submit: Any, kubelet: Kubelet, tmp_path: Path
) -> None:
    site = SiteAdmin(plane, namespace, tmp_path)
    site.allow_swarm()
    first = start_operator()
    job = submit(workflow=SWARM, sites=[{"name": f"a-{namespace}"[:63].rstrip("-")}])
    kubelet.run(SERVER, 1)
    [pod] = kubelet.run(CLIENT, 1)
    card, files = site.card(pod), site.mounted(pod)
    assert files.keys() == {"tls.key", "tls.crt", "ca.crt", cards.KEY_FILE, cards.CARD_FILE}
    until("the fingerprint", lambda: site.reason() == "KeptByHub")
    assert site.paste(*pages.blocks_under(GUIDE, "Exchange fingerprints")) == card.signed_by() != ""

    assert first.stop() == 0
    [assigned] = site.admin.list(names.SITE_JOB, namespace)
    name = assigned["metadata"]["name"]
    site.admin.patch(names.SECRET, namespace, name, {"data": {"tls.crt": ""}})
    second = start_operator()
    until("a new certificate", lambda: site.mounted(pod)["tls.crt"])
    assert site.card(pod) == card
    pod = next_run(kubelet, pod)
    assert site.card(pod) == card

    job.edit(failurePolicy={"siteRestarts": 9})
    until("the changed assignment", lambda: _judged(site.admin.get(names.SITE_JOB, namespace, name), allowed=9))
    assert site.card(pod) == card, "the script of the earlier assignment still runs"
    changed = site.card(next_run(kubelet, pod))
    assert (changed.terms, changed.signed_by()) == (card.terms, card.signed_by())
    assert changed.key != card.key

    secret = site.admin.get(names.SECRET, namespace, names.SITE_KEY_SECRET)
    assert "ownerReferences" not in secret["metadata"]
    told = first.log.read_text() + second.log.read_text() + str(site.admin.list(names.EVENT, namespace))
    assert "PRIVATE KEY" not in told
    assert secret["data"]["site.key"] not in told


def _judged(site_job: Any, allowed: int) -> bool:
    current = site_job["status"]["observedGeneration"] == site_job["metadata"]["generation"]
    return bool(current and site_job["spec"]["restarts"]["allowed"] == allowed)
