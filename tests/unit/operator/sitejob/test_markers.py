"""Markers in every text of a policy and in a script's last words, and a search for them in what the hub reads."""

from __future__ import annotations

import json
import re
from datetime import timedelta
from typing import Any

import pytest

from fedjob.api import PolicySpec
from fedjob_operator import names
from fedjob_operator.site_link.assignments import held
from harness.script_errors import raised

pytestmark = pytest.mark.security
MARKER = re.compile("mk[a-z]+", re.IGNORECASE)
DIGEST = "sha256:" + "0" * 64
TOLERATION = {"key": "mktaint", "operator": "Equal", "value": "mktaintvalue"}
POD = {
    "maxPerJob": {"mkresource/gpu": "1"},
    "priorityClassNames": ["mkpriority"],
    "queueNames": ["mkqueue"],
    "tolerations": [TOLERATION],
}
RULE = {
    "name": "mkrule",
    "from": {"hubs": ["fedjob.local", "mkhub"], "namespaces": ["team-a", "mknamespace"]},
    "images": [{"repository": "fedjob-runtime"}, {"repository": "mkregistry.example/image", "digests": [DIGEST]}],
    "workflows": ["FedAvg", "Mkworkflow"],
    "data": ["scans", "absent", "mkdata"],
    "env": ["MKVARIABLE"],
    "secrets": ["mksecret"],
    "configMaps": ["mkconfig"],
    "inlineCode": "Allow",
    "commands": [["python", "train.py"], ["mkcommand"]],
    "checks": [{"expression": "job.workflow.rounds < 9 && 'mkexpression' != ''", "message": "mkmessage"}],
    "approval": "Manual",
    "validUntil": "2040-01-01T00:00:00Z",
}
FOR_OTHERS = [
    {**RULE, "name": "mkpartner", "from": {"namespaces": ["mkpartnerteam"]}},
    {**RULE, "name": "mkpeople", "from": {"issuers": ["mkissuer"], "submitters": ["mkperson"]}},
]
POLICY = {
    "limits": {"pod": POD},
    "pods": {
        "runtimeClassName": "mkruntime",
        "stateClaim": "mkstate",
        "nodeSelector": {"mkselector": "mkpool"},
        "tolerations": [{"key": "mkowntaint", "operator": "Exists"}],
        "gpuRuntimeClassName": "mkgpuruntime",
        "gpuNodeSelector": {"mkgpuselector": "mkgpupool"},
        "gpuTolerations": [{"key": "mkgputaint", "operator": "Exists"}],
        "gpuTypes": [{"name": "mkgpu", "nodeLabels": {"mkgpulabel": ["mkproduct"]}}],
        "env": [{"name": "MKSITE", "value": "mkvalue"}],
        "labels": {"mklabel": "mklabelvalue"},
        "annotations": {"mkannotation": "mkannotationvalue"},
        "imageMirrors": [{"source": "mksource.example", "mirror": "mkmirror.example", "pullSecret": "mkpull"}],
    },
    "metrics": {"scrapeFrom": ["mkscraper"]},
    "audit": {"claim": "mkaudit"},
    "outputs": {"claim": "mkoutputs"},
    "storage": {"storageClassName": "mkclass"},
    "bases": {"claim": "mkbases", "copies": [{"digest": "0" * 64, "claim": "mkcopies", "subPath": "mkcopy"}]},
    "peers": {"namespaces": ["mkpeer"], "keys": [{"site": "mkpinned", "fingerprint": DIGEST}]},
    "data": [
        {"name": "scans", "version": "mkversion", "claim": "mkclaim", "subPath": "mkpath"},
        {"name": "mkdata", "claim": "mkotherclaim", "budget": "mkbudget"},
        {
            "name": "mkomop",
            "database": {"url": "postgresql://mkuser@mkhost/mkdatabase", "passwordSecret": "mkpassword"},
        },
    ],
    "budgets": [{"name": "mkbudget", "epsilon": 8}],
    "catalog": [{"name": "mkdata", "description": "mkdescription", "schema": "mkschema"}],
    "webhook": {"secret": "mkchat", "consoleUrl": "https://mkconsole.example"},
    "caBundle": {"configMap": "mkbundle", "key": "mkbundlekey"},
    "issuers": [{"name": "mkissuer", "issuer": "mkiss", "audience": "mkaud", "jwks": "mkjwks", "usernameClaim": "mku"}],
    "rules": [*FOR_OTHERS, RULE],
}


