"""Mirrors of a site: which image a pod pulls, and that rules and approvals judge the job's own."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from pydantic import ValidationError

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.policy import AllowedImage, SitePods
from fedjob.trust.policy.allow_list import image_fits
from fedjob_operator import names
from fedjob_operator.controllers.common.manifests.meta import Owner
from fedjob_operator.controllers.sitejob.manifests import client
from fedjob_operator.controllers.sitejob.mirrors import mirrored
from fedjob_operator.controllers.sitejob.policy import judge
from fedjob_operator.settings import Settings

DIGEST = "sha256:" + "5" * 64
MIRRORS = [
    {"source": "hub.example", "mirror": "m.example/all"},
    {"source": "hub.example/team", "mirror": "m.example/team", "pullSecret": "login"},
    {"source": "hub.example:5000/one/image", "mirror": "m.example:5000"},
    {"source": "docker.io", "mirror": "m.example/docker"},
    {"source": "localhost", "mirror": "m.example/built"},
    {"source": "m.example/built", "mirror": "second.example"},
]


@pytest.mark.parametrize(
    ("image", "pulled"),
    [
        ("hub.example/team/a:1", "m.example/team/a:1"),
        (f"hub.example/team/a@{DIGEST}", f"m.example/team/a@{DIGEST}"),
        (f"hub.example/team/a:1@{DIGEST}", f"m.example/team/a:1@{DIGEST}"),
        ("hub.example/team:1", "m.example/team:1"),
        ("hub.example/team-b/a", "m.example/all/team-b/a"),
        ("HUB.example/a", "m.example/all/a"),
        ("python:3.11", "m.example/docker/library/python:3.11"),
        ("index.docker.io/python", "m.example/docker/library/python"),
        ("pytorch/pytorch", "m.example/docker/pytorch/pytorch"),
        ("hub.example:5000", "m.example/docker/library/hub.example:5000"),  # a name and a tag
        ("localhost/a:1", "m.example/built/a:1"),  # and no further
        ("localhost:5000/a:1", None),
        ("hub.example:5000/team/a", None),
        ("hub.example.org/team/a", None),
        ("other.example/hub.example/a", None),
        ("hub.example:5000/one/image:1", None),  # no name would be left
    ],
)
def test_the_longest_source_is_replaced_and_the_rest_stays(image: str, pulled: str | None) -> None:
    assert mirrored(image, SitePods.model_validate({"imageMirrors": MIRRORS}).image_mirrors)[0] == (pulled or image)


def assigned(image: str) -> SiteJobSpec:
    return SiteJobSpec.model_validate({
        "trustDomain": "hub.example", "job": {"name": "j", "namespace": "team-a", "uid": "u", "attempt": 1},
        "site": "a", "sites": ["a"], "server": {"address": "server:8443", "name": "server"},
        "workflow": {"type": "FedAvg", "rounds": 1}, "trainer": {"image": image, "command": ["train"]},
        "restarts": {"allowed": 3, "forgiven": 0},
    })  # fmt: skip


def policy(**allowed: Any) -> PolicySpec:
    rule = {"name": "a", "images": [allowed], "inlineCode": "Allow", "approval": "Automatic"}
    return PolicySpec.model_validate({"rules": [rule], "pods": {"imageMirrors": MIRRORS}})


@pytest.mark.security
@pytest.mark.parametrize(
    ("allowed", "image", "reason"),
    [
        ({"repository": "hub.example/team/*"}, "hub.example/team/a:1", "Accepted"),
        ({"repository": "hub.example/team/*"}, "m.example/team/a:1", "Refused"),
        ({"repository": "m.example/team/*"}, "hub.example/team/a:1", "Refused"),
        ({"repository": "hub.example/team/a", "digests": [DIGEST]}, "hub.example/team/a:1", "Refused"),
    ],
)
def test_rules_see_the_name_in_the_job(allowed: dict[str, Any], image: str, reason: str) -> None:
    assert judge(policy(**allowed), assigned(image), datetime(2030, 1, 1, tzinfo=UTC))[0].reason == reason


@pytest.mark.security
@pytest.mark.parametrize(
    ("second", "field"),
    [
        ({"source": "b.example", "mirror": "m.example/a"}, "mirror"),
        ({"source": "b.example", "mirror": "m.example/a/b"}, "mirror"),
        ({"source": "b.example", "mirror": "m.example"}, "mirror"),
        ({"source": "a.example", "mirror": "m.example/b"}, "source"),
        ({"source": "https://b.example", "mirror": "m.example/b"}, "source"),
        ({"source": "b.example", "mirror": "m.example/b/"}, "mirror"),
        ({"source": "b.example", "mirror": "mirror/b"}, "mirror"),  # a user of Docker Hub
    ],
)
def test_an_ambiguous_mirror_is_invalid(second: dict[str, str], field: str) -> None:
    with pytest.raises(ValidationError, match=rf"imageMirrors\W+\d\W+{field}"):
        SitePods.model_validate({"imageMirrors": [{"source": "a.example", "mirror": "m.example/a"}, second]})


@pytest.mark.parametrize(
    ("image", "pulled", "secrets"),
    [("hub.example/team/a", "m.example/team/a", ["own", "login"]), ("hub.example/a", "m.example/all/a", ["own"])],
)
def test_a_pod_has_the_mirror_and_its_pull_secret(image: str, pulled: str, secrets: list[str]) -> None:
    settings = Settings("fedjob-system", "localhost/fedjob-runtime", "test", image_pull_secrets=("own",))
    at = client.ClientContext(Owner(names.SITE_JOB, "a", "j", "u"), assigned(image), settings, policy(repository="a"))
    pod = client.job(at, 1).manifest["spec"]["template"]["spec"]
    assert [container["image"] for container in pod["containers"]] == [pulled]
    assert [secret["name"] for secret in pod["imagePullSecrets"]] == secrets


def test_a_rule_for_the_former_default_image_allows_the_present_one_alone() -> None:
    images = ("localhost/fedjob-runtime:1", "localhost:5000/fedjob-runtime:1", "hub.example/fedjob-runtime:1")
    assert [image_fits(AllowedImage(repository="fedjob-runtime"), image) for image in images] == [True, False, False]
    assert not image_fits(AllowedImage(repository="other"), "localhost/other:1")
