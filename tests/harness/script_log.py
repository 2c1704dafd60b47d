"""What a site's operator gives a client's container for the log of its script."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.config import SCRIPT_LOG_VARIABLE
from fedjob_operator import names
from fedjob_operator.controllers.common.manifests.meta import Owner
from fedjob_operator.controllers.sitejob.manifests import client
from fedjob_operator.settings import Settings

SEND = {"limits": {"exchange": {"scriptLog": "Send"}}}


class Container(NamedTuple):
    """command: as the kubelet runs it. files: beside the configuration."""

    command: list[str]
    variables: dict[str, str]
    files: list[str]


def client_of(policy: Any, command: Sequence[str], **assigned: Any) -> Container:
    """Return the container of a job that reads the variable TOKEN from a Secret."""
    token = {"name": "TOKEN", "valueFrom": {"secretKeyRef": {"name": "tokens", "key": "hub"}}}
    spec = SiteJobSpec.model_validate({
        "trustDomain": "hub.example", "job": {"name": "j", "namespace": "n", "uid": "uid-j", "attempt": 1}, "site": "a",
        "sites": ["a", "b", "c"], "server": {"address": "server:8443", "name": "server"}, "restarts": {"allowed": 3},
        "workflow": {"type": "FedAvg", "rounds": 2}, "trainer": {"image": "i", "command": list(command), "env": [token]},
        **assigned,
    })  # fmt: skip
    owner = Owner(names.SITE_JOB, "n", "fj-j-a", "uid-a")
    at = client.ClientContext(
        owner, spec, Settings("fedjob", "fedjob-runtime", "operator"), PolicySpec.model_validate(policy)
    )
    pod = client.job(at, 1).manifest["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    items = next(volume for volume in pod["volumes"] if volume["name"] == "config")["configMap"]["items"]
    assert {item["key"] for item in items} == client.config_map(at)["data"].keys()
    return Container(
        [word.replace("$$", "$") for word in container["command"]],
        {each["name"]: each["value"] for each in container["env"] if each["name"] == SCRIPT_LOG_VARIABLE},
        [item["path"] for item in items if item["path"] != names.CONFIG_FILE],
    )
