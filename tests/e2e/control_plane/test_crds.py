"""O6: the API server accepts all definitions, examples and samples, and each rule rejects an invalid object."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob.jobfile import JobFileError, defaults, validate
from fedjob.jobfile.schema import WORKFLOW, Schema, find
from fedjob.jobfile.variants import VARIANTS
from fedjob_operator.crds.generate import RESOURCES, Resource
from fedjob_operator.crds.workflow_rules import workflow_rules
from fedjob_operator.names import FEDERATED_JOB, FEDERATED_SITE, KINDS, SITE_JOB, SITE_POLICY, Kind
from harness.kubernetes.control_plane import ControlPlane
from harness.kubernetes.kube import APPLY, Kube, RefusedError
from harness.kubernetes.samples import changed, job, sample

ROOT = Path(__file__).parents[3]
EXAMPLES = sorted([*(ROOT / "examples").rglob("job*.yaml"), *(ROOT / "examples" / "workflows").glob("*.yaml")])
NOW = "2026-01-31T12:00:00Z"

pytestmark = pytest.mark.measure("O6")
every_kind = pytest.mark.parametrize("resource", RESOURCES, ids=lambda resource: resource.kind.name)


def make(admin: Kube, namespace: str, document: Any) -> Any:
    """Create an object in a namespace."""
    kind = KINDS[document["kind"]]
    return admin.call("POST", kind.path(namespace), document, fieldValidation="Strict")


def remake(admin: Kube, namespace: str, document: Any) -> Any:
    """Replace an object."""
    kind, name = KINDS[document["kind"]], document["metadata"]["name"]
    there = admin.get(kind, namespace, name)
    body = {**document, "metadata": {**document["metadata"], "resourceVersion": there["metadata"]["resourceVersion"]}}
    return admin.call("PUT", kind.path(namespace, name), body, fieldValidation="Strict")


def refusal(admin: Kube, namespace: str, document: Any, call: Any = make) -> str:
    """Return why the API server rejects an object. Fails if it accepts it, or rejects it for another reason."""
    with pytest.raises(RefusedError) as refused:
        call(admin, namespace, document)
    assert refused.value.code == 422, refused.value
    return refused.value.message


@pytest.mark.sample(12)
@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: str(path.relative_to(ROOT)))
def test_every_example_is_accepted_as_it_is(admin: Kube, namespace: str, path: Path) -> None:
    for document in yaml.safe_load_all(path.read_text()):
        for site in (site for site in document["spec"]["sites"] if "query" in site):  # as `fedjob manifest` does
            site["query"] = path.with_name(site["query"]).read_text()
        made = make(admin, namespace, document)
        assert validate({**document, "spec": made["spec"]}) == validate(document), (
            "no other workflow's default is added"
        )
        assert made["spec"]["sites"][0]["name"] == document["spec"]["sites"][0]["name"]


def kept(given: Any, there: Any, path: str) -> None:
    """Check that an object has all given values. It may have further defaults."""
    if isinstance(given, dict):
        for name, value in given.items():
            kept(value, there[name], f"{path}.{name}")
    elif isinstance(given, list):
        assert len(given) == len(there), path
        for position, value in enumerate(given):
            kept(value, there[position], f"{path}[{position}]")
    else:
        assert given == there, path


@every_kind
def test_a_full_sample_is_accepted_and_kept_whole(admin: Kube, namespace: str, resource: Resource) -> None:
    document = sample(resource.kind.name)
    kept(document["spec"], make(admin, namespace, document)["spec"], "spec")


def test_a_job_of_ten_lines_gets_its_defaults(admin: Kube, namespace: str) -> None:
    text = (ROOT / "tests" / "unit" / "jobfile" / "ten-lines.yaml").read_text()
    spec = make(admin, namespace, yaml.safe_load(text))["spec"]
    assert spec["suspend"] is False
    assert (spec["workflow"]["type"], spec["workflow"]["close"], spec["cleanPodPolicy"]) == (
        "FedAvg",
        "Deadline",
        "Running",
    )


AGGREGATED = {"trainer": {"command": ["true"]}, "sites": [{"name": "a"}, {"name": "b"}], "server": {"aggregators": 1}}
WITHHOLDING = {**AGGREGATED, "server": {}, "workflow": {"rounds": 1}, "privacy": {"metrics": "Withhold"}}
JOB_RULES = [
    ("spec/workflow", {"type": "FedProx", "rounds": 0}, "spec.workflow.rounds: must be at least 1 unless type"),
    ("metadata/name", "x" * 41, "at most 40"),
    ("metadata/name", "1st", "starting with a letter"),
    ("spec/workflow/quorum", 3, "workflow.quorum: must be at most the number of sites"),
    ("spec/sites/1/required", True, "workflow.quorum: must be at least the number of required sites"),
    ("spec/workflow/clientsPerRound", 3, "workflow.clientsPerRound: must be at most the number of sites"),
    ("spec/workflow", {"rounds": 1, "quorum": 2, "clientsPerRound": 1}, "clientsPerRound: must be at least the quorum"),
    ("spec/workflow", {"rounds": 1, "quorum": 2, "close": "Quorum"}, "workflow.close: must be Deadline"),
    ("spec/workflow/stopWhen", {"metric": "loss"}, "must set value, patienceRounds or both"),
    ("spec/trainer", {"files": {"main.py": ""}}, "command: must be set if files does not contain train.py"),
    ("spec/trainer/command", ["bash", "train.sh"], "must start with python or python3"),
    ("spec/trainer/files", {"../a": "", "train.py": ""}, "a relative path"),
    ("spec/trainer/files", {"train.py": "é" * 100_000, "b": "x" * 62_145}, "at most 262144 bytes in total"),
    ("spec/trainer/files", {"train.py": "", "lib": "", "lib/net.py": ""}, "the folder of another"),
    ("spec/trainer/env", [{"name": "FEDJOB_DATA", "value": ""}], "must not start with the reserved prefix FEDJOB_"),
    ("spec/trainer/env", [{"name": "A", "value": ""}, {"name": "A", "value": ""}], "Duplicate value"),
    *[
        (path, [{"name": "A", **more}], why) for path in ("spec/trainer/env", "spec/sites/0/env")
        for more, why in (
            ({}, "exactly one of value and valueFrom"),
            ({"value": "a", "valueFrom": {"secretKeyRef": {"name": "a", "key": "a"}}}, "exactly one of value and valueFrom"),
            ({"valueFrom": {}}, "exactly one of secretKeyRef and configMapKeyRef"),
            ({"valueFrom": {"secretKeyRef": {"name": "fj-a-s1", "key": "tls.key"}}}, "must not be an object owned by fedjob"),
            ({"valueFrom": {"secretKeyRef": {"name": "fedjob-authority", "key": "tls.key"}}}, "must not be an object owned by fedjob"),
            ({"valueFrom": {"secretKeyRef": {"name": "fedjob-site-key", "key": "site.key"}}}, "must not be an object owned by fedjob"),
            ({"valueFrom": {"configMapKeyRef": {"name": "fj-a", "key": "file-0"}}}, "must not be an object owned by fedjob"),
        )
    ],
    ("spec/study", {"title": "a", "scope": {"maxJobs": 1, "vary": [{"field": "workflow.seed", "min": 2, "max": 1}]}}, "either values, or min and max"),
    ("spec/trainer/resources/limits", {"a b": "1"}, "a Kubernetes resource name"),
    ("spec/trainer/resources/requests", {"a b": "1"}, "a Kubernetes resource name"),
    ("spec/server/resources/limits", {"a b": "1"}, "a Kubernetes resource name"),
    ("spec/server/resources/requests", {"a b": "1"}, "a Kubernetes resource name"),
    ("spec/server/scheduling/nodeSelector", {"a b": "1"}, "a Kubernetes label key"),
    ("spec/server/scheduling/tolerations", [{"value": "a"}], "must be Exists if key is not set"),
    ("spec/server/scheduling/tolerations", [{"key": "a", "operator": "Exists", "value": "b"}], "must be empty if operator is Exists"),
    ("spec/server/exposure/annotations", {"a b": "1"}, "a Kubernetes label key"),
    ("spec/sites/0/resources/limits", {"a b": "1"}, "a Kubernetes resource name"),
    ("spec/sites/0/resources/requests", {"a b": "1"}, "a Kubernetes resource name"),
    ("spec/sites/0/env", [{"name": "FEDJOB_DATA", "value": ""}], "must not start with the reserved prefix FEDJOB_"),
    ("spec/sites/1", {"name": "b", "query": "SELECT 1"}, "data: must name the site's database"),
    ("spec/sites/1", {"name": "b", "dataVersion": "v3"}, "dataVersion: must not be set without data"),
    ("spec/model", {"masterWeights": False, "exchange": {"params": "Diff"}}, "model.masterWeights: must be true"),
    ("spec", {**AGGREGATED, "workflow": {"type": "FedOpt", "rounds": 1}, "model": {"masterWeights": False}}, "model.masterWeights: must be true"),
    ("spec/tracking", [{"type": "WandB", "project": "/Shared/a"}], "project: must not be a path unless type is MLflow"),
    ("spec/tracking", [{"type": "Plugin"}], "plugin must be set for the type Plugin"),
    ("spec/tracking", [{"type": "MLflow", "plugin": "sqlite"}], "and only for it"),
    ("spec/server/aggregators", 3, "server.aggregators: must be at most the number of sites"),
    ("spec", {**AGGREGATED, "workflow": {"type": "Swarm", "rounds": 1}}, "must be 0 unless the workflow needs only a mean"),
    ("spec", {**AGGREGATED, "workflow": {"type": "FedOpt", "rounds": 1, "options": {"drift": True}}}, "must be 0 with"),
    ("spec", {**AGGREGATED, "server": {}, "workflow": {"type": "Gossip", "rounds": 1}, "model": {"best": {"metric": "loss", "goal": "Minimize"}}}, "model.best: must not be set"),
    ("spec/privacy/peerEncryption", "Required", "privacy.peerEncryption: must be Preferred unless"),
    ("spec", {**WITHHOLDING, "workflow": {"rounds": 2, "stopWhen": {"metric": "loss", "value": 1}}}, "privacy.metrics: must be Send"),
    ("spec", {**WITHHOLDING, "model": {"best": {"metric": "loss", "goal": "Minimize"}}}, "privacy.metrics: must be Send"),
    ("spec", {**WITHHOLDING, "workflow": {"type": "CrossSiteEvaluation", "rounds": 0}}, "privacy.metrics: must be Send"),
    ("spec/sites/1/name", "server", "must not be server"),
    ("spec/sites/1/name", "hospital-a", "Duplicate value"),
    ("spec/model/initial", {"path": "a.safetensors", "object": "a:b"}, "exactly one of path, fromJob and object"),
    ("spec/model/initial", {"path": "a.safetensors", "fromJob": "a"}, "exactly one of path, fromJob and object"),
    ("spec/model/initial", {"object": "a:b", "digest": "ab" * 32}, "digest: must not be set with object"),
    ("spec/model/base", {}, "must set name or path"),
    ("spec/model/base", {"path": "base", "revision": "main"}, "revision: must not be set without name"),
    ("spec/model/initial", {"fromJob": "digits"}, "fromJob: must name an earlier job"),
    ("spec/inputs", [{"fromJob": "digits"}], "spec.inputs: must name earlier jobs"),
    ("spec/model/initial", {}, "exactly one of path, fromJob and object"),
    ("spec/model/exchange/maxBytes", "0", "at least 1 byte"),
    ("spec/model/exchange/include", ["a", "a"], "Duplicate value"),
    ("spec/model/exchange", {"params": "Full", "filters": [{"clip": 1}]}, "params: must be Diff or Int8Diff"),
    ("spec/scheduling/tolerations", [{"value": "a"}], "must be Exists if key is not set"),
    ("spec/scheduling/tolerations", [{"key": "a", "operator": "Exists", "value": "b"}], "must be empty if operator is Exists"),
]  # fmt: skip
RULE = {"name": "r", "onReasons": ["OOMKilled"], "action": "Restart"}
WRONG_RULES = [
    ([RULE, RULE], "name: must be unique"),
    ([{"name": "r", "action": "Restart"}], "exactly one of onExitCodes and onReasons"),
    ([{**RULE, "onExitCodes": {"values": [1]}}], "exactly one of onExitCodes and onReasons"),
    ([{**RULE, "role": "Server", "action": "FailSite"}], "must be Restart, Ignore or FailJob if role is Server"),
]
JOB_RULES += [("spec/failurePolicy/rules", rules, why) for rules, why in WRONG_RULES]
SITE_NOISE = {"unit": "Site", "epsilon": 3}
MASKED = {**WITHHOLDING, "sites": [{"name": name} for name in "abcde"], "privacy": {"secureAggregation": "Masks"}}
NOISED = {**WITHHOLDING, "model": {"initial": {"object": "a:b"}}, "privacy": {"differential": SITE_NOISE}}
TREES = {**MASKED, "workflow": {"type": "BoostedTrees", "rounds": 1}}
EVALUATOR = {"name": "x", "evaluateOnly": True}
VALIDATED = {**WITHHOLDING, "privacy": {}, "sites": [{"name": "a"}, {"name": "b"}, EVALUATOR]}
EVALUATING = {**VALIDATED, "workflow": {"rounds": 0}, "model": {"initial": {"fromJob": "earlier"}}}
LINEAR = {"family": "Linear", "outcome": "y", "predictors": [{"name": "x"}]}
REGRESSION = {**MASKED, "workflow": {"type": "Regression", "rounds": 1, "options": LINEAR}}
COX = {**MASKED, "workflow": {"type": "Regression", "options": {**LINEAR, "family": "Cox", "time": "days"}}}
POOLED = {"thresholds": "Pooled"}
TABLE = {**MASKED, "workflow": {"type": "Statistics", "rounds": 1, "options": {"features": [{"name": "x"}], **POOLED}}}
JOB_RULES += [
    ("spec", changed(spec, path, value), why) for spec, path, value, why in (
        (WITHHOLDING, "privacy/colludingSites", 1, "colludingSites: must not be set unless"),
        (MASKED, "workflow/type", "Median", "must be None unless the workflow needs only a sum"),
        (MASKED, "workflow", {"type": "FedProx", "rounds": 1, "options": {"drift": True}}, "must be None with workflow.options.drift"),
        (MASKED, "workflow/clientsPerRound", 2, "a round must have 3 to 32 sites"),
        (MASKED, "sites", [{"name": f"s{at}"} for at in range(33)], "a round must have 3 to 32 sites"),
        (MASKED, "privacy/colludingSites", 4, "colludingSites: must be at most"),
        (MASKED, "workflow/quorum", 2, "workflow.quorum: with secure aggregation"),
        (MASKED, "workflow", {"rounds": 1, "clientsPerRound": 3, "close": "Quorum"}, "if a secure sum needs all"),
        (MASKED, "model", {"exchange": {"params": "Int8Diff"}}, "must not be Int8Diff"),
        (MASKED, "model", {"masterWeights": False}, "model.masterWeights: must be true"),
        (NOISED, "model/masterWeights", False, "model.masterWeights: must be true"),
        (MASKED, "server/aggregators", 1, "must be 0 with secure aggregation"),
        (NOISED, "workflow/type", "SCAFFOLD", "privacy.differential: must not be set unless"),
        (NOISED, "model", None, "model.initial: must be set"),
        (NOISED, "model/best", {"metric": "loss", "goal": "Minimize"}, "privacy.metrics: must be Send"),
        (NOISED, "privacy/differential/batchSize", 8, "must not be set with the unit Site"),
        (NOISED, "privacy/differential/unit", "Record", "must be set for every site"),
        (NOISED, "sites/1/examples", 8, "must be set for every site"),
        (MASKED, "sites/1/examples", 8, "examples: must not be set without"),
        (TREES, "workflow/maxExamples", 5, "maxExamples must not be set for BoostedTrees"),
        (TREES, "workflow/options", {"objective": "MultiClass"}, "classes: must be set if"),
        (TREES, "workflow/options", {"classWeights": [1, 2, 3]}, "one weight for each class"),
        (TREES, "model", {"exchange": {"dtype": "BF16"}}, "model.exchange: must not be set"),
        (TREES, "workflow/quorum", 4, "must be the number of sites for BoostedTrees"),
        (WITHHOLDING, "workflow", {"type": "Alone", "rounds": 1, "clientsPerRound": 1}, "must not be set for Alone"),
        (REGRESSION, "workflow/maxExamples", 5, "stopWhen must not be set for Regression"),
        (REGRESSION, "workflow/quorum", 4, "must be the number of sites for Regression"),
        (REGRESSION, "workflow/options/predictors", [], "predictors: must have at least one entry"),
        (REGRESSION, "workflow/options/family", "Cox", "time: must be set if"),
        (REGRESSION, "workflow/options", {**LINEAR, **POOLED, "siteEffects": True}, "allows no results by site"),
        (COX, "workflow/options/time", "x", "time: must be a column that"),
        (COX, "workflow/options/siteEffects", True, "stratified by site"),
        (COX, "workflow/options/outcomeCategories", [1, "1"], "must be two different values"),
        (TABLE, "privacy", None, "secureAggregation: must be Masks"),
        (TABLE, "workflow/options/thresholds", None, "thresholds: must be Pooled"),
        (TABLE, "workflow/options/features/0", {"name": "x", "categories": [0, 1], "median": True}, "median: must not"),
        (TABLE, "workflow/options/features/0", {"name": "x", "maxRatio": 2}, "thresholds: must be PerSite if"),
        (TABLE, "workflow/options/features/0", {"name": "x", "categories": [0, 1], "maxRatio": 2}, "categories: must not be set with max"),
        (TABLE, "workflow/quorum", 4, "must be the number of sites for Statistics"),
        (TABLE, "workflow/close", "Quorum", "if a secure sum needs all"),
        (TABLE, "workflow/rounds", None, "rounds: must be set unless type is Regression"),
        (EVALUATING, "model", {}, "unless model.initial names a model to evaluate"),
        (EVALUATING, "privacy/metrics", "Withhold", "the scores are the job's result"),
        (EVALUATING, "model/best", {"metric": "auc"}, "because no site trains"),
        (EVALUATING, "model/operatingPoint", {}, "exactly one of sensitivity"),
        (WITHHOLDING, "model", {"operatingPoint": {"threshold": 0.3}}, "model.operatingPoint: must not be set"),
        (TABLE, "model", {"operatingPoint": {"threshold": 0.3}}, "model.operatingPoint: must not be set"),
        (TREES, "model", {"initial": {"fromJob": "earlier"}}, "model.initial: must not be set for BoostedTrees"),
        (VALIDATED, "sites", [EVALUATOR], "must be false for at least one site"),
        (VALIDATED, "sites/2/required", True, "must not be set with evaluateOnly"),
        (VALIDATED, "workflow/type", "Swarm", "holds no global model"),
        (VALIDATED, "workflow/quorum", 3, "the number of sites that train"),
        (VALIDATED, "privacy/metrics", "Withhold", "sends nothing but metrics"),
        (VALIDATED, "privacy/secureAggregation", "Masks", "a round must have 3 to"),
    )
]  # fmt: skip
JOB_BOUNDS = [
    (
        "spec/failurePolicy/rules",
        [{"name": "r", "action": "FailJob", "onExitCodes": {"values": [0]}}],
        "greater than or equal to 1",
    ),
    ("spec/workflow/rounds", -1, "greater than or equal to 0"),
    ("spec/workflow/rounds", 100_001, "less than or equal to 100000"),
    ("spec/workflow/type", "FedNone", "Unsupported value"),
    ("spec/sites", [], "at least 1 items"),
    ("spec/trainer/image", "a b", "should match"),
    ("spec/trainer/nodes", 65, "less than or equal to 64"),
    ("spec/server/storage/size", "much", "should match"),
    ("spec/server/storage/storageClassName", "Fast Disk", "should match"),
    ("spec/server/scheduling/priorityClassName", "High", "should match"),
    ("spec/trainer", None, "Required value"),
]


@pytest.mark.parametrize(("path", "value", "why"), [*JOB_RULES, *JOB_BOUNDS])
def test_a_wrong_job_is_refused_by_the_api_server_and_by_a_local_run(
    admin: Kube, namespace: str, path: str, value: Any, why: str
) -> None:
    document = changed(job(), path, value)
    assert why in refusal(admin, namespace, document)
    with pytest.raises(JobFileError):
        validate(document)


def test_an_unknown_field_is_refused_by_kubectl_and_dropped_for_others(admin: Kube, namespace: str) -> None:
    document = changed(job(), "spec/rounds", 3)
    with pytest.raises(RefusedError, match=r'unknown field \\?"spec\.rounds'):
        make(admin, namespace, document)
    assert "rounds" not in admin.call("POST", FEDERATED_JOB.path(namespace), document)["spec"]


def some_value(node: Schema) -> Any:
    """Return a value with every field of a schema. Only its types are right, which is enough for rules to run."""
    if "properties" in node:
        return {name: some_value(inner) for name, inner in node["properties"].items()}
    by_type = {"string": "a", "integer": 1, "number": 0.5, "boolean": True, "array": [], "object": {}}
    return node["enum"][0] if "enum" in node else by_type[node["type"]]


@pytest.mark.parametrize("kind", [FEDERATED_JOB, SITE_JOB], ids=lambda kind: kind.name)
def test_each_workflow_refuses_exactly_the_options_of_others(admin: Kube, namespace: str, kind: Kind) -> None:
    merged = find(WORKFLOW) or {}
    everything, said = some_value(merged), ""
    for name, own in merged[VARIANTS].items():
        words = refusal(admin, namespace, changed(sample(kind.name), "spec/workflow", {**everything, "type": name}))
        refused = {option for option in everything["options"] if f"options.{option}: must not be set" in words}
        assert refused == everything["options"].keys() - own["properties"].get("options", {}).get("properties", {})
        said += words + refusal(
            admin, namespace, changed(sample(kind.name), "spec/workflow", {"type": name, "rounds": 0, "seed": -1})
        )
    said += refusal(admin, namespace, changed(sample(kind.name), "spec/workflow/rounds", None))
    assert [rule.message for rule in workflow_rules(merged) if rule.message not in said] == []


def test_free_form_options_are_kept_and_fixed_while_the_job_runs(admin: Kube, namespace: str) -> None:
    options = {"weighting": [1, {"b": 0.5}]}
    workflow = {"type": "Custom", "file": "a.py", "rounds": 1, "customOptions": options}
    document = changed(changed(job(), "spec/suspend", False), "spec/workflow", workflow)
    assert make(admin, namespace, document)["spec"]["workflow"]["customOptions"] == options
    admin.patch(FEDERATED_JOB, namespace, document["metadata"]["name"], {"status": {"startTime": NOW}}, "/status")
    remake(admin, namespace, changed(document, "spec/activeDeadlineSeconds", 99))
    assert PAUSED in refusal(admin, namespace, changed(document, "spec/workflow/customOptions/weighting", 2), remake)


BUDGETED = {
    "pods": {"stateClaim": "state"},
    "budgets": [{"name": "patients", "epsilon": 8}],
    "data": [{"name": "ct", "claim": "ct", "budget": "patients"}, {"name": "open", "claim": "open"}],
    "rules": [{"name": "a", "images": [{"repository": "a.example/*"}]}],
}
WITH_DATABASE = {"storage": {}, "data": [{"name": "omop", "database": {"url": "postgresql://db/omop"}}], "rules": []}
OTHER_RULES = [
    *[(SITE_POLICY, "spec", changed(WITH_DATABASE, path, value), why) for path, value, why in (
        ("storage", None, "must be set with a database"),
        ("data/0/claim", "files", "must not be set for a database's server"),
        ("data/0/readOnly", False, "must be true for a database"),
        ("data/0/database/url", "postgresql://db/omop?password=a", "must not have a password"),
        ("data/0/database/passwordSecret", "fj-a", "must not be an object owned by fedjob"),
    )],
    *[(SITE_POLICY, "spec", changed(BUDGETED, path, value), why) for path, value, why in (
        ("pods", None, "must be set with budgets"),
        ("pods/stateClaim", "open", "must be set with budgets"),
        ("budgets/0/name", "renamed", "must name an entry of budgets"),
        ("data/1/claim", "ct", "must be the same for all entries"),
        ("rules/0/approval", "Automatic", "must be Manual for a rule"),
    )],
    (SITE_POLICY, "spec/limits/exchange/secureAggregation", "Required", "must be set with secureAggregation"),
    (SITE_JOB, "spec/privacy", {"differential": {**SITE_NOISE, "stepsPerRound": 2}}, "must not be set with the unit Site"),
    (SITE_JOB, "spec/workflow", {"type": "FedProx", "rounds": 0}, "spec.workflow.rounds: must be at least 1"),
    (FEDERATED_SITE, "metadata/name", "server", "must not be server"),
    (FEDERATED_SITE, "metadata/name", "a.b", "metadata.name: must have at most 63"),
    (FEDERATED_SITE, "spec/allowedNamespaces", ["a", "a"], "Duplicate value"),
    (FEDERATED_SITE, "spec/type", "Orbital", "Unsupported value"),
    (SITE_JOB, "spec/site", "hospital-c", "site: must be one of sites"),
    (SITE_JOB, "spec/trainer/command", ["bash"], "must start with python or python3"),
    (SITE_JOB, "spec/trainer/env", [{"name": "FEDJOB_DATA", "value": ""}], "must not start with the reserved prefix FEDJOB_"),
    (SITE_JOB, "spec/trainer/env", [{"name": "A"}], "exactly one of value and valueFrom"),
    (SITE_JOB, "spec/trainer/env", [{"name": "A", "valueFrom": {}}], "exactly one of secretKeyRef and configMapKeyRef"),
    (SITE_JOB, "spec/trainer/env", [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "fj-a", "key": "tls.key"}}}],
     "must not be an object owned by fedjob"),
    (SITE_JOB, "spec/study", {"title": "a", "scope": {"maxJobs": 1, "vary": [{"field": "workflow.seed", "min": 2}]}}, "either values, or min and max"),
    (SITE_JOB, "spec/trainer/files", {"/a": ""}, "a relative path"),
    (SITE_JOB, "spec/trainer/files", {"a": "x" * 262_144, "b": "x"}, "at most 262144 bytes in total"),
    (SITE_JOB, "spec/trainer/files", {"a": "", "a/b": ""}, "the folder of another"),
    (SITE_JOB, "spec/trainer/resources/limits", {"a b": "1"}, "a Kubernetes resource name"),
    (SITE_JOB, "spec/trainer/resources/requests", {"a b": "1"}, "a Kubernetes resource name"),
    (SITE_JOB, "spec/workflow/stopWhen", {"metric": "loss"}, "must set value, patienceRounds or both"),
    (SITE_JOB, "spec/scheduling/tolerations", [{"value": "a"}], "must be Exists if key is not set"),
    (SITE_JOB, "spec/scheduling/tolerations", [{"key": "a", "operator": "Exists", "value": "b"}], "must be empty if operator is"),
    *[(SITE_JOB, "spec/restarts", {"allowed": 3, "rules": rules}, why) for rules, why in WRONG_RULES],
    (SITE_JOB, "spec/job/attempt", 0, "greater than or equal to 1"),
    (SITE_JOB, "spec/approval/decision", "Maybe", "Unsupported value"),
    (SITE_POLICY, "metadata/name", "other", "must be default, because a namespace has one policy"),
    (SITE_POLICY, "spec/rules", [{"name": "a", "images": [{"repository": "a.example/*"}]}] * 2, "name: must be unique"),
    (SITE_POLICY, "spec/rules/0/images/0/repository", "*/fedjob-runtime", "should match"),
    (SITE_POLICY, "spec/rules/0/images/0/repository", "*", "should match"),
    (SITE_POLICY, "spec/rules/0/images/0/repository", "reg.example/a:1", "should match"),
    (SITE_POLICY, "spec/data", [{"name": "a", "claim": "b"}] * 2, "Duplicate value"),
    (SITE_POLICY, "spec/limits/pod/maxPerJob", {"a b": "1"}, "a Kubernetes resource name"),
    (SITE_POLICY, "spec/pods/tolerations", [{"value": "a"}], "must be Exists if key is not set"),
    (SITE_POLICY, "spec/pods/tolerations", [{"key": "a", "operator": "Exists", "value": "b"}], "must be empty if operator is"),
    (SITE_POLICY, "spec/pods/gpuTolerations", [{"value": "a"}], "must be Exists if key is not set"),
    (SITE_POLICY, "spec/pods/gpuTolerations", [{"key": "a", "operator": "Exists", "value": "b"}], "must be empty if operator is"),
    (SITE_POLICY, "spec/limits/pod/tolerations", [{"value": "a"}], "must be Exists if key is not set"),
    (SITE_POLICY, "spec/limits/pod/tolerations", [{"key": "a", "operator": "Exists", "value": "b"}], "must be empty if operator is"),
    (SITE_POLICY, "spec/pods/labels", {"a b": "1"}, "a Kubernetes label key"),
    (SITE_POLICY, "spec/pods/annotations", {"a b": "1"}, "a Kubernetes label key"),
    (SITE_POLICY, "spec/pods/nodeSelector", {"a b": "1"}, "a Kubernetes label key"),
    (SITE_POLICY, "spec/pods/gpuTypes/0/nodeLabels", {"a b": ["1"]}, "a Kubernetes label key"),
    (SITE_POLICY, "spec/pods/gpuTypes", [{"name": "a", "nodeLabels": {"a": ["b"]}}] * 2, "Duplicate value"),
    (SITE_POLICY, "spec/pods/imageMirrors", [{"source": "a.io", "mirror": f"m.io/{n}"} for n in "ab"], "source: must be unique"),
    (SITE_POLICY, "spec/pods/imageMirrors", [{"source": f"{n[-1]}.io", "mirror": n} for n in ("m.io", "m.io/b")], "outside of the other"),
    (SITE_POLICY, "spec/rules/0/secrets", ["fj-a"], "must not be an object owned by fedjob"),
    (SITE_POLICY, "spec/rules/0/configMaps", ["fj-a"], "must not be an object owned by fedjob"),
    (SITE_POLICY, "spec/audit", {"claim": "scans-2026"}, "must not be a claim in data"),
    (SITE_POLICY, "spec/bases", {"claim": "scans-2026"}, "bases.claim: must not be a claim in data"),
    (SITE_POLICY, "spec/outputs", {"claim": "scans-2026"}, "outputs.claim: must not be a claim in data"),
    (SITE_POLICY, "spec/data/0/subPath", "../b", "should match"),
    (SITE_POLICY, "spec/data/0/supplementalGroups", [0], "greater than or equal to 1"),
    (SITE_POLICY, "spec/rules/0/from", {"issuers": ["staff"]}, "must name entries of issuers"),
    (SITE_POLICY, "spec/rules/0/images", [], "at least 1 items"),
    (SITE_POLICY, "spec/rules/0/commands", [["python", "*"]], "should match"),
    (SITE_POLICY, "spec/rules/0/commands", [[]], "at least 1 items"),
]  # fmt: skip


@pytest.mark.parametrize(("kind", "path", "value", "why"), OTHER_RULES)
def test_a_wrong_object_of_another_kind_is_refused(
    admin: Kube, namespace: str, kind: Kind, path: str, value: Any, why: str
) -> None:
    assert why in refusal(admin, namespace, changed(sample(kind.name), path, value))


def started(admin: Kube, namespace: str) -> Any:
    """Create a job whose status says that it has started."""
    document = changed(job(), "spec/suspend", False)
    make(admin, namespace, document)
    admin.patch(FEDERATED_JOB, namespace, document["metadata"]["name"], {"status": {"startTime": NOW}}, "/status")
    return document


@pytest.mark.parametrize("server", [{}, {"storage": {}}, {"resources": {}}])
def test_a_job_that_says_nothing_of_its_server_can_start_and_go_on(admin: Kube, namespace: str, server: Any) -> None:
    """The rules must handle missing fields at every depth."""
    document = yaml.safe_load((ROOT / "tests" / "unit" / "jobfile" / "ten-lines.yaml").read_text())
    name = document["metadata"]["name"]
    if server:
        document["spec"]["server"] = server
    make(admin, namespace, document)
    for state in ("Starting", "Training"):
        status = {"status": {"startTime": NOW, "state": state}}
        assert admin.patch(FEDERATED_JOB, namespace, name, status, "/status")["status"]["state"] == state
    assert PAUSED in refusal(
        admin, namespace, changed(document, "spec/server", {"resources": {"limits": {"memory": "2Gi"}}}), remake
    )
    assert NEVER in refusal(
        admin, namespace, changed(document, "spec/server", {"storage": {"storageClassName": "slow"}}), remake
    )


SMALLEST = {"workflow": {"rounds": 3}, "trainer": {"files": {"train.py": ""}}, "sites": [{"name": "a"}]}


def in_state(admin: Kube, namespace: str, name: str, spec: Any, **status: Any) -> Any:
    """Create a job that has started, with more fields of its status."""
    document = {**job(), "metadata": {"name": name}, "spec": spec}
    make(admin, namespace, document)
    admin.patch(FEDERATED_JOB, namespace, name, {"status": {"startTime": NOW, **status}}, "/status")
    return document


@pytest.mark.parametrize(
    "status", [pytest.param({}, marks=pytest.mark.nightly), {"completionTime": NOW}], ids=["started", "ended"]
)
def test_absent_and_default_values_are_equal(admin: Kube, namespace: str, status: Any) -> None:
    needs = {"Statistics": {"rounds": 1, "options": {"features": [{"name": "age"}]}}, "Custom": {"file": "train.py"}}
    needs["CustomAggregator"] = needs["Custom"]
    needs["Regression"] = {"rounds": 1, "options": {"family": "Linear", "outcome": "y", "predictors": [{"name": "x"}]}}
    for kind in (find(WORKFLOW) or {})[VARIANTS]:
        workflow = {
            "type": kind,
            "quorum": 5,
            "rounds": 0 if kind == "CrossSiteEvaluation" else 3,
            **needs.get(kind, {}),
        }
        spec = {**SMALLEST, "workflow": workflow, "sites": [{"name": name} for name in ("top", *"abcd")]}
        bare = in_state(admin, namespace, kind.lower(), spec, **status)
        explicit = defaults.fill(validate(bare), defaults.UNRECORDED).spec.model_dump(mode="json", exclude_none=True)
        remake(admin, namespace, {**bare, "spec": explicit})
        remake(admin, namespace, bare)
        admin.patch(FEDERATED_JOB, namespace, kind.lower(), {"spec": {"server": {"storage": {"size": "100Gi"}}}})


def test_a_regression_needs_neither_rounds_nor_quotes_around_integers(admin: Kube, namespace: str) -> None:
    codes = "workflow/options/outcomeCategories"
    document = in_state(admin, namespace, "cox", changed(COX, codes, [-1, 1]))
    stored = admin.get(FEDERATED_JOB, namespace, "cox")["spec"]
    assert stored["workflow"]["options"] == document["spec"]["workflow"]["options"], "no default of Statistics"
    assert validate({**document, "spec": stored}) == validate(changed(document, f"spec/{codes}", ["-1", "1"]))
    remake(admin, namespace, changed(document, "spec/workflow/rounds", 1))
    for respelled in ([False, True], [250.1, 2]):  # by kubectl, from no and yes or from 250.10
        why = refusal(admin, namespace, changed(document, f"spec/{codes}", respelled))
        assert "outcomeCategories[0] in body must be of type integer,string" in why


def test_the_default_of_an_option_is_that_of_its_workflow(admin: Kube, namespace: str) -> None:
    document = in_state(admin, namespace, "ditto", {**SMALLEST, "workflow": {"type": "Ditto", "rounds": 3}})
    assert PAUSED in refusal(admin, namespace, changed(document, "spec/workflow/options", {"mu": 0.01}), remake)


def test_an_empty_place_of_a_site_is_none(admin: Kube, namespace: str) -> None:
    admin.create(FEDERATED_SITE, namespace, "a", spec={})
    for local in ({}, None):
        admin.patch(FEDERATED_SITE, namespace, "a", {"spec": {"local": local}})


@pytest.mark.parametrize("ready", [False, True])
def test_the_resources_of_refused_pods_may_be_edited_without_a_pause(admin: Kube, namespace: str, ready: bool) -> None:
    document = in_state(admin, namespace, "refused", SMALLEST, state="QuotaExceeded", server={"ready": ready})
    assert PAUSED in refusal(admin, namespace, changed(document, "spec/trainer/image", "other"), remake)
    document = changed(document, "spec/trainer/resources", {"limits": {"cpu": 1}})
    remake(admin, namespace, document)
    document = changed(document, "spec/server", {"resources": {"limits": {"cpu": 1}}})
    if ready:
        assert PAUSED in refusal(admin, namespace, document, remake)
    else:
        remake(admin, namespace, document)


GPU = "nvidia.com/gpu"
WRONG_RESOURCES = [
    ({"requests": {GPU: 1}}, "must equal requests for a GPU"),
    ({"requests": {"example.com/fpga": "1"}, "limits": {"example.com/fpga": 2}}, "must equal requests for a GPU"),
    ({"requests": {"hugepages-2Mi": "4Mi"}, "limits": {"cpu": 1}}, "must equal requests for a GPU"),
    ({"requests": {"memory": "1025Mi"}, "limits": {"memory": "1Gi"}}, "must be at most the limit"),
    ({"limits": {GPU: "500m"}}, "must be a whole number"),
]


@pytest.mark.parametrize("part", ["trainer", "sites/0", "server"])
def test_resources_that_no_pod_may_have_are_refused(admin: Kube, namespace: str, part: str) -> None:
    for resources, why in WRONG_RESOURCES:
        assert why in refusal(admin, namespace, changed(job(), f"spec/{part}/resources", resources))
    right = {"requests": {GPU: "1000m", "cpu": "500m", "memory": "1Gi"}, "limits": {GPU: 1, "cpu": 1}}
    make(admin, namespace, changed(job(), f"spec/{part}/resources", right))


NEVER = "cannot be changed once the job has started"
PAUSED = "can only be changed while the job is paused"
STOPPED = "sites can only be added or removed while the job is stopped; set suspend to true, wait until"
JOB_EDITS = [
    ("spec/model/exchange/dtype", "Keep", NEVER),
    ("spec/sites", [{"name": "hospital-a", "required": True}, {"name": "hospital-c"}], STOPPED),
    ("spec/server/aggregators", 2, NEVER),
    ("spec/server/summation", "Parallel", PAUSED),
    ("spec/workflow/rounds", 11, PAUSED),
    ("spec/trainer/image", "registry.example/digits:2", PAUSED),
    ("spec/trainer/files", {"train.py": "pass"}, PAUSED),
    ("spec/trainer/env", [], PAUSED),
    ("spec/scheduling/queueName", "other", PAUSED),
    ("spec/server/resources", {"limits": {"memory": "2Gi"}}, PAUSED),
    ("spec/server/scheduling/nodeSelector", {}, PAUSED),
    ("spec/server/exposure", {"type": "ClusterIP"}, PAUSED),
    ("spec/server/storage/storageClassName", "slow", NEVER),
]


@pytest.mark.parametrize("suspend", [False, True])
def test_the_volume_of_a_job_may_grow_at_any_time(admin: Kube, namespace: str, suspend: bool) -> None:
    document = changed(started(admin, namespace), "spec/suspend", suspend)
    remake(admin, namespace, document)
    grown = remake(admin, namespace, changed(document, "spec/server/storage/size", "2Ti"))
    assert grown["spec"]["server"]["storage"] == {"size": "2Ti", "storageClassName": "fast"}


KEEPS_PRIVACY = (  # refusals of the next three tests
    "calibration: must have", "only its epsilon", "sets the site's noise", "can only be raised", "no longer withstand",
    "objective, classes and bins", "answers each sum once",
)  # fmt: skip


def test_the_noise_of_a_step_cannot_change_even_while_a_job_is_paused(admin: Kube, namespace: str) -> None:
    spec = {**NOISED, "suspend": True, "sites": [{"name": "a", "examples": 9}]}
    document = in_state(admin, namespace, "noised", spec)
    for path, value, why in (
        ("workflow/rounds", 200, "calibration: must have"),
        ("privacy/differential/epsilon", 400, "calibration: must have"),
        ("privacy/differential/calibration", {"epsilon": 400, "rounds": 1}, "calibration: must have"),
        ("privacy/differential/clip", 4, "only its epsilon and calibration"),
        ("sites/0/examples", 8, "sets the site's noise"),
    ):
        assert why in refusal(admin, namespace, changed(document, f"spec/{path}", value), remake)
    began = {"epsilon": SITE_NOISE["epsilon"], "rounds": spec["workflow"]["rounds"]}
    longer = changed(document, "spec/privacy/differential", {**SITE_NOISE, "epsilon": 400.5, "calibration": began})
    remake(admin, namespace, changed(changed(longer, "spec/workflow/rounds", 200), "spec/trainer/command", ["false"]))
    assert "can only be raised" in refusal(admin, namespace, document, remake)
    for before, after in ((NOISED["privacy"], {}), ({}, NOISED["privacy"])):
        document = in_state(admin, namespace, f"job-{len(before)}", {**NOISED, "suspend": True, "privacy": before})
        assert "only its epsilon" in refusal(admin, namespace, changed(document, "spec/privacy", after), remake)


def test_an_edit_does_not_lower_the_colluders_that_masks_withstand(admin: Kube, namespace: str) -> None:
    sites = [{"name": f"site-{number}", "examples": 9} for number in range(256)]
    workflow = {"rounds": 1, "quorum": 3, "clientsPerRound": 3}
    privacy = {"secureAggregation": "Masks", "differential": SITE_NOISE}
    spec = {**NOISED, "suspend": True, "sites": sites, "workflow": workflow, "privacy": privacy}
    document = changed(in_state(admin, namespace, "masked", spec), "spec/workflow/clientsPerRound", 5)
    assert "no longer withstand" in refusal(admin, namespace, document, remake)
    remake(admin, namespace, changed(document, "spec/workflow/quorum", 4))


def test_boosted_trees_keep_their_bins_and_under_masks_their_sums(admin: Kube, namespace: str) -> None:
    workflow = {**TREES["workflow"], "options": {"classWeights": [1, 2.5]}}
    spec = {**TREES, "suspend": True, "workflow": workflow, "model": {"exchange": {}}}
    document = in_state(admin, namespace, "trees", spec)
    for path, value, why in (
        ("workflow/options/bins", 8, "objective, classes and bins"),
        ("workflow/options/regLambda", 2, "answers each sum once"),
        ("privacy/metrics", "Withhold", "answers each sum once"),
        ("sites/0/name", "z", "answers each sum once"),
    ):
        assert why in refusal(admin, namespace, changed(document, f"spec/{path}", value), remake)
    remake(admin, namespace, changed(document, "spec/workflow/options/learningRate", 0.5))


def test_a_site_keeps_its_role_once_the_job_has_started(admin: Kube, namespace: str) -> None:
    sites = [{"name": "a", "examples": 9}, *({**EVALUATOR, "name": f"site-{number}"} for number in range(255))]
    document = in_state(admin, namespace, "noised", {**NOISED, "suspend": True, "sites": sites})
    remake(admin, namespace, changed(document, "spec/sites/0/evaluateOnly", False))
    document = in_state(admin, namespace, "plain", {**VALIDATED, "suspend": True})
    for at, role in ((0, True), (2, False)):
        edited = changed(document, f"spec/sites/{at}/evaluateOnly", role)
        assert f"evaluateOnly: {NEVER}" in refusal(admin, namespace, edited, remake)


KEEPS_PURPOSE = "rounds: cannot be changed to or from 0"


@pytest.mark.parametrize(("before", "after"), [(0, 3), (3, 0)])
def test_a_job_that_has_started_either_trains_or_only_evaluates(
    admin: Kube, namespace: str, before: int, after: int
) -> None:
    document = in_state(admin, namespace, "plain", {**EVALUATING, "workflow": {"rounds": before}, "suspend": True})
    assert KEEPS_PURPOSE in refusal(admin, namespace, changed(document, "spec/workflow/rounds", after), remake)


def test_privacy_changes_only_while_a_job_is_paused(admin: Kube, namespace: str) -> None:
    document = changed(job(), "spec", {**WITHHOLDING, "privacy": {"metrics": "Send"}})
    make(admin, namespace, document)
    admin.patch(FEDERATED_JOB, namespace, document["metadata"]["name"], {"status": {"startTime": NOW}}, "/status")
    assert PAUSED in refusal(admin, namespace, changed(document, "spec/privacy/metrics", "Withhold"), remake)
    remake(admin, namespace, paused := changed(document, "spec/suspend", True))
    remake(admin, namespace, changed(paused, "spec/privacy/metrics", "Withhold"))


@pytest.mark.parametrize(("path", "value", "why"), JOB_EDITS)
def test_a_job_that_runs_keeps_what_it_was_started_with(
    admin: Kube, namespace: str, path: str, value: Any, why: str
) -> None:
    document = started(admin, namespace)
    assert why in refusal(admin, namespace, changed(document, path, value), remake)


@pytest.mark.parametrize(("path", "value", "why"), JOB_EDITS)
def test_a_paused_job_may_be_edited_but_for_what_its_state_depends_on(
    admin: Kube, namespace: str, path: str, value: Any, why: str
) -> None:
    paused = changed(started(admin, namespace), "spec/suspend", True)
    remake(admin, namespace, paused)
    edited = changed(paused, path, value)
    if why in (NEVER, STOPPED):  # its last round may still run
        assert why in refusal(admin, namespace, edited, remake)
    else:
        remake(admin, namespace, edited)


@pytest.mark.parametrize(("path", "value", "why"), JOB_EDITS)
def test_a_job_that_has_not_started_may_be_edited(admin: Kube, namespace: str, path: str, value: Any, why: str) -> None:
    document = changed(job(), "spec/suspend", False)
    make(admin, namespace, document)
    remake(admin, namespace, changed(document, path, value))


@pytest.mark.parametrize("path", ["spec/activeDeadlineSeconds", "spec/ttlSecondsAfterFinished", "spec/suspend"])
def test_deadlines_and_pausing_may_be_edited_at_any_time(admin: Kube, namespace: str, path: str) -> None:
    value = True if path == "spec/suspend" else 7200
    assert remake(admin, namespace, changed(started(admin, namespace), path, value))


@pytest.mark.parametrize(
    ("kind", "status", "reason"), [("Failed", "True", "QuorumNotMet"), ("Admitted", "False", "Suspended")]
)
def test_a_job_that_has_failed_or_stopped_may_be_edited_and_get_other_sites(
    admin: Kube, namespace: str, kind: str, status: str, reason: str
) -> None:
    document = started(admin, namespace)
    told = {"type": kind, "status": status, "reason": reason, "message": "", "lastTransitionTime": NOW}
    ended = {"completionTime": NOW} if kind == "Failed" else {}
    admin.patch(
        FEDERATED_JOB, namespace, document["metadata"]["name"], {"status": {"conditions": [told], **ended}}, "/status"
    )
    for path, value, why in JOB_EDITS:
        if why == NEVER:
            assert why in refusal(admin, namespace, changed(document, path, value), remake)
        else:
            remake(admin, namespace, document := changed(document, path, value))


OVER = "the job has ended and cannot run again; create a job with another name"


@pytest.mark.parametrize(("path", "value"), [(path, value) for path, value, _ in JOB_EDITS])
def test_an_edit_of_a_job_that_has_ended_is_refused_and_says_what_to_do(
    admin: Kube, namespace: str, path: str, value: Any
) -> None:
    document = started(admin, namespace)
    name = document["metadata"]["name"]
    admin.patch(FEDERATED_JOB, namespace, name, {"status": {"completionTime": NOW}}, "/status")
    words = refusal(admin, namespace, changed(document, path, value), remake)
    assert OVER in words
    assert PAUSED not in words, "suspending would not help"


def test_a_job_that_has_ended_may_be_labelled_and_cleaned_up(admin: Kube, namespace: str) -> None:
    document = started(admin, namespace)
    admin.patch(FEDERATED_JOB, namespace, document["metadata"]["name"], {"status": {"completionTime": NOW}}, "/status")
    for path, value in (
        ("metadata/labels", {"team": "a"}),
        ("spec/ttlSecondsAfterFinished", 60),
        ("spec/cleanPodPolicy", "All"),
        ("spec/suspend", True),
        ("spec/activeDeadlineSeconds", 7200),
        ("spec/failurePolicy/siteRestarts", 9),
    ):
        document = changed(document, path, value)
        remake(admin, namespace, document)


@pytest.mark.parametrize("status", [{"startTime": NOW}, {"startTime": NOW, "completionTime": NOW}])
def test_a_job_may_be_replaced_without_the_defaults_that_earlier_definitions_stored(
    admin: Kube, namespace: str, status: dict[str, str]
) -> None:
    spec = {"trainer": {"files": {"train.py": "print()"}}, "sites": [{"name": "a"}]}
    stored = {"rounds": 3, "maxExamples": 10**9, "options": {"evaluate": True, "weighting": "Examples"}}
    document = {**job(), "spec": {**spec, "workflow": stored}}
    make(admin, namespace, document)
    admin.patch(FEDERATED_JOB, namespace, document["metadata"]["name"], {"status": status}, "/status")
    for other in ({"rounds": 3}, {**stored, "rounds": 4}, {**stored, "maxExamples": 5}, {**stored, "quorum": 1}):
        assert "spec: " in refusal(admin, namespace, changed(document, "spec/workflow", other), remake)
    remake(admin, namespace, changed(document, "spec/workflow", {"rounds": 3, "options": {"evaluate": True}}))


QUANTITIES = [
    (FEDERATED_JOB, "spec/trainer/resources", {"limits": {"nvidia.com/gpu": 1, "cpu": 2, "memory": "4Gi"}}),
    (FEDERATED_JOB, "spec/trainer/sharedMemory", 1073741824),
    (FEDERATED_JOB, "spec/server/resources", {"requests": {"cpu": 1}}),
    (FEDERATED_JOB, "spec/server/storage/size", 21474836480),
    (FEDERATED_JOB, "spec/model/exchange/maxBytes", 500000000),
    (FEDERATED_JOB, "spec/sites/0/resources", {"limits": {"cpu": 4}}),
    (SITE_POLICY, "spec/limits/pod/maxPerJob", {"nvidia.com/gpu": 8, "cpu": "16"}),
]


@pytest.mark.parametrize(("kind", "path", "value"), QUANTITIES)
def test_a_quantity_may_be_a_number_and_stays_as_it_was_written(
    admin: Kube, namespace: str, kind: Kind, path: str, value: Any
) -> None:
    """Applying it again shows no difference, as the spec is never normalized."""
    document = changed(sample(kind.name), path, value)
    kept(document["spec"], make(admin, namespace, document)["spec"], "spec")
    for wrong in (-1, True, 1.5, "much"):
        bad: Any = wrong
        if isinstance(value, dict):
            bad = {"cpu": wrong} if kind == SITE_POLICY else {"limits": {"cpu": wrong}}
        assert refusal(admin, namespace, changed(document, path, bad), remake)


EDITS = [
    (FEDERATED_SITE, "spec/local/namespace", "elsewhere", "local: is immutable"),
    (FEDERATED_SITE, "spec/local", None, "local: is immutable"),
    (FEDERATED_SITE, "spec/type", "Remote", "type: is immutable"),
    (SITE_JOB, "spec/job/uid", "other", "an assignment belongs to one job"),
    (SITE_JOB, "spec/job/attempt", 1, "job.attempt: must not decrease"),
    (SITE_JOB, "spec/restarts/forgiven", 0, "restarts.forgiven: must not decrease"),
]


@pytest.mark.parametrize(("kind", "path", "value", "why"), EDITS)
def test_what_an_object_is_about_cannot_be_changed(
    admin: Kube, namespace: str, kind: Kind, path: str, value: Any, why: str
) -> None:
    document = sample(kind.name)
    make(admin, namespace, document)
    assert why in refusal(admin, namespace, changed(document, path, value), remake)


STATUS: dict[str, Any] = {
    "FederatedJob": {
        "observedGeneration": 1,
        "state": "Training",
        "attempt": 1,
        "startTime": NOW,
        "runningTime": NOW,
        "server": {"run": 1, "ready": True, "released": True, "restarts": 2, "endpoint": "a.b.svc:8443"},
        "siteSummary": {"total": 2, "running": 2, "out": 0, "text": "2/2"},
        "certificates": {"serverNotAfter": NOW},
        "sites": [{"name": "hospital-a", "state": "Running", "restarts": 0}],
    },
    "FederatedSite": {"observedGeneration": 1, "activeJobs": 3},
    "SiteJob": {"observedGeneration": 1, "attempt": 2, "run": 1, "restarts": 0, "certificateNotAfter": NOW},
    "SitePolicy": {"observedGeneration": 1, "activeJobs": 1},
}
CONDITIONS = [
    {"type": kind, "status": status, "reason": reason, "message": "why", "lastTransitionTime": NOW, "observedGeneration": 1}
    for kind, status, reason in (
        ("Accepted", "True", "Accepted"), ("Running", "True", "Running"), ("Finished", "False", "NotFinished"),
        ("Degraded", "False", "AllSites"), ("Failed", "False", "NotFinished"),
    )
]  # fmt: skip


@pytest.mark.parametrize("resource", [each for each in RESOURCES if each.status], ids=lambda each: each.kind.name)
def test_status_is_applied_whole_and_apart_from_spec(admin: Kube, namespace: str, resource: Resource) -> None:
    """The status subresource accepts every field of the status, and status and spec do not affect each other."""
    kind, document = resource.kind, sample(resource.kind.name)
    name = document["metadata"]["name"]
    make(admin, namespace, {**document, "status": STATUS[kind.name]})
    before = {"status": {"observedGeneration": -1}} if kind in (FEDERATED_JOB, SITE_JOB) else {}
    assert {key: value for key, value in admin.get(kind, namespace, name).items() if key == "status"} == before
    status = {**STATUS[kind.name], "conditions": CONDITIONS}
    resource.status.model_validate(status)
    query = {"fieldManager": "fedjob.dev/operator", "fieldValidation": "Strict"}
    body = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": name}, "status": status}
    admin.call("PATCH", kind.path(namespace, name) + "/status", body, APPLY, **query)
    there = admin.get(kind, namespace, name)
    assert there["status"] == status
    assert there["metadata"]["generation"] == 1
    remake(admin, namespace, {**document, "status": {}})
    assert admin.get(kind, namespace, name)["status"] == status


def test_two_writers_share_the_sites_of_a_job(admin: Kube, namespace: str) -> None:
    """The operator and the progress reports own different fields of one entry, and remove only their own."""
    document = job()
    name = document["metadata"]["name"]
    make(admin, namespace, document)

    def write(manager: str, **status: Any) -> Any:
        return admin.apply(FEDERATED_JOB, namespace, name, manager, "/status", status=status)["status"]

    write("fedjob.dev/operator", sites=[{"name": "hospital-a", "state": "Running", "restarts": 1}])
    both = write(
        "fedjob.dev/progress", sites=[{"name": "hospital-a", "training": "Waiting"}], progress={"completedRounds": 1}
    )
    assert both["sites"] == [{"name": "hospital-a", "state": "Running", "restarts": 1, "training": "Waiting"}]
    left = write("fedjob.dev/operator", sites=[{"name": "hospital-a", "state": "Failed"}])
    assert left["sites"] == [{"name": "hospital-a", "state": "Failed", "training": "Waiting"}]
    assert left["progress"] == {"completedRounds": 1}
    with pytest.raises(RefusedError) as refused:
        write("somebody", sites=[{"name": "hospital-a", "state": "Running"}])
    assert refused.value.code == 409


@pytest.mark.parametrize(
    ("status", "why"),
    [
        (
            {"conditions": [{"type": "A", "status": "Maybe", "reason": "B", "lastTransitionTime": NOW}]},
            "Unsupported value",
        ),
        ({"conditions": [{"type": "A", "status": "True", "reason": "B", "lastTransitionTime": "now"}]}, "date-time"),
        ({"conditions": [CONDITIONS[0], CONDITIONS[0]]}, "Duplicate value"),
        ({"progress": {"percent": 101}}, "less than or equal to 100"),
        ({"attempt": -1}, "greater than or equal to 0"),
    ],
)
def test_a_status_that_is_not_one_is_refused(admin: Kube, namespace: str, status: Any, why: str) -> None:
    document = job()
    make(admin, namespace, document)

    def write(kube: Kube, place: str, _document: Any) -> None:
        kube.patch(FEDERATED_JOB, place, document["metadata"]["name"], {"status": status}, "/status")

    assert why in refusal(admin, namespace, document, write)


def columns(printed: str) -> dict[str, str]:
    """Parse the header and the first row of `kubectl get`."""
    head, row = printed.splitlines()[:2]
    starts = [at for at, letter in enumerate(head) if letter != " " and (at == 0 or head[at - 1] == " ")]
    return {
        head[start:end].strip(): row[start:end].strip() for start, end in zip(starts, [*starts[1:], None], strict=True)
    }


COLUMNS = {
    "FederatedJob": {"STATE": "Training", "ROUND": "4", "OF": "10", "SITES": "2/2", "RESTARTS": "2", "ETA": "61",
                     "DEGRADED": "False", "FAILURE": ""},
    "FederatedSite": {"TYPE": "Local", "APPROVED": "true", "ORGANISATION": "Hospital A"},
    "SiteCatalog": {"IMAGE": "example/runtime:1"},
    "JobReport": {"EXTENT": "Complete"},
    "SiteJob": {"JOB": "digits", "FROM": "team-a", "ACCEPTED": "True", "RUNNING": "True", "FINISHED": "NotFinished",
                "RESTARTS": "0", "SITE": "hospital-a", "WHY": "why"},
    "SitePolicy": {"SUSPENDED": "false", "RULES": "trial-42"},
}  # fmt: skip


@every_kind
def test_kubectl_get_tells_how_things_stand(
    plane: ControlPlane, admin: Kube, namespace: str, resource: Resource
) -> None:
    kind, document = resource.kind, sample(resource.kind.name)
    make(admin, namespace, document)
    status = {**STATUS.get(kind.name, {}), "conditions": CONDITIONS}
    if kind == FEDERATED_JOB:
        status["progress"] = {"completedRounds": 4, "totalRounds": 10, "etaSeconds": 61}
    if resource.status:
        admin.patch(kind, namespace, document["metadata"]["name"], {"status": status}, "/status")
    row = columns(plane.kubectl("get", resource.short, "-n", namespace, "-o", "wide"))
    assert {name: row[name] for name in COLUMNS[kind.name]} == COLUMNS[kind.name]
    assert row["NAME"] == document["metadata"]["name"]
    assert row["AGE"]


def test_kubectl_explains_a_field(plane: ControlPlane) -> None:
    told = " ".join(plane.kubectl("explain", "fj.spec.workflow.quorum").split())
    assert "Minimum number of results for a round to count." in told


def test_kubectl_finds_every_kind_by_its_category(plane: ControlPlane, admin: Kube, namespace: str) -> None:
    for resource in RESOURCES:
        make(admin, namespace, sample(resource.kind.name))
    listed = plane.kubectl("get", "fedjob", "-n", namespace, "-o", "name").split()
    assert {line.partition(".")[0] for line in listed} == {r.kind.name.lower() for r in RESOURCES}


def test_every_rule_has_been_shown_refusing_an_object() -> None:
    """Each rule's message is expected in a case above."""
    cases: dict[str, list[str]] = {
        FEDERATED_JOB.name: [
            *(why for _, _, why in (*JOB_RULES, *JOB_EDITS)),
            OVER,
            KEEPS_PURPOSE,
            *KEEPS_PRIVACY,
            *(why for _, why in WRONG_RESOURCES),
        ],
        **{kind.name: [] for kind in (FEDERATED_SITE, SITE_JOB, SITE_POLICY)},
    }
    for kind, _, _, why in (*OTHER_RULES, *EDITS):
        cases[kind.name].append(why)
    for resource in RESOURCES:
        for path, rules in resource.rules.items():
            for rule in rules:
                assert any(why in rule.message for why in cases[resource.kind.name]), (resource.kind.name, path, rule)
