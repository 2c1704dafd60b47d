"""What is said when a change of a job costs sites their state."""

from __future__ import annotations

from typing import Any

import pytest

from fedjob.cluster.control.resume import mind_site_state
from fedjob.cluster.errors import ClusterError
from fedjob.jobfile import site_state, validate

SECRET = [{"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "tracking", "key": "token"}}}]
NOISE = {"privacy": {"differential": {"unit": "Site", "epsilon": 3}}, "model": {"initial": {"object": "a:b"}}}
SWARM = {"workflow": {"type": "Swarm", "rounds": 4}}


def job(site: Any = None, failure: str = "", **more: Any) -> Any:
    sites = [{"name": name, "data": "ct", "dataVersion": "v3", **(site or {})} for name in "ab"]
    spec = {"workflow": {"rounds": 4}, "trainer": {"command": ["python", "train.py"]}, "sites": sites, **more}
    conditions = [{"type": "Failed", "status": str(bool(failure)), "message": failure}]
    status = {"progress": {"completedRounds": 2}, "conditions": conditions}
    head = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "digits"}}
    return {**head, "spec": spec, "status": status}


def parsed(raw: Any) -> Any:
    return validate({key: value for key, value in raw.items() if key != "status"})


@pytest.mark.parametrize(
    ("site", "more", "cause"),
    [
        ({"args": ["--mended"], "dataVersion": None}, {}, None),
        ({"dataVersion": "v4"}, {}, "other data"),
        ({"env": SECRET}, {}, "other secrets"),
        ({"args": ["--mended"]}, NOISE, "other code under differential privacy"),
    ],
)
def test_the_causes_of_another_folder(site: Any, more: Any, cause: str | None) -> None:
    assert site_state.losses(parsed(job(**more)).spec, parsed(job(site, **more)).spec).get("a") == cause


@pytest.mark.usefixtures("printed_events")
def test_a_change_is_refused_only_if_it_may_lose_the_model(capsys: pytest.CaptureFixture[str]) -> None:
    other, mended = job({"data": "mri"}, **SWARM), job({"args": ["--mended"]}, **SWARM)
    with pytest.raises(ClusterError, match="only copies of the model"):
        mind_site_state(job(failure="a: exit code 1", **SWARM), other)
    with pytest.raises(ClusterError, match="after cleanPodPolicy All"):
        mind_site_state(job(failure="a: exit code 1", cleanPodPolicy="All", **SWARM), mended)
    mind_site_state(job(failure="a: exit code 1", **SWARM), mended)
    assert "does not carry over" not in capsys.readouterr().err
    for before in (job(**SWARM), job(failure="a: ModelLost: no holder", **SWARM)):
        mind_site_state(before, other)
        assert "with other data" in capsys.readouterr().err