def at_the_hub(world: Any) -> set[str]:
    """Return the markers in what a site in another cluster reports, and in the status of the job."""
    told = [raw.get("status") for (kind, _, _), raw in world.objects.items() if kind == names.FEDERATED_JOB.name]
    for raw in (raw for (kind, _, _), raw in world.objects.items() if kind == names.SITE_JOB.name):
        metadata = {**raw["metadata"], "annotations": {names.ASSIGNMENT_ANNOTATION: "0" * 64}}
        report = held({**raw, "metadata": metadata})
        assert report is not None
        assert report.status
        told.append(report.status)
    return set(MARKER.findall(json.dumps(told)))


def submitted(world: Any, exchange: Any = None, **job: Any) -> Any:
    policy = {**POLICY, "limits": {"pod": POD, "exchange": exchange or {}}}
    world.put(names.SITE_POLICY, "team-a", "default", spec=policy)
    key = world.submit(**{"sites": [{"name": "a", "data": "scans"}], **job})
    world.settle()
    return key


def test_the_policy_has_a_marker_in_every_text_that_can_hold_one() -> None:
    schema = PolicySpec.model_json_schema(by_alias=True)
    fields = {name for part in (schema, *schema["$defs"].values()) for name in part.get("properties", ())}
    without_text = {
        "suspend", "floor", "exchange", "maxRounds", "maxNorm", "lastWords", "minSites", "peerEncryption", "effect",
        "tolerationSeconds", "readOnly", "supplementalGroups", "runAsUser", "runAsGroup", "fsGroup",
        "secureAggregation", "epsilon", "delta", "unit", "scriptLog", "losslessDeltas", "anyEnv", "studyApproval",
        "publish", "direct", "accept", "quota", "minCount", "pooledThresholds", "accessMode", "stateSize",
        "recordsSize", "keepDays", "timeoutSeconds", "maxRows", "maxBytes",
    }  # fmt: skip
    assert fields - without_text - set(re.findall(r'"(\w+)":', json.dumps(POLICY))) == set()


@pytest.mark.parametrize(
    ("job", "listed"),
    [
        ({}, {"mkrule"}),
        ({"workflow": {"rounds": 9}}, {"mkrule", "mkmessage"}),
        ({"workflow": {"type": "Cyclic", "rounds": 1}}, {"mkrule", "Mkworkflow"}),
        ({"workflow": {"type": "Swarm", "rounds": 1}, "sites": [{"name": "a"}, {"name": "b"}]}, set()),
        ({"trainer": {"image": "other", "command": ["sh"], "env": [{"name": "X", "value": "1"}]}}, {"mkrule"}),
        ({"sites": [{"name": "a", "data": "other"}]}, {"mkrule"}),
        ({"sites": [{"name": "a", "data": "absent"}]}, set()),
        ({"sites": [{"name": "a", "data": "scans", "dataVersion": "v1"}]}, {"mkversion"}),
        ({"scheduling": {"priorityClassName": "x", "queueName": "x", "runtimeClassName": "x"}}, set()),
        ({"scheduling": {"tolerations": [{"key": "x", "operator": "Exists"}]}}, set()),
        ({"trainer": {"files": {"train.py": ""}, "gpuType": "x"}}, {"mkgpu"}),
    ],
)
def test_a_decision_tells_the_hub_only_what_the_guide_lists(world: Any, job: Any, listed: set[str]) -> None:
    submitted(world, **job)
    assert at_the_hub(world) == listed


@pytest.mark.parametrize("told", ["Full", "Location", "ExitCode"])
def test_the_text_of_an_exception_reaches_the_hub_only_with_full(world: Any, told: str) -> None:
    key, found = submitted(world, {"lastWords": told}, failurePolicy={"siteRestarts": 1}), set()
    world.approve_all()
    world.up(key)
    for _ in range(2):
        world.end_pod(world.script("a"), 3, "mkprinted\n" + raised("KeyError: mkwords"))
        world.next_run(timedelta(minutes=10))
        found |= at_the_hub(world)
    assert found == ({"mkrule", "mkwords"} if told == "Full" else {"mkrule"})
