"""Which changes of a policy restart a running client."""

import pytest

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob_operator.controllers.sitejob.restrictions import digest, have_changed
from fedjob_operator.resources.observed import BatchJob

SPEC = SiteJobSpec.model_validate({
    "trustDomain": "hub.example", "job": {"name": "j", "namespace": "n", "uid": "uid-j", "attempt": 1}, "site": "a",
    "sites": ["a", "b"], "server": {"address": "server:8443", "name": "server"}, "restarts": {"allowed": 3},
    "workflow": {"type": "Swarm", "rounds": 9}, "trainer": {"image": "fedjob-runtime", "command": ["python"]},
})  # fmt: skip


def pins(*entries):
    return {"peers": {"keys": [{"site": site, "fingerprint": f"sha256:{digit * 64}"} for site, digit in entries]}}


def limit(**exchange):
    return {"limits": {"exchange": exchange}}


@pytest.mark.security
@pytest.mark.parametrize(
    ("before", "after", "restarts"),
    [
        ({}, limit(maxRounds=10), False),
        (limit(lastWords="Full"), {}, True),
        ({}, limit(minSites=2), True),
        ({}, limit(peerEncryption="Required"), True),
        ({}, limit(scriptLog="Withhold"), False),
        (limit(scriptLog="Send"), {}, True),
        (pins("b1"), pins("b2"), True),
        (pins("b1"), pins("c2", "b1"), False),
        (None, limit(lastWords="Full"), False),
        (None, {}, True),
        (None, limit(metrics="Withhold"), True),
    ],
)
def test_a_client_restarts_if_what_it_must_keep_has_changed(before, after, restarts):
    """before: None for a Job without the digest."""
    started = "" if before is None else digest(SPEC, PolicySpec.model_validate(before))
    assert have_changed(BatchJob("j", "u", 1, restrictions=started), SPEC, PolicySpec.model_validate(after)) == restarts
